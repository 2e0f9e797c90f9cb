"""Nodes, instances and the witness come and go: in which order, and what is refused."""

from contextlib import suppress
from dataclasses import replace

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from tests.manage.apply.test_timeouts import plan_between
from tests.refusals import raises_code
from tests.topologies import add_weak_keys
from tuchanka.base.errors import DeploymentError, TopologyError
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.membership import narrow_to_stable_part
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.steps.base import Step
from tuchanka.manage.apply.steps.configuration import ChangeFiles
from tuchanka.manage.apply.steps.machines import RetireMachine
from tuchanka.manage.apply.steps.members import CreateInstance, LeaveCluster, SetDataAside
from tuchanka.manage.apply.steps.servers import ConfigureServer
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

HEAD = """\
name = "prod"
provider = "servers"
network.subnet = "10.0.0.0/24"
sites.a = {}
witness = { name = "qw", address = "10.0.0.99", site = "a" }
[clusters.c]
"""


def topology(nodes: str, instances: str = "x", *, witness: bool | None = None, more: str = "") -> Topology:
    """A digit for each node, which is its number, too; a letter for each instance."""
    lines = [f"witness = {str(len(nodes) % 2 == 0 if witness is None else witness).lower()}"]
    lines += (f'nodes.n{node} = {{ address = "10.0.0.{node}", site = "a", number = {node} }}' for node in nodes)
    for name in instances:
        vip = f'{{ name = "{name}", address = "10.0.0.{ord(name)}" }}'
        lines.append(
            f'instances.{name} = {{ port = {5400 + ord(name)}, home = "n{nodes[0]}", primary_vip = {vip}{more} }}'
        )
    return parse(add_weak_keys(HEAD + "\n".join(lines)), "my.toml")


def steps_between(was: Topology, now: Topology, *begun: Topology, prune: bool = True) -> tuple[Step, ...]:
    bare = tuple(one.name for one in now.machines if one.name not in [old.name for old in was.machines])
    plan = plan_between(was, now)
    shared = Difference("c", "shared", "resource x-clone meta clone-max", "topology", "nothing", asked=True)
    differences = (*(one for one in plan.differences if one.where not in bare), shared)
    return decide_steps(replace(plan, differences=differences, bare=bare), was, now, begun, prune=prune).steps


def actions(steps: tuple[Step, ...]) -> list[str]:
    return [type(step).__name__ for step in steps if not isinstance(step, ChangeFiles | ConfigureServer)]


@pytest.mark.parametrize(
    ("was", "now", "order"),
    [
        (
            topology("12"),
            topology("123"),
            ["InstallMachines", "CopyInstance", "ChangeVoters", "ChangeSharedConfiguration"],
        ),
        (
            topology("123"),
            topology("1234"),
            ["InstallMachines", "CopyInstance", "ChangeSharedConfiguration", "ChangeVoters"],
        ),
        (
            topology("123"),
            topology("23"),
            ["LeaveCluster", "ChangeSharedConfiguration", "ChangeVoters", "RetireMachine"],
        ),
        (
            topology("1234"),
            topology("124"),
            ["LeaveCluster", "ChangeVoters", "ChangeSharedConfiguration", "RetireMachine"],
        ),
        (topology("12"), topology("12", "xy"), ["CreateInstance", "ChangeSharedConfiguration"]),
        (topology("12", "xy"), topology("12"), ["ChangeSharedConfiguration", "SetDataAside", "SetDataAside"]),
        (
            topology("123"),
            topology("123", more=', nodes = ["n1", "n2"]'),
            ["MovePrimaryAway", "ChangeSharedConfiguration", "SetDataAside"],
        ),
    ],
)
def test_the_longer_wait_for_a_fencing_holds_while_the_witness_votes(was: Topology, now: Topology, order: list[str]):
    assert actions(steps_between(was, now)) == order


def test_a_node_that_has_begun_to_come_leaves_again():
    steps = steps_between(topology("12"), topology("12"), topology("123"))
    assert [step.machine for step in steps if isinstance(step, LeaveCluster | RetireMachine)] == ["n3", "n3"]


@pytest.mark.parametrize(
    ("was", "now", "words"),
    [
        (topology("12"), topology("123", witness=True), "would lose quorum during the change"),
        (topology("12"), topology("1234"), "one node per apply"),
        (topology("123"), topology("145"), "replace one node per apply"),
        (topology("12"), replace(topology("123"), profile="fast"), "with a separate apply"),
        (topology("12"), topology("123", more=", synchronous = { count = 2 }"), "would wait for a standby"),
    ],
)
def test_what_would_cost_the_service_is_refused(was: Topology, now: Topology, words: str):
    with pytest.raises(DeploymentError, match=words):
        steps_between(was, now)


def test_nothing_goes_unasked():
    with pytest.raises(DeploymentError, match="n3 would be removed; pass --prune"):
        steps_between(topology("123"), topology("12"), prune=False)


