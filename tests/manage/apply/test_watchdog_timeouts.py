"""The timeouts of both stacks allow for watchdogs that reset late, and reach deployed clusters in a safe order."""

from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from tests.manage.apply.test_timeouts import EXAMPLES, plan_between
from tests.refusals import raises_code
from tuchanka.api.opening import load_applied
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.deployment import servers
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.deployment.watchdogs import (
    Device,
    Measurement,
    factors_of,
    rate_device,
    read_record,
    record_begun,
    record_measurement,
    with_factors,
)
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning import watchdog_rules as rules
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.steps.configuration import ChangeSharedConfiguration
from tuchanka.manage.lint.topology import lint
from tuchanka.stacks.pacemaker.timing import between
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.stacks.pacemaker.timing.predict import safety_margin_s
from tuchanka.stacks.pacemaker.timing.rules import rules as timing_rules
from tuchanka.stacks.pacemaker.timing.timeouts import PROFILES, Timing
from tuchanka.stacks.patroni import lease
from tuchanka.stacks.patroni import settings as patroni
from tuchanka.topology.load import default_text, parse
from tuchanka.topology.types import Topology

TEXT = (EXAMPLES.parent / "tests/servers.toml").read_text()
PACEMAKER = parse(TEXT, "my.toml")
PATRONI = parse(
    TEXT.partition("standby_vips")[0].replace(
        "witness = true", 'witness = true\nstack = "patroni"\npatroni.watchdog = "automatic"'
    ),
    "",
)
TCO, SOFTDOG = Device("iTCO_wdt", "board"), Device("Software Watchdog", "board")
FENCING = "stonith_watchdog_timeout_ms"
FACTORS = st.integers(10, 100).map(lambda tenths: tenths / 10)


def late(topology: Topology, factor: float) -> Topology:
    return with_factors(topology, {"prod": factor})


def timing(topology: Topology) -> Timing:
    return timing_of(topology, topology.clusters[0])


def measured(reset_s: float | None, device: Device = TCO) -> Measurement:
    return Measurement(device.identity, device.fingerprint, 5, reset_s, "2027-01-31")


