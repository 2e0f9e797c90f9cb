from dataclasses import replace
from typing import Any

import pytest

from tuchanka.stacks.pacemaker.timing.predict import SLACK_S, safety_margin_s
from tuchanka.stacks.pacemaker.timing.rules import LEVELS, RULES, SUSE_RULES, least_fencing_ms, rules
from tuchanka.stacks.pacemaker.timing.timeouts import CAUTIOUS, FAST, PROFILES, STEADY, Timing
from tuchanka.topology.failover import ALL, STOCK, Fencing, Helpers

SUSE_FENCING = "SUSE: fencing twice the watchdog"


def broken(timing: Timing) -> set[str]:
    return {rule.name for rule in rules(timing) if not rule.holds}


@pytest.mark.parametrize("timing", PROFILES.values(), ids=str)
def test_every_profile_passes_every_rule(timing: Timing):
    assert broken(timing) == set()
    assert safety_margin_s(timing) >= SLACK_S


def test_names_are_unique_and_every_rule_says_where_it_comes_from():
    both = replace(CAUTIOUS, fencing=Fencing(("device", "watchdog")), archive=True, has_pairs=True)
    results = rules(both)
    assert len({rule.name for rule in results}) == len(results) == len(RULES) + len(SUSE_RULES)
    for function, rule in zip((*RULES, *SUSE_RULES), results, strict=True):
        assert "Source:" in (function.__doc__ or "")
        assert rule.source
        assert rule.hint.startswith("set ")
        assert hasattr(CAUTIOUS, rule.key) or rule.key == LEVELS


WITHOUT_HELPERS = {"helpers": STOCK, "qdevice_timeout_ms": 852}


@pytest.mark.parametrize(
    ("change", "names"),
    [
        ({"consensus_ms": 479}, {"consensus over token"}),
        (
            {"qdevice_timeout_ms": 600, "qdevice_sync_timeout_ms": 720, "stock_qdevice": True},
            {"quorum device decides in time"},
        ),
        ({"qdevice_timeout_ms": 1441}, {"stale vote expires in time"}),
        ({"watchdog_s": 3, "qdevice_sync_timeout_ms": 3001}, {"sbd trusts the quorum", "safety margin"}),
        (
            {"stonith_watchdog_timeout_ms": 3000, "wal_sender_timeout_ms": 3800},
            {"fencing outlasts the watchdog", "safety margin", "frozen corosync is reset in time"},
        ),
        ({"stonith_watchdog_timeout_ms": 4299}, {"safety margin"}),
        ({"watchdog_s": 2}, {"watchdog outlasts sbd's loops"}),
        ({"monitor_standby_s": 2}, {"monitor intervals differ"}),
        ({"stonith_watchdog_timeout_ms": 4619, **WITHOUT_HELPERS}, {"frozen corosync is reset in time"}),
        ({"monitor_timeout_s": 7, "stonith_watchdog_timeout_ms": 4620, **WITHOUT_HELPERS}, set()),
        ({"qdevice_sync_timeout_ms": 9000, "quorum_device": False}, set()),
        ({"stonith_watchdog_timeout_ms": 3799, "quorum_device": False}, {"safety margin"}),
        (
            {"stonith_watchdog_timeout_ms": 4619, "quorum_device": False, "helpers": STOCK},
            {"frozen corosync is reset in time"},
        ),
        ({"monitor_timeout_s": 10}, {"first aid fits in the monitor"}),
        ({"storage_timeout_s": 26}, {"storage fits in the monitor"}),
        ({"demote_timeout_s": 9}, {"demote includes a stop"}),
        ({"stop_timeout_s": 61, "demote_timeout_s": 61}, {"frozen PostgreSQL is stopped"}),
        ({"wal_sender_timeout_ms": 5181}, {"silent standby is dropped"}),
        ({"wal_retrieve_retry_interval_ms": 5001}, {"standby tries again"}),
    ],
)
def test_each_rule_is_broken_by_the_value_next_to_its_bound(change: dict[str, Any], names: set[str]):
    assert {name.removesuffix(" of a cut-off primary") for name in broken(replace(FAST, **change))} == names


def test_twice_the_watchdog_alone_is_not_safe():
    # 2 x 3 s = 6 s looks right, but the cut-off side first waits out sync_timeout.
    timing = replace(FAST, qdevice_sync_timeout_ms=3000, stonith_watchdog_timeout_ms=6000)
    assert safety_margin_s(timing) == 0
    assert broken(timing) == {"safety margin of a cut-off primary"}


def test_the_suse_formula_is_asked_of_the_profile_that_promises_it():
    assert broken(replace(CAUTIOUS, stonith_watchdog_timeout_ms=29999)) == {"SUSE: fencing twice the watchdog"}
    assert broken(replace(CAUTIOUS, watchdog_s=14)) == {"SUSE: watchdog outlasts the quorum device"}
    assert broken(replace(STEADY, stonith_watchdog_timeout_ms=9999)) == set()


@pytest.mark.parametrize("timing", PROFILES.values(), ids=str)
@pytest.mark.parametrize("device", [True, False], ids=["device", "none"])
@pytest.mark.parametrize("helpers", [ALL, STOCK], ids=["helpers", "stock"])
def test_the_shortest_fencing_is_the_shortest_that_the_rules_allow(timing: Timing, device: bool, helpers: Helpers):
    here = replace(timing, quorum_device=device, helpers=helpers)
    least = least_fencing_ms(here)
    fencing = {
        "safety margin of a cut-off primary",
        "frozen corosync is reset in time",
        "SUSE: fencing twice the watchdog",
    }
    assert not broken(replace(here, stonith_watchdog_timeout_ms=least)) & fencing
    assert broken(replace(here, stonith_watchdog_timeout_ms=least - 1)) & fencing


BOTH = Fencing(("device", "watchdog"))


def test_what_concerns_levels_is_asked_where_there_are_two():
    names = {rule.name for rule in rules(replace(FAST, fencing=BOTH))} - {rule.name for rule in rules(FAST)}
    assert names == {"device before watchdog"}


def test_a_device_alone_needs_no_watchdog_s_rules():
    left = {rule.name for rule in rules(replace(FAST, fencing=Fencing(("device",))))}
    assert not {"sbd trusts the quorum", "safety margin of a cut-off primary"} & left
    assert "quorum device decides in time" in left


def test_a_watchdog_before_the_device_is_found():
    assert broken(replace(FAST, fencing=Fencing(("watchdog", "device")))) == {"device before watchdog"}


@pytest.mark.parametrize("helpers", [ALL, STOCK], ids=["helpers", "stock"])
def test_slow_watchdogs_and_devices_are_no_matter_of_stonith_timeout(helpers: Helpers):
    # It is the default of each action, and every action here has its own; the watchdog's is as long as it has to be.
    slow = replace(CAUTIOUS, fencing=BOTH, watchdog_s=60, stonith_watchdog_timeout_ms=120_000, device_timeout_s=58)
    assert broken(replace(slow, helpers=helpers, qdevice_timeout_ms=10000)) == set()


@pytest.mark.parametrize(("token_ms", "holds"), [(2000, True), (2001, False)])
def test_the_first_election_counts_the_second_of_pacemakers_start(token_ms: int, holds: bool):
    assert ("first election hears a peer" not in broken(replace(FAST, dc_deadtime_s=1, token_ms=token_ms))) == holds