def test_an_instance_whose_data_may_be_aside_is_not_made_anew():
    with pytest.raises(DeploymentError, match="the removal of y has already begun"):
        steps_between(topology("12", "xy"), topology("12", "xy"), topology("12"))


def test_two_nodes_cannot_have_the_same_number():
    nodes = 'nodes.n2 = { address = "10.0.0.2", site = "a" }\nnodes.n3 = { address = "10.0.0.3", site = "a"%s }\n'
    rest = 'witness = true\n[clusters.c.instances.x]\nport = 5520\nhome = "n2"\n'
    rest += 'primary_vip = { name = "x", address = "10.0.0.120" }'
    with pytest.raises(TopologyError, match="n2 also has the number 1"):
        parse(HEAD + nodes % ", number = 1" + rest, "my.toml")


def test_an_empty_machine_takes_its_place_before_anything_else_changes():
    pair = topology("12")
    work = decide_steps(Plan(bare=("n2",)), pair, pair)
    assert (actions(work.steps), work.clusters, work.serving) == (["InstallMachines", "RejoinMachine"], ("c",), ())
    with raises_code(DeploymentError, "installation-lost"):
        decide_steps(Plan(bare=("n2",)), pair, topology("12", "xy"))


def test_no_node_is_replaced_during_an_unfinished_change_of_settings():
    pair, begun = topology("12"), topology("12", more=", settings = { max_connections = 150 }")
    with raises_code(DeploymentError, "no-safe-order", "--revert"):
        decide_steps(Plan(), pair, topology("13"), [begun], prune=True)


def test_bare_servers_are_installed_and_get_their_cluster():
    pair = topology("12")
    assert actions(decide_steps(Plan(bare=("n1", "n2", "qw"), new=("c",)), pair, pair).steps) == [
        "InstallMachines",
        "CreateCluster",
    ]


SHAPES = st.builds(
    topology,
    st.sampled_from(["12", "13", "123", "134", "1234"]),
    st.sampled_from(["x", "xy"]),
    witness=st.none() | st.booleans(),
)


@pytest.mark.slow
@given(SHAPES, SHAPES)
def test_a_copy_is_made_where_it_comes_and_set_aside_where_it_goes(was: Topology, now: Topology):
    steps = None
    with suppress(DeploymentError):
        steps = steps_between(was, now)
    assume(steps is not None)
    copies, wanted = ({(i.name, node) for i in one.cluster("c").instances for node in i.nodes} for one in (was, now))
    stable = narrow_to_stable_part(now, [was]).cluster("c")
    for step in steps or ():
        assert step.describe(now)
        copies |= {(instance.name, node) for instance, node in step.list_new_copies(now)}
        if isinstance(step, CreateInstance):
            made = {copy for copy in wanted if copy[0] == step.instance}
            assert not made & copies
            copies |= made
        elif isinstance(step, SetDataAside):
            copies.discard((step.instance, step.machine))
        elif isinstance(step, RetireMachine):
            copies = {copy for copy in copies if copy[1] != step.machine}
        assert copies >= {(instance.name, node) for instance in stable.instances for node in instance.nodes}
    assert copies == wanted


def test_under_patroni_etcd_changes_with_the_nodes_and_at_no_other_time():
    def patroni(nodes: str, **more: bool) -> Topology:
        made = topology(nodes, **more)
        return replace(made, clusters=(replace(made.clusters[0], stack="patroni"),))

    assert actions(steps_between(patroni("12"), patroni("123"))) == [
        "InstallMachines",
        "CopyInstance",
        "ChangeVoters",
        "ChangeSharedConfiguration",
    ]
    assert actions(steps_between(patroni("123"), patroni("23"))) == [
        "LeaveCluster",
        "ChangeSharedConfiguration",
        "ChangeVoters",
        "RetireMachine",
    ]
    four = patroni("1234", witness=False)
    moved = replace(
        four.clusters[0], nodes=(*four.clusters[0].nodes[:3], replace(four.clusters[0].nodes[3], site="b"))
    )
    with pytest.raises(DeploymentError, match="can't change /etc/default/etcd"):
        steps_between(four, replace(four, clusters=(moved,)))


def test_new_passwords_come_by_themselves_and_to_every_machine():
    pair = topology("12")
    work = decide_steps(Plan(), pair, pair, renew=["passwords"])
    assert (actions(work.steps), work.serving) == (["RenewPasswords"], ("c",))
    refused = [
        (Plan(keys=("profile: fast",)), "passwords", "conflicting-options", "--renew"),
        (Plan(silent={"n2": "is off"}), "passwords", "node-unavailable", "n2: "),
    ]
    for plan, what, code, facts in refused:
        with raises_code(DeploymentError, code, facts):
            decide_steps(plan, pair, pair, renew=[what])