@pytest.mark.parametrize("witness", [True, False])
@pytest.mark.parametrize("profile", PROFILES)
def test_a_tco_watchdog_that_counts_twice_resets_before_its_node_counts_as_fenced(profile: str, witness: bool):
    own = timing_of(replace(PACEMAKER, profile=profile), replace(PACEMAKER.clusters[0], witness=witness))
    reset_ms = 2 * 600 * (own.watchdog_s * 10 // 6)
    assert own.stonith_watchdog_timeout_ms - own.decision_ms - reset_ms >= 500


@given(st.sampled_from([*PROFILES]), st.integers(3, 30), st.none() | st.integers(3000, 90000), FACTORS)
def test_timeouts_that_were_valid_stay_valid_and_become_safe(
    profile: str, watchdog_s: int, fencing_ms: int | None, factor: float
):
    overrides = {"watchdog_s": watchdog_s} | ({FENCING: fencing_ms} if fencing_ms else {})
    topology = replace(PACEMAKER, profile=profile, overrides=overrides)
    exact, slow = timing(late(topology, 1)), timing(late(topology, factor))
    was_valid = all(rule.holds for rule in timing_rules(exact))
    assert was_valid == all(finding.severity != "error" for finding in lint(late(topology, factor)))
    if was_valid:
        assert all(rule.holds for rule in timing_rules(slow))
        assert slow.stonith_watchdog_timeout_ms >= factor * watchdog_s * 1000 + slow.decision_ms + 499


def test_a_timeout_in_the_topology_that_is_long_enough_stays():
    topology = replace(PACEMAKER, overrides={FENCING: 20000})
    assert timing(topology).stonith_watchdog_timeout_ms == 20000
    assert not rules.is_too_short(topology, "prod", 1, 2)
    assert rules.is_too_short(topology, "prod", 2, 4)


def test_a_labs_timeouts_follow_its_watchdog_unless_the_topology_fixes_them():
    lab = parse(default_text(), "lab")
    assert timing(lab).stonith_watchdog_timeout_ms == PROFILES["fast"].stonith_watchdog_timeout_ms
    slow = replace(lab, clusters=tuple(replace(cluster, reset_factor=2) for cluster in lab.clusters))
    assert safety_margin_s(timing(slow)) == safety_margin_s(timing(lab))
    fixed = replace(slow, overrides={FENCING: 4300})
    assert safety_margin_s(timing(fixed)) < 0
    assert {finding.severity for finding in lint(fixed) if "two primaries if" in finding.what} == {"warning"}


@given(st.integers(20, 300), FACTORS)
def test_patronis_watchdog_keeps_its_timeout_and_resets_before_the_lease_ends(ttl: int, factor: float):
    cluster = replace(PATRONI.clusters[0], patroni=replace(PATRONI.clusters[0].patroni, keys={"ttl": ttl}))
    exact, slow = (patroni.settings_of(replace(cluster, reset_factor=value)) for value in (1, factor))
    assert (exact.ttl, exact.safety_margin, slow.watchdog_s) == (ttl, 5, ttl - 5)
    assert factor * slow.watchdog_s <= slow.ttl - 5 + 1e-6
    assert patroni.rules(slow) == patroni.rules(exact)


@given(FACTORS, FACTORS)
def test_patronis_watchdog_never_has_less_time_on_the_way(first: float, second: float):
    was, now = (late(PATRONI, factor).clusters[0] for factor in (first, second))
    parts, old, new = lease.order_parts([was], now), patroni.settings_of(was), patroni.settings_of(now)
    lease_first = parts.index("shared") < parts.index("nodes")
    assert (new.ttl - old.safety_margin if lease_first else old.ttl - new.safety_margin) >= new.watchdog_s


@given(st.sampled_from([*PROFILES]), st.sampled_from([*PROFILES]), FACTORS)
def test_pacemakers_order_is_safe_for_exact_watchdogs_when_the_profile_changes_too(was: str, now: str, factor: float):
    old, new = timing(late(replace(PACEMAKER, profile=was), 1)), timing(late(replace(PACEMAKER, profile=now), factor))
    assume(old != new)
    parts, state = between.order("prod", old, (), new), old
    for part in parts:
        state = replace(state, **{key: getattr(new, key) for key in between.FIELDS[part]})
        assert safety_margin_s(state) >= 0.5
    assert was != now or parts[0] == "shared"


def test_patronis_lease_grows_before_an_update_writes_the_margin():
    was, now = late(PATRONI, 1), late(PATRONI, 2)
    plan = plan_between(was, now)
    ttl = Difference("prod", "shared", "shop ttl", "topology", "nothing", asked=True)
    outdated = Difference("pg1", "file", "/etc/patroni/vip-check", "version", "service", outdated=True)
    steps = decide_steps(replace(plan, differences=(*plan.differences, ttl, outdated)), was, now).steps
    assert isinstance(steps[0], ChangeSharedConfiguration)
    assert [*map(type, steps)].count(ChangeSharedConfiguration) == 1


def test_a_corosync_conf_that_was_edited_by_hand_does_not_keep_fencing_short():
    was, now = late(PACEMAKER, 1), late(PACEMAKER, 2)
    edited = Difference("pg1", "file", "/etc/corosync/corosync.conf", "hand", "qdevice")
    longer = Difference("prod", "shared", "property stonith-watchdog-timeout", "topology", "nothing", asked=True)
    assert rules.find_refusal(Plan(differences=(edited, longer)), [was], now, take_over=False) is None
    assert rules.find_refusal(Plan(differences=(edited, longer)), [was], now, take_over=False) is None
    assert rules.find_refusal(Plan(differences=(edited, longer)), [now], was, take_over=False)
    assert rules.find_refusal(Plan(differences=(replace(longer, origin="hand"),)), [was], now, take_over=False)


@pytest.mark.parametrize(
    ("device", "measurement", "rating"),
    [
        (TCO, None, (2, "unmeasured")),
        (Device("IPMI", ""), None, (2, "unmeasured")),
        (SOFTDOG, None, (1, "exact")),
        (TCO, measured(9.65), (2, "measured")),
        (TCO, measured(4.85), (1, "measured")),
        (TCO, measured(5.1), (1, "measured")),
        (TCO, measured(10.1), (2, "measured")),
        (TCO, measured(5.3), (1.1, "measured")),
        (SOFTDOG, measured(15, SOFTDOG), (3, "measured")),
        (TCO, measured(None), (2, "failed")),
        (replace(TCO, fingerprint="another board"), measured(5), (2, "outdated")),
        (replace(TCO, fingerprint="another kernel"), measured(15), (3, "outdated")),
        (TCO, replace(measured(3), timeout_s=3), (2, "outdated")),
        (TCO, measured(5, SOFTDOG), (2, "unmeasured")),
    ],
)
def test_a_watchdog_counts_double_without_a_valid_measurement(
    device: Device, measurement: Measurement | None, rating: tuple[float, str]
):
    assert rate_device(device, measurement, 5) == rating


def test_the_slowest_node_decides_and_a_silent_node_changes_nothing():
    def needed(devices: dict[str, Device | None], applied: float | None, topology: Topology = PACEMAKER) -> float:
        rated = rules.rate_nodes(topology, devices, {"pg1": measured(5)})
        return rules.find_needed_factors(topology, rated, {"prod": applied} if applied else {})["prod"]

    assert needed({"pg1": TCO, "pg2": TCO}, 1) == 2
    assert needed({"pg1": TCO, "pg2": SOFTDOG}, 2) == 1
    assert [needed({"pg1": TCO}, applied) for applied in (1, 3, None)] == [1, 3, 2]
    assert needed({"pg1": None, "pg2": None}, None, PATRONI) == 1


def test_an_unfinished_change_is_ended_or_taken_back_with_its_own_factor():
    was, other = late(PACEMAKER, 1), replace(PACEMAKER, profile="cautious")

    def factor(now: Topology, *begun: Topology) -> float:
        return rules.choose_next_factors(now, {"prod": 3}, [was, *begun], ["prod"])["prod"]

    assert factor(was) == 3
    assert factor(was, late(was, 2)) == 2
    assert (factor(other, late(other, 2)), factor(was, late(other, 2))) == (2, 1)


def test_timeouts_grow_but_never_shrink_while_members_change():
    grown = parse(TEXT.replace("nodes.pg2", 'nodes.pg3 = { address = "10.77.0.14", site = "dc3" }\nnodes.pg2'), "")
    was = late(PACEMAKER, 2)
    assert [rules.choose_next_factors(grown, {"prod": needed}, [was], ["prod"])["prod"] for needed in (1, 3)] == [
        2,
        3,
    ]


def test_the_plan_names_the_risk_the_cost_and_the_remedy():
    rated = rules.rate_nodes(PACEMAKER, {"pg1": TCO, "pg2": SOFTDOG}, {})
    change, cost = rules.explain_factors(PACEMAKER, rated, {"prod": 1}, {"prod": 2})
    assert "two primaries are possible" in change.what
    assert change.hint == "apply lengthens them; a failover then takes 23 s instead of 18 s"
    assert cost.what == "the watchdog is not measured on pg1 (iTCO_wdt), which adds up to 5 s to a failover"
    assert "watchdog --measure" in cost.hint


def test_the_state_has_the_old_factor_until_a_change_is_done(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(servers, "USERS_ROOT", tmp_path)
    bare = Servers(PACEMAKER)
    bare.begin_with(TEXT, None, {})
    bare.keep_stages("pg1", ("create", "install", "setup"))
    deployed = Servers(load_applied(bare.folder))
    assert factors_of(deployed.topology) == {"prod": 1}
    record_measurement(deployed.path, "pg1", measured(9.65))
    record_begun(deployed.path, TEXT, late(PACEMAKER, 2))
    change = changes.begin_change(deployed.path, (), TEXT)
    changes.record_outcome(deployed.path, change, "failed")
    assert factors_of(load_applied(bare.folder)) == {"prod": 1}
    assert [*map(factors_of, changes.read_unfinished_topologies(deployed))] == [{"prod": 2}]
    changes.record_outcome(deployed.path, change, changes.DONE)
    assert factors_of(load_applied(bare.folder)) == {"prod": 2}
    assert read_record(deployed.path).measurements == {"pg1": measured(9.65)}


def test_a_damaged_record_is_not_taken_for_an_empty_one(tmp_path: Path):
    (tmp_path / "watchdogs.json").write_text("[]")
    with raises_code(DeploymentError, "state-unreadable", "watchdogs.json"):
        read_record(tmp_path)
