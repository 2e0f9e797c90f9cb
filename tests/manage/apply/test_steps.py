"""What ``apply`` does about a plan, in which order, and what it refuses."""

from contextlib import nullcontext
from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tests.refusals import raises_code
from tests.topologies import ASYNCHRONOUS
from tuchanka.base.errors import DeploymentError
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.ordering.refusals import refuse_low_standbys
from tuchanka.manage.apply.planning.compare import WantedSettings, compare_settings
from tuchanka.manage.apply.planning.membership import narrow_to_stable_part
from tuchanka.manage.apply.planning.model import Difference, Plan, Unseen
from tuchanka.manage.apply.planning.server import Line, Server, Setting
from tuchanka.manage.apply.planning.wanted import render_wanted
from tuchanka.manage.apply.steps.servers import (
    ConfigureServer,
    RaiseLimits,
    RestartPrimary,
    RestartStandby,
    SwitchOver,
)
from tuchanka.manage.apply.words import predict_outages
from tuchanka.node.pair.settings import PairFiles
from tuchanka.topology.load import default_text, load, parse
from tuchanka.topology.types import Topology

DEFAULT = load(None)
NODES = A, B, C, D = DEFAULT.cluster("tuchanka4").instances[0].nodes
DATA = DEFAULT.cluster("tuchanka4").instances[0].paths.data
VIP = 'standby_vips = [{ name = "krogan2s1", address = "192.168.89.104" }]'


def variant(old: str, new: str) -> Topology:
    assert old in default_text()
    return parse(default_text().replace(old, new), "my.toml")


def differences(node: str, runs: int, wanted: int, name: str = "max_connections", by: str = "") -> list[Difference]:
    """Of a server whose value is that of the earlier topology, or was set ``by`` hand or first aid."""
    setting = Setting(name, str(runs), "integer", "", "postmaster", "configuration file", "100")
    line = Line("postgresql.auto.conf" if by else "ours", name, str(runs))
    server = Server(False, 0, {name: setting}, (line,), frozenset([name] if by == "first aid" else []))
    earlier = ({name: str(wanted if by else runs)},)
    return list(compare_settings(WantedSettings(node, "krogan4", {name: str(wanted)}, earlier, "ours"), server))


@pytest.mark.parametrize(("file", "count"), [(PairFiles("shop").names, 0), ("postgresql.auto.conf", 1)])
def test_what_the_keeper_of_a_pair_sets_is_no_drift(file: str, count: int):
    setting = Setting("wal_recycle", "off", "bool", source="configuration file", default="on")
    server = Server(True, 0, {setting.name: setting}, (Line(file, setting.name, "off"),))
    assert len([*compare_settings(WantedSettings(A, "shop", {}, (), "ours"), server)]) == count


def plan_of(found: list[Difference], primary: str = A) -> Plan:
    return Plan(differences=tuple(found), primaries={"krogan4": primary})


VALUES = st.sampled_from([50, 100, 150, 200])


@given(st.tuples(*4 * [st.tuples(VALUES, st.sampled_from(["", "hand", "first aid"]))]), VALUES)
def test_no_standby_ever_has_less_than_its_primary_whichever_server_crashes(
    copies: tuple[tuple[int, str], ...], wanted: int
):
    running = {node: value for node, (value, _) in zip(NODES, copies, strict=True)}
    files, primary = dict(running), min(NODES, key=lambda node: running[node])
    found = [differences(node, value, wanted, by=by) for node, (value, by) in zip(NODES, copies, strict=True)]
    plan = plan_of([difference for own in found for difference in own], primary)
    steps = decide_steps(plan, DEFAULT, DEFAULT, take_over=True).steps
    for step in steps:
        if isinstance(step, ConfigureServer):
            files[step.machine] = wanted
        else:
            assert (step.machine == primary) == (not isinstance(step, RestartStandby))
            running[step.machine] = files[step.machine]
        least = min(min(running[node], files[node]) for node in NODES if node != primary)
        assert max(running[primary], files[primary]) <= least
    assert {*running.values()} == {wanted}
    assert SwitchOver not in map(type, steps[:-1])


