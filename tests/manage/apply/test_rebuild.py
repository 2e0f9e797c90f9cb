"""A machine that is lost during an unfinished change is rebuilt in a state that is safe beside the other nodes."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from itertools import permutations

import pytest

from tests.manage.apply.test_reshape import actions, topology
from tests.manage.apply.test_timeouts import EXAMPLES, plan_between
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import PARTS, Part, configuration_of
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.model import Difference, Plan, Unseen
from tuchanka.manage.apply.planning.rebuild import Rebuild
from tuchanka.manage.apply.planning.wanted import find_impact
from tuchanka.stacks.pacemaker.observe.readiness import COROSYNC
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.stacks.pacemaker.timing.timeouts import PROFILES
from tuchanka.topology.failover import STOCK
from tuchanka.topology.load import load, parse
from tuchanka.topology.types import Topology

PAIR = topology("12")
PAIR_TEXT = (EXAMPLES / "pair.toml").read_text()


def plan_after_loss(other: Topology, now: Topology, pending: Collection[Part], lost: str) -> Plan:
    """Return the plan for ``now`` while the ``pending`` parts are as ``other`` has them."""
    plan, cluster = plan_between(other, now), now.clusters[0].name
    differences = [
        difference
        for difference in plan.differences
        if ("quorum" if find_impact(now, difference.where, difference.subject).together else "nodes") in pending
        and difference.where != lost
    ]
    if "shared" in pending:
        differences.append(Difference(cluster, "shared", "a key", "topology", "nothing", asked=True))
    return replace(plan, differences=tuple(differences), bare=(lost,))


def rebuild(was: Topology, begun: Topology, now: Topology, pending: Collection[Part], lost: str = "") -> Rebuild:
    lost = lost or was.clusters[0].nodes[1].name
    plan = plan_after_loss(begun if now is was else was, now, pending, lost)
    work = decide_steps(plan, was, now, [begun], prune=True)
    assert (actions(work.steps), work.is_partial) == (["InstallMachines", "RejoinMachine"], True)
    return work.rebuilds[was.clusters[0].name]


def order_parts(was: Topology, begun: Topology, now: Topology) -> Sequence[Part]:
    return configuration_of(now.clusters[0]).order_parts(now.clusters[0].name, was, [begun], now)


TIMEOUTS = [
    *((replace(PAIR, profile=old), replace(PAIR, profile=new)) for old, new in permutations(PROFILES, 2)),
    *permutations((PAIR, replace(PAIR, overrides={"watchdog_s": 9, "stonith_watchdog_timeout_ms": 20000}))),
]


@pytest.mark.parametrize(("was", "begun"), TIMEOUTS)
def test_a_node_joins_with_the_running_token_and_a_watchdog_that_fencing_outlasts(was: Topology, begun: Topology):
    for now, other in (was, begun), (begun, was):
        order = order_parts(was, begun, now)
        for done in range(len(order) + 1):
            pending = order[done:]
            chosen = rebuild(was, begun, now, pending)
            of_node, of_corosync, running, of_cib = (
                timing_of(source, source.clusters[0])
                for source in (
                    *(chosen.topology, chosen.joint_topology),
                    *(other if part in pending else now for part in ("quorum", "shared")),
                )
            )
            votes_ms = running.qdevice_sync_timeout_ms
            assert (of_corosync.token_ms, of_corosync.qdevice_sync_timeout_ms) == (running.token_ms, votes_ms)
            assert votes_ms <= of_node.reset_ms < of_cib.stonith_watchdog_timeout_ms - votes_ms
            assert chosen.joint_paths == ((COROSYNC,) if was.profile != begun.profile else ())


def test_a_node_has_the_agent_that_the_cib_names():
    stock = replace(PAIR, helpers=STOCK)
    assert rebuild(PAIR, stock, stock, PARTS).topology is PAIR
    assert rebuild(PAIR, stock, stock, ["nodes"]).topology is stock
    assert rebuild(stock, PAIR, stock, PARTS).topology is PAIR


def test_a_patroni_gets_a_wider_margin_only_with_the_longer_lease():
    was = load(EXAMPLES / "patroni.toml")
    slow = replace(was, clusters=tuple(replace(cluster, reset_factor=2.0) for cluster in was.clusters))
    assert rebuild(was, slow, slow, PARTS).topology is was
    assert rebuild(was, slow, slow, ["nodes"]).topology is slow
    assert rebuild(was, slow, was, PARTS).topology is was


@pytest.mark.parametrize(
    "text",
    [
        PAIR_TEXT + 'settings.max_connections = 150\nhba = ["host all x all reject"]\n',
        PAIR_TEXT + 'proxy = { machines = ["witness"] }\n',
        'archive.host = "witness"\n' + PAIR_TEXT,
        "notify.command = 'true'\n" + PAIR_TEXT,
    ],
    ids=["settings", "proxy", "archive", "notify"],
)
@pytest.mark.parametrize("lost", ["", "witness"])
def test_a_machine_gets_the_wanted_services_and_settings(text: str, lost: str):
    was, begun = (replace(parse(one, "my.toml"), provider="servers") for one in (PAIR_TEXT, text))
    for now in was, begun:
        assert rebuild(was, begun, now, ["nodes"], lost).topology is now


def test_the_rebuild_does_not_wait_for_a_synchronous_standby_that_is_not_configured_yet():
    begun = topology("123", more=", synchronous = { count = 1 }")
    assert rebuild(topology("123"), begun, begun, PARTS).cluster.instances[0].synchronous is None


def test_a_node_has_an_instance_for_as_long_as_the_cib_has_it():
    both = topology("12", "xy")
    for was, begun, way in (PAIR, both, "--revert"), (both, PAIR, "--resume"):
        assert rebuild(was, begun, PAIR, PARTS).topology is both
        assert rebuild(was, begun, PAIR, ["nodes"]).topology is PAIR
        with pytest.raises(DeploymentError, match=f"{way}|the removal of y has already begun"):
            rebuild(was, begun, both, PARTS)


@pytest.mark.parametrize(
    ("was", "begun"),
    [
        (PAIR, topology("123")),
        (topology("123"), PAIR),
        (PAIR, replace(PAIR, witness=PAIR.witness and replace(PAIR.witness, address=PAIR.witness.address - 1))),
    ],
)
def test_a_change_of_votes_is_reverted_only_until_it_has_reached_the_other_nodes(was: Topology, begun: Topology):
    assert rebuild(was, begun, was, []).topology is was
    for part in "quorum", "shared":
        with raises_code(DeploymentError, "installation-lost", "has reached the other nodes"):
            rebuild(was, begun, was, [part])
    with raises_code(DeploymentError, "installation-lost", "--revert"):
        rebuild(was, begun, begun, [])


def test_no_node_is_rebuilt_beside_an_unknown_state():
    was = topology("123")
    begun = replace(was, profile="cautious")
    plan = plan_after_loss(was, begun, PARTS, "n2")
    with raises_code(DeploymentError, "node-unavailable", "n3"):
        decide_steps(replace(plan, silent={"n3": "no answer"}), was, begun, [begun])
    with pytest.raises(DeploymentError, match="can't determine the CIB"):
        decide_steps(
            replace(plan, unseen=(Unseen("c", "the CIB of c: cannot be read on n1", is_shared=True),)),
            was,
            begun,
            [begun],
        )
    with raises_code(DeploymentError, "installation-lost", "several unfinished changes"):
        decide_steps(plan, was, begun, [begun, replace(was, timezone="Europe/Paris")])
    with raises_code(DeploymentError, "installation-lost", "last applied topology"):
        decide_steps(plan, was, replace(was, profile="fast"), [begun])


def test_an_interrupted_rebuild_needs_no_second_plan():
    assert not decide_steps(Plan(bare=("n2",)), PAIR, PAIR, [PAIR]).is_partial
