"""A pair's timeouts allow for a link that fails in one direction, also in older topologies and deployments."""

from dataclasses import replace
from pathlib import Path

import pytest

from tuchanka.cluster.contract.blueprint import profile_timeouts
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.stacks.pacemaker.lint import lint_timeouts
from tuchanka.stacks.pacemaker.timing import qdevice
from tuchanka.stacks.pacemaker.timing.between import order
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.stacks.pacemaker.timing.one_way import compute_link_lifetime_ms, compute_membership_skew_ms
from tuchanka.stacks.pacemaker.timing.rules import rules, vote_outlasts_a_one_way_cut
from tuchanka.stacks.pacemaker.timing.timeouts import FAST, KNET_ROUND_MS, PROFILES, STEADY, Timing
from tuchanka.topology.failover import ALL, STOCK, Helpers
from tuchanka.topology.load import load

PAIR = load(Path(__file__).parents[3] / "examples/pair.toml")
(CLUSTER,) = PAIR.clusters


def derive_pair(profile: str) -> Timing:
    return timing_of(replace(PAIR, profile=profile), CLUSTER)


@pytest.mark.parametrize(("timing", "measured_ms"), [(STEADY, 4000), (FAST, 800)])
def test_a_link_that_stays_up_delays_a_membership_beyond_the_vote(timing: Timing, measured_ms: int):
    assert compute_membership_skew_ms(timing) == measured_ms
    assert not vote_outlasts_a_one_way_cut(timing).holds


@pytest.mark.parametrize("profile", PROFILES)
@pytest.mark.parametrize("helpers", [ALL, STOCK])
@pytest.mark.parametrize("factor", [1, 2])
def test_new_and_existing_pairs_keep_every_rule(profile: str, helpers: Helpers, factor: int):
    new, cluster = replace(PAIR, profile=profile, helpers=helpers), replace(CLUSTER, reset_factor=factor)
    timing = timing_of(new, cluster)
    assert [rule.name for rule in rules(timing) if not rule.holds] == []
    assert timing.qdevice_sync_timeout_ms >= compute_membership_skew_ms(timing) + 1000
    assert timing.watchdog_s == PROFILES[profile].watchdog_s  # a lone node could not restart sbd
    assert timing_of(replace(new, profile_was=profile_timeouts(new)), cluster) == timing


@pytest.mark.parametrize("profile", ["steady", "cautious"])
def test_the_link_is_down_before_the_first_join_message(profile: str):
    timing = derive_pair(profile)
    assert compute_link_lifetime_ms(timing) + KNET_ROUND_MS < timing.token_ms


def test_steady_still_tolerates_a_cut_of_almost_four_seconds_and_never_waits_for_the_vote():
    timing = derive_pair("steady")
    lost_ms = timing.token_ms + timing.consensus_ms
    assert lost_ms - timing.token_hold_ms - 2 * timing.knet_ping_interval_ms >= 3800
    assert qdevice.dead_peer_ms(timing) == lost_ms == 4400
    lines = machine_files(PAIR, "tuchanka2a")["/etc/corosync/corosync.conf"].content.splitlines()
    assert {"hold: 180", "knet_pong_count: 1", "knet_ping_timeout: 1400"} <= {*map(str.strip, lines)}


@pytest.mark.parametrize(
    ("profile", "overrides", "warned"),
    [
        ("fast", {"qdevice_sync_timeout_ms": 1399, "stonith_watchdog_timeout_ms": 6000}, "qdevice_sync_timeout_ms"),
        ("fast", {"stonith_watchdog_timeout_ms": 4300}, "qdevice_sync_timeout_ms"),
        ("fast", {"stonith_watchdog_timeout_ms": 4900}, ""),
        ("fast", {"token_ms": 200, "consensus_ms": 240}, "consensus_ms"),
        ("steady", {"token_ms": 4000, "consensus_ms": 4800}, ""),
        ("steady", {"token_ms": 5000, "consensus_ms": 6000}, "qdevice_sync_timeout_ms"),
        ("steady", {"token_ms": 2000, "consensus_ms": 2400, "qdevice_timeout_ms": 6500}, ""),
    ],
)
def test_own_timeouts_stay_and_cause_at_most_a_warning(profile: str, overrides: dict[str, int], warned: str):
    topology = replace(PAIR, profile=profile, overrides=overrides)
    assert {key: getattr(timing_of(topology, CLUSTER), key) for key in overrides} == overrides
    remarks = [(remark.severity, remark.where) for remark in lint_timeouts(topology, [CLUSTER])]
    assert remarks == ([("warning", f"timing.{warned}")] if warned else [])


@pytest.mark.parametrize("was", [derive_pair("fast"), FAST], ids=["update", "new pair"])
def test_the_fencing_timeout_grows_before_the_sync_timeout(was: Timing):
    assert order("shop", was, (), derive_pair("fast")) == ("nodes", "shared", "quorum")


def test_the_sync_timeout_shrinks_first_when_a_pair_becomes_asynchronous():
    assert order("shop", derive_pair("fast"), (), FAST) == ("quorum", "shared", "nodes")