def test_the_plan_says_what_clients_notice():
    plan = plan_of([*differences(A, 100, 150), *differences(B, 100, 150)])
    steps = decide_steps(plan, DEFAULT, DEFAULT).steps
    assert steps[1].describe(DEFAULT) == "tuchanka4b: restart the standby of krogan4"
    assert predict_outages(plan, steps, DEFAULT) == {
        "tuchanka4": "write downtime for a switchover (about 2 s without load)"
    }


@pytest.mark.parametrize(("primary", "standby", "wanted"), [*product((100, 150), repeat=3)])
def test_a_standby_below_its_primary_is_refused_whichever_value_is_wanted(primary: int, standby: int, wanted: int):
    plan = plan_of([own for node in NODES for own in differences(node, primary if node == A else standby, wanted)])
    with raises_code(DeploymentError, "unhealthy", "max_connections") if standby < primary else nullcontext():
        refuse_low_standbys(plan, DEFAULT.cluster("tuchanka4").instances[0])


LIMITS = ("max_connections", "max_wal_senders")
PAIRS_OF_VALUES = st.tuples(VALUES, VALUES)


def plan_limits(files: dict, raised: dict, running: dict, wanted: dict, primary: str) -> Plan:
    """Each argument maps node → limit → value; ``raised`` has the unquoted lines of postgresql.auto.conf."""
    found = []
    for node in NODES:
        settings = {
            name: Setting(name, str(value), "integer", "", "postmaster", "configuration file", "1")
            for name, value in running[node].items()
        }
        texts = {"ours": files[node], f"{DATA}/postgresql.auto.conf": raised[node]}
        lines = tuple(
            Line(file, name, str(value)) for file, values in texts.items() for name, value in values.items()
        )
        if files[node] != wanted:
            found.append(Difference(node, "file", "ours", "topology", "reload", instance="krogan4"))
        values = WantedSettings(node, "krogan4", {name: str(wanted[name]) for name in LIMITS}, ({},), "ours")
        found += compare_settings(values, Server(node == primary, 0, settings, lines, frozenset(raised[node])))
    return plan_of(found, primary)


@example((50, 50), (50, 100), 7, True)
@example((50, 100), (100, 50), 6, True)
@given(PAIRS_OF_VALUES, PAIRS_OF_VALUES, st.integers(0, 11), st.booleans())
def test_two_limits_change_in_any_directions_and_are_resumed_or_reverted_after_any_step(
    old: tuple[int, int], new: tuple[int, int], killed_after: int, is_reverted: bool
):
    was, now = (dict(zip(LIMITS, values, strict=True)) for values in (old, new))
    files, running = ({node: dict(was) for node in NODES} for _ in range(2))
    raised, primary = {node: {} for node in NODES}, A
    for wanted, count in (now, killed_after), (was if is_reverted else now, None):
        for step in decide_steps(plan_limits(files, raised, running, wanted, primary), DEFAULT, DEFAULT).steps[
            :count
        ]:
            node = step.target
            if isinstance(step, ConfigureServer):
                files[node] = dict(wanted)
                raised[node] = {
                    name: raised[node][name] for name in raised[node].keys() - {n for _, n in step.resets}
                }
            else:
                raised[node] |= {name: wanted[name] for name in step.limits} if isinstance(step, RaiseLimits) else {}
                running[node] = files[node] | raised[node]
                primary = next(other for other in NODES if other != node) if isinstance(step, SwitchOver) else primary
            for name, standby in product(LIMITS, {*NODES} - {primary}):
                now_or_after_crash = [(running[n][name], (files[n] | raised[n])[name]) for n in (primary, standby)]
                assert max(now_or_after_crash[0]) <= min(now_or_after_crash[1])
    assert all((running[node], files[node], raised[node]) == (wanted, wanted, {}) for node in NODES)


def test_raising_one_limit_and_lowering_another_costs_one_restart_of_the_primary():
    found = [own for n in NODES for own in (*differences(n, 100, 50), *differences(n, 20, 30, "max_wal_senders"))]
    steps = decide_steps(plan_of(found), DEFAULT, DEFAULT).steps
    restarts = [(type(step), step.target) for step in steps if not isinstance(step, ConfigureServer)]
    raises, lowers = ([(kind, node) for node in (B, C, D)] for kind in (RaiseLimits, RestartStandby))
    assert restarts == [*raises, (RestartPrimary, A), *lowers]
    assert steps[0].describe(DEFAULT) == "tuchanka4b: restart the standby of krogan4 with a higher max_wal_senders"
    assert steps[-2].resets == ((f"{DATA}/postgresql.auto.conf", "max_wal_senders"),)


