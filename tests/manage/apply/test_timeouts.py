"""Timeouts and helpers change in an order in which the rules between them hold all the way."""

from dataclasses import replace
from itertools import permutations
from pathlib import Path

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from tests.fake_machines import FakeProvider
from tests.refusals import raises_code
from tuchanka.api.opening import load_applied
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.blueprint import timeouts_of
from tuchanka.cluster.deployment.folder import StateFolder, keep_topology, recall_topology
from tuchanka.cluster.deployment.model import Lab
from tuchanka.manage.apply.changes import inherit_timing, record_profile
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.wanted import find_impact, render_wanted
from tuchanka.stacks.pacemaker.timing.between import order
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.stacks.pacemaker.timing.rules import least_fencing_ms, rules
from tuchanka.stacks.pacemaker.timing.timeouts import FAST, PROFILES, STEADY, Timing
from tuchanka.topology.failover import STOCK, Helpers
from tuchanka.topology.load import default_text, load
from tuchanka.topology.types import Topology

EXAMPLES = Path(__file__).parents[3] / "examples"


@st.composite
def timings(draw: st.DrawFn) -> Timing:
    """Each keeps the rules, with no more time for fencing than they ask for."""
    watchdog, token = draw(st.integers(3, 20)), draw(st.integers(400, 5000))
    timing = replace(
        FAST,
        watchdog_s=watchdog,
        qdevice_sync_timeout_ms=draw(st.integers(800, 1000 * watchdog)),
        token_ms=token,
        consensus_ms=2 * token,
        dc_deadtime_s=1 + token // 1000,
        helpers=Helpers(stock=draw(st.booleans())),
    )
    return replace(timing, stonith_watchdog_timeout_ms=least_fencing_ms(timing))


@given(timings(), timings())
def test_a_cut_off_primary_is_reset_before_it_is_replaced_whichever_nodes_have_changed(was: Timing, now: Timing):
    assert all(rule.holds for rule in (*rules(was), *rules(now)))
    try:
        parts = order("shop", was, (), now)
    except DeploymentError as error:
        assume("in separate runs of apply" not in str(error))
        raise
    for done in range(len(parts)):
        # The part that is under way has either value, on any node.
        either = {part: [now] if part in parts[:done] else [was] for part in parts} | {parts[done]: [was, now]}
        watchdogs = [1000 * timing.watchdog_s for timing in either["nodes"]]
        votes = max(timing.qdevice_sync_timeout_ms for timing in either["quorum"])
        assert votes <= min(watchdogs)
        assert votes + max(watchdogs) < min(timing.stonith_watchdog_timeout_ms for timing in either["shared"])


@pytest.mark.parametrize(("was", "now"), [*permutations(PROFILES, 2)])
def test_each_profile_leads_to_each_other_and_back_the_same_way(was: str, now: str):
    there = order("shop", PROFILES[was], (), PROFILES[now])
    assert order("shop", PROFILES[was], [PROFILES[now]], PROFILES[now]) == there
    assert order("shop", PROFILES[was], [PROFILES[now], PROFILES[was]], PROFILES[was]) == there[::-1]


def test_a_change_that_has_not_ended_leads_nowhere_else():
    with raises_code(DeploymentError, "change-unfinished"):
        order("shop", FAST, [STEADY], PROFILES["cautious"])


def test_the_agent_is_there_while_the_cib_names_it():
    stock = replace(STEADY, helpers=STOCK)
    away, back = order("shop", STEADY, (), stock), order("shop", stock, (), STEADY)
    assert away.index("shared") < away.index("nodes")
    assert back.index("nodes") < back.index("shared")


def test_where_no_order_is_safe_the_rule_is_named():
    with raises_code(
        DeploymentError, "no-safe-order", r'at best ".+": .+; change helpers, longer and shorter timeouts'
    ):
        order("shop", replace(FAST, helpers=STOCK, stonith_watchdog_timeout_ms=4700), (), STEADY)


def plan_between(was: Topology, now: Topology) -> Plan:
    """Of machines that are as the first says."""
    wanted = [render_wanted(machine.name, now, [was], {}) for machine in now.machines]
    asked = {files.machine: tuple(filter(files.is_asked, files.usages)) for files in wanted}
    usages = {(node, path): find_impact(now, node, path) for node, paths in asked.items() for path in paths}
    found = [
        Difference(node, "file", path, "topology", usage.consequence, instance=usage.instance, asked=True)
        for (node, path), usage in usages.items()
    ]
    homes = {instance.name: instance.home for cluster in now.clusters for instance in cluster.instances}
    return Plan(differences=tuple(found), asked=asked, primaries=homes)


@pytest.mark.parametrize("take_over", [False, True])
def test_a_watchdog_that_was_slowed_by_hand_is_not_outrun(take_over: bool):
    was = load(None)
    now = replace(was, overrides={"stonith_watchdog_timeout_ms": 5000})
    hand = Difference("tuchanka2a", "file", "/etc/default/sbd", "hand", "stack")
    asked = Difference("tuchanka2", "shared", "property stonith-watchdog-timeout", "topology", "nothing", asked=True)
    assert decide_steps(Plan(differences=(hand,)), was, was, take_over=take_over).left == (hand,)
    with raises_code(DeploymentError, "no-safe-order", "tuchanka2a: /etc/default/sbd .*undo"):
        decide_steps(Plan(differences=(hand, asked)), was, now, take_over=take_over)


@pytest.mark.slow
@given(
    st.sampled_from(["services", "fencing", "patroni", "archive"]),
    st.lists(st.sampled_from([*PROFILES]), min_size=2, max_size=2),
    st.booleans(),
    st.booleans(),
)
def test_every_file_that_changes_is_written(example: str, profiles: list[str], stock: bool, back: bool):
    first, second = (replace(load(EXAMPLES / f"{example}.toml"), profile=profile) for profile in profiles)
    second = replace(second, helpers=Helpers(stock=stock and not second.clusters[0].fencing.device))
    assume(all(rule.holds for rule in rules(timing_of(second, second.clusters[0]))))
    was, now = (second, first) if back else (first, second)
    plan = plan_between(was, now)
    try:
        steps = decide_steps(plan, was, now).steps
    except DeploymentError as error:
        assume("every order of the changes" not in str(error))
        raise
    for machine, paths in plan.asked.items():
        places = {machine, *([now.cluster_of(machine).name] if now.is_node(machine) else [])}
        assert {path for step in steps if step.target in places for path in step.written_paths} == {*paths}


def test_a_lab_keeps_the_timeouts_of_each_profile_that_it_has_had(tmp_path: Path):
    folder = StateFolder(tmp_path / "lab")
    folder.create(default_text(), "nspawn", profiles={"fast": {"token_ms": 777}})
    lab = Lab(folder, load_applied(folder), FakeProvider([]))
    steady = inherit_timing(lab, replace(load(None), profile="steady"))
    record_profile(lab, steady)
    assert timeouts_of(load_applied(folder))["token_ms"] == 777
    keep_topology(folder, default_text().replace('profile = "fast"', 'profile = "steady"'), ["setup"])
    assert timeouts_of(load_applied(folder)) == timeouts_of(steady)
    assert timeouts_of(steady)["token_ms"] == STEADY.token_ms
    recall_topology(folder, "setup", ["setup"])
    assert timeouts_of(load_applied(folder))["token_ms"] == 777
