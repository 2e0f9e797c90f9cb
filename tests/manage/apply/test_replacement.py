"""One node takes the place of another: the order of the steps, the refusals, and Corosync's node IDs."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.manage.apply.test_reshape import actions, steps_between, topology
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.node_ids import RECORD, record_ids, with_recorded_ids
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.planning.replacement import find_replacement, join_topologies, list_pauses
from tuchanka.manage.apply.steps.base import select_steps
from tuchanka.manage.apply.steps.machines import RetireMachine
from tuchanka.topology.differ import differences
from tuchanka.topology.types import Topology

END = ["StopOldNode", "ExchangeVoters", "AdmitCandidate", "RetireMachine"]


def pair(nodes: str) -> Topology:
    return topology(nodes, more=", synchronous = { fallback = true }")


def number_in_order(nodes: str) -> Topology:
    (cluster,) = topology(nodes).clusters
    numbered = tuple(replace(node, number=number) for number, node in enumerate(cluster.nodes, 1))
    return replace(topology(nodes), clusters=(replace(cluster, nodes=numbered),))


def test_the_new_copy_of_a_pair_streams_before_the_switchover():
    start = ["InstallMachines", "GrantAccess", "CopyToNewNode"]
    assert actions(steps_between(pair("12"), pair("32"))) == [
        *start,
        "StartStreaming",
        "MovePrimaries",
        "StartStreaming",
        *END,
    ]
    assert actions(steps_between(topology("123"), topology("124"))) == [
        *start,
        "MovePrimaries",
        "StartStreaming",
        *END,
    ]


@pytest.mark.parametrize(("applied", "other", "retired"), [("32", "12", "n1"), ("12", "32", "n3")])
def test_a_node_of_the_applied_topology_is_not_copied_again(applied: str, other: str, retired: str):
    steps = steps_between(pair(applied), pair(applied), pair(other))
    assert (actions(steps), steps[-1].machine) == (["StartStoppedNodes", "MovePrimaries", *END], retired)


def test_an_abandoned_new_node_is_retired_too():
    steps = steps_between(pair("12"), pair("42"), pair("32"))
    assert [step.machine for step in select_steps(steps, RetireMachine)] == ["n1", "n3"]


@pytest.mark.parametrize(
    ("was", "now", "words"),
    [
        (topology("12"), topology("32", "xy"), "instances.y would change"),
        (topology("12"), pair("32"), "synchronous would change"),
        (topology("123"), topology("124", more=', nodes = ["n1", "n2"]'), "other copies of x"),
        (topology("12", more=', nodes = ["n1"]'), topology("32", more=', nodes = ["n3"]'), "no existing copy"),
    ],
)
def test_other_changes_are_refused(was: Topology, now: Topology, words: str):
    with raises_code(DeploymentError, "no-safe-order", words):
        steps_between(was, now)


def test_a_replacement_needs_prune_and_the_other_machines():
    with raises_code(DeploymentError, "needs-prune", "n3 would replace n1"):
        steps_between(pair("12"), pair("32"), prune=False)
    with raises_code(DeploymentError, "node-unavailable", "qw"):
        decide_steps(Plan(bare=("n3",), silent={"qw": "no route"}), pair("12"), pair("32"), prune=True)


def test_both_nodes_may_replicate_meanwhile():
    change = find_replacement(pair("32"), [pair("12")])
    assert change
    files = machine_files(join_topologies(change, pair("32"), [pair("12")]), "n2")
    (rules,) = (file.content for path, file in files.items() if path.endswith("/pg_hba.conf"))
    assert all(f"10.0.0.{node}/32" in rules for node in "13")


@pytest.mark.parametrize(
    ("now", "count"),
    [
        (pair("32"), 0),
        (topology("123"), 0),
        (topology("32"), 1),
        (topology("123", more=", synchronous.count = 2"), 1),
    ],
)
def test_the_plan_announces_pauses(now: Topology, count: int):
    assert len([*list_pauses(now.clusters[0], "n3")]) == count


def test_a_node_keeps_its_id_and_no_id_is_used_twice(tmp_path: Path):
    applied = number_in_order("12")
    for nodes in ("23", "43", "435", "35"):
        wanted = with_recorded_ids(tmp_path, number_in_order(nodes), applied)
        assert [node.number for node in wanted.clusters[0].nodes] == [*map(int, nodes)]
        assert not differences(wanted, number_in_order(nodes))
        record_ids(tmp_path, applied, wanted)
        applied = with_recorded_ids(tmp_path, number_in_order(nodes))
        assert applied == wanted
    (tmp_path / RECORD.name).write_text("{")
    with raises_code(DeploymentError, "state-unreadable"):
        with_recorded_ids(tmp_path, applied)