def test_what_first_aid_raised_goes_unless_the_primary_keeps_more():
    raised = differences(B, 150, 100, by="first aid")
    assert decide_steps(plan_of(raised), DEFAULT, DEFAULT).steps[0].resets == (
        ("postgresql.auto.conf", "max_connections"),
    )
    with raises_code(DeploymentError, "changed-by-hand", "must not be lower than the primary's"):
        decide_steps(plan_of([*raised, *differences(A, 150, 100, by="hand")]), DEFAULT, DEFAULT)


def test_a_change_by_hand_stays_and_is_never_put_in_force_on_the_way():
    (hand,), other = differences(A, 9, 3, "autovacuum_max_workers", "hand"), differences(B, 100, 150)
    assert decide_steps(plan_of([hand, *other]), DEFAULT, DEFAULT).left == (hand,)
    for in_the_way in (replace(hand, dormant=True), replace(hand, asked=True)):
        with raises_code(DeploymentError, "changed-by-hand", "--take-over"):
            decide_steps(plan_of([in_the_way, *other]), DEFAULT, DEFAULT)


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ('domain = "tuchanka"', 'domain = "example"', "domain: apply can't change this key; .*create a new cluster"),
        ("postgresql = 17", "postgresql = 18", "tuchanka upgrade"),
        ("192.168.89.103", "192.168.89.113", "krogan2 at 192.168.89.103; pass --prune"),
        ("192.168.89.104", "192.168.89.114", "krogan2s1 at 192.168.89.104; pass --prune"),
        ('name = "krogan2s1"', 'name = "reports"', "remove the VIP with one apply"),
        (VIP, "", "--prune"),
    ],
)
def test_other_changes_are_refused_with_what_to_do(old: str, new: str, words: str):
    with pytest.raises(DeploymentError, match=words):
        decide_steps(Plan(), DEFAULT, variant(old, new))


def test_nothing_is_done_without_knowing_all():
    with raises_code(DeploymentError, "node-unavailable"):
        decide_steps(Plan(asked={A: ("/etc/hosts",)}, silent={A: "is off"}), DEFAULT, DEFAULT)
    with pytest.raises(DeploymentError, match="can't determine the CIB"):
        decide_steps(
            replace(plan_of(differences(B, 100, 150)), unseen=(Unseen("tuchanka4", "the CIB", is_shared=True),)),
            DEFAULT,
            DEFAULT,
        )


def test_a_vip_that_comes_need_not_be_there_before():
    less = variant(VIP, "")
    assert narrow_to_stable_part(DEFAULT, [less]).clusters == less.clusters


def test_nor_need_a_synchronous_standby():
    more = parse(
        default_text().replace(ASYNCHRONOUS, 'synchronous = { method = "ANY", fallback = false }\n'), "my.toml"
    )
    assert narrow_to_stable_part(more, [DEFAULT]).clusters == DEFAULT.clusters
    assert narrow_to_stable_part(more, [more]) == more


@pytest.mark.parametrize(
    ("example", "others"), [("services", {"monitored.json"}), ("patroni", {"17-krogan2.yml"}), ("fencing", set())]
)
def test_every_other_file_that_has_settings_can_be_written(example: str, others: set[str]):
    was = load(Path(__file__).parents[3] / "examples" / f"{example}.toml")
    cluster, *rest = was.clusters
    instance = replace(cluster.instances[0], settings={"max_connections": "150"}, hba=("host all x all reject",))
    now = replace(was, clusters=(replace(cluster, instances=(instance, *cluster.instances[1:])), *rest))
    wanted = [render_wanted(machine.name, now, [was], {}) for machine in now.machines]
    plan = Plan(asked={files.machine: tuple(filter(files.is_asked, files.usages)) for files in wanted})
    assert {Path(path).name for step in decide_steps(plan, was, now).steps for path in step.written_paths} == others


def test_datestyle_means_the_same_as_patroni_writes_it():
    setting = Setting("datestyle", "ISO, MDY")
    assert setting.means_the_same("iso, mdy", "ISO, MDY")
    assert not setting.means_the_same("iso, dmy", "ISO, MDY")
