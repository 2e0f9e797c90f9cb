"""A VIP gets another address, or is removed: the order, the refusals, and the steps on stand-ins for nodes."""

import asyncio
from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import PurePath
from unittest.mock import patch

import pytest

from tests.manage.apply.test_timeouts import plan_between
from tests.postgres.recording import RecordingNode
from tests.real.test_apply_addresses import NEW, NEW_READ, OLD, OLD_READ, PAIR, PATRONI, TRIO
from tests.real.test_proxy_vip import WITH_NEW_VIP, WITH_VIP
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.record import digest
from tuchanka.manage.apply.acting import addresses
from tuchanka.manage.apply.acting.addresses import Placement, choose_interim_place
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.addresses import with_all_addresses
from tuchanka.manage.apply.planning.compare import WantedSettings, compare_files, compare_settings
from tuchanka.manage.apply.planning.membership import narrow_to_stable_part
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.observe import Observed, ObservedFile
from tuchanka.manage.apply.planning.scope import find_refused_keys
from tuchanka.manage.apply.planning.server import Line, Server, Setting
from tuchanka.manage.apply.planning.wanted import parse_settings, render_wanted
from tuchanka.manage.apply.steps.addresses import WithAllAddresses
from tuchanka.manage.apply.steps.base import Step
from tuchanka.manage.apply.words import predict_outages
from tuchanka.manage.lint.topology import CHECKS
from tuchanka.stacks.pacemaker.configuration import is_foreseen
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

NODE, HELPERS = "tuchanka2a", "/etc/tuchanka/helpers.conf"
RESOURCE = Difference("tuchanka2", "shared", "resource krogan2-vip", "topology", "vip", asked=True)


def read(text: str) -> Topology:
    topology = parse(text, "my.toml")
    assert [problem for check in CHECKS for problem in check(topology) if problem.severity == "error"] == []
    return topology


def make_plan(was: Topology, now: Topology, *more: Difference) -> Plan:
    plan = plan_between(was, now)
    asked = {name: paths for name, paths in plan.asked.items() if not now.is_replica(name)}
    differences = [difference for difference in plan.differences if difference.where in asked]
    in_cib = [RESOURCE] if now.clusters[0].stack == "pacemaker" else []
    return replace(plan, asked=asked, differences=(*differences, *in_cib, *more))


def decide(was: str, now: str, *more: Difference) -> tuple[Step, ...]:
    return decide_steps(make_plan(read(was), read(now), *more), read(was), read(now), prune=True).steps


def name_steps(steps: tuple[Step, ...]) -> list[str]:
    """Return the steps for the cluster and for its first node: the names of their files, or else their classes."""
    names = []
    for step in (step for step in steps if step.target in {"tuchanka2", NODE}):
        mark, inner = ("all ", step.step) if isinstance(step, WithAllAddresses) else ("", step)
        names += (mark + PurePath(name).name for name in inner.written_paths or [type(inner).__name__])
    return names


def assert_order(steps: tuple[Step, ...], *expected: str) -> None:
    assert [name for name in name_steps(steps) if name in expected] == [*expected], name_steps(steps)


def test_the_new_address_is_accepted_and_served_before_the_old_address_is_drained():
    assert_order(
        decide(TRIO, TRIO.replace(OLD, NEW)),
        *("CertifyAllAddresses", "all helpers.conf", "all pg_hba.conf", "all postgresql.conf", "ServeNewAddresses"),
        *("monitor.json", "DrainOldAddresses", "ChangeSharedConfiguration", "ReleaseOldAddresses"),
        *("pg_hba.conf", "postgresql.conf", "helpers.conf"),
    )


def test_the_proxies_interim_address_is_gone_before_the_cib_has_that_address():
    steps, files = decide(WITH_VIP, WITH_NEW_VIP), ("haproxy.cfg", "pgbouncer.ini", "krogan2.json")
    for file in files:
        assert_order(
            steps,
            *("CertifyAllAddresses", f"all {file}", "ServeNewAddresses", "DrainOldAddresses"),
            *("RemoveInterimAddresses", "ChangeSharedConfiguration", "ReleaseOldAddresses", file),
        )
    outage = predict_outages(make_plan(read(WITH_VIP), read(WITH_NEW_VIP)), steps, read(WITH_NEW_VIP))["tuchanka2"]
    assert all(words in outage for words in (f"clients of {OLD} are cut off", "get 5 s", f"clients of {NEW} wait"))


def test_the_proxies_and_the_lease_have_both_addresses_meanwhile():
    was, now = read(WITH_VIP), read(WITH_NEW_VIP)
    between = with_all_addresses(now, [was])
    files = machine_files(between, NODE)
    having_both = {PurePath(path).name for path, file in files.items() if OLD in file.content and NEW in file.content}
    assert having_both >= {"haproxy.cfg", "pgbouncer.ini", "settings.json", "krogan2.json", "helpers.conf"}
    assert with_all_addresses(was, [was, now]) == between, "a revert passes through the same files"
    assert not narrow_to_stable_part(now, [was]).clusters[0].instances[0].proxy_vip, "a drain would move the VIP"


@pytest.mark.parametrize(
    ("now", "hint"),
    [
        (f"{WITH_NEW_VIP}proxy.pool_size = 5\n", "a separate apply"),
        (f'{WITH_NEW_VIP}primary_vip = "{NEW_READ}"\n', "a separate apply"),
        (f'{WITH_NEW_VIP}standby_vips = ["{OLD}"]\n', "remove the VIP with one"),
    ],
    ids=["setting", "primary VIP", "reused"],
)
def test_the_proxies_vip_changes_alone(now: str, hint: str):
    refused = dict(find_refused_keys(read(WITH_VIP), read(now)))
    assert hint in refused["clusters.tuchanka2.instances.krogan2.proxy.vip"]


def test_vip_manager_changes_between_the_drain_and_the_release():
    steps = decide(PATRONI, PATRONI.replace(OLD, NEW))
    assert_order(
        steps, "all pg_hba.conf", "DrainOldAddresses", "17-krogan2.vip", "ReleaseOldAddresses", "pg_hba.conf"
    )


@pytest.mark.parametrize("text", [PAIR, TRIO, PATRONI, WITH_VIP], ids=["pair", "trio", "patroni", "proxies"])
def test_each_file_gets_its_final_content(text: str):
    now = text.replace(OLD, NEW).replace(OLD_READ, NEW_READ)
    asked = {(name, path) for name, paths in make_plan(read(text), read(now)).asked.items() for path in paths}
    assert {subject for step in decide(text, now) for subject in step.list_subjects()} >= asked


def test_no_standby_follows_a_vip_while_it_has_either_address():
    was, now = read(TRIO), read(TRIO.replace(OLD, NEW))
    between = with_all_addresses(now, [was])
    files, instance = machine_files(between, NODE), now.clusters[0].instances[0]
    assert parse_settings(files, instance)["primary_conninfo"].startswith("host=192.168.89.13,192.168.89.12 ")
    assert {"NO_VIP_krogan2=yes", f"FLOATING_ADDRESSES={OLD},{NEW}"} <= {*files[HELPERS].content.splitlines()}
    assert with_all_addresses(was, [was, now]) == between, "a revert passes through the same files"
    assert not narrow_to_stable_part(now, [was]).clusters[0].instances[0].has_vip


@pytest.mark.parametrize("text", [PAIR, PATRONI], ids=["pacemaker", "patroni"])
def test_the_rules_have_both_addresses_meanwhile(text: str):
    between = with_all_addresses(read(text.replace(OLD, NEW)), [read(text)])
    rules = render_wanted(NODE, between, (), {}).files["/etc/postgresql/17/krogan2/pg_hba.conf"].content
    assert {f"{OLD}/32", f"{NEW}/32"} <= {*rules.split()}


def test_a_revert_releases_the_address_of_the_unfinished_change():
    was, begun = read(TRIO), read(TRIO.replace(OLD, NEW))
    lines = [step.describe(was) for step in decide_steps(make_plan(begun, was), was, was, [begun]).steps]
    assert lines.index(f"tuchanka2: serve {OLD} beside {NEW}") < lines.index(f"tuchanka2: release {NEW}")


@pytest.mark.parametrize("is_reverted", [False, True])
def test_what_a_killed_change_has_left_is_no_manual_change(is_reverted: bool):
    """A power cut may have lost the last lines of the machine's record."""
    was, now = read(TRIO), read(TRIO.replace(OLD, NEW))
    left, written = (
        machine_files(with_all_addresses(now, [was]), NODE),
        ("helpers.conf", "pg_hba.conf", "postgresql.conf"),
    )
    files = {
        path: ObservedFile(path, f"{file.mode:o} {file.owner}:{file.group}", digest(file.content))
        for path, file in left.items()
        if path.endswith(written)
    }
    record = {path: digest(file.content) for path, file in machine_files(was, NODE).items()}
    differences = compare_files(
        render_wanted(NODE, was if is_reverted else now, [was, now], {}), Observed(files, record)
    )
    assert [file.origin for file in differences if file.subject in files] == len(written) * ["topology"]


def test_the_primary_that_the_agent_names_is_no_manual_change():
    told = Line("/run/tuchanka-krogan2.primary.conf", "primary_conninfo", "host=192.168.89.12")
    server = Server(False, 0, {told.name: Setting(told.name, told.value, file=told.file)}, (told,))
    assert [*compare_settings(WantedSettings(NODE, "krogan2", {told.name: f"host={OLD}"}, (), "ours"), server)] == []


def test_servers_that_list_their_addresses_restart_before_the_new_address_is_served():
    was = f'{TRIO}listen_addresses = ["127.0.0.2"]\n'
    now, nodes = was.replace(OLD, NEW), read(was).clusters[0].instances[0].nodes
    listen = [Difference(node, "setting", "listen_addresses", "topology", "restart", (), "krogan2") for node in nodes]
    steps = decide(was, now, *listen)
    assert_order(steps, "all RestartPrimary", "ServeNewAddresses", "ReleaseOldAddresses", "SwitchOver")
    outage = predict_outages(make_plan(read(was), read(now)), steps, read(now))["tuchanka2"]
    assert all(words in outage for words in (f"clients of {OLD}", "the primary restarts", "a switchover"))


def remove_vip(text: str) -> str:
    return "".join(line for line in text.splitlines(keepends=True) if OLD not in line)


def test_a_removed_vip_is_drained_after_the_standbys_have_left_it():
    order = ("postgresql.conf", "DrainOldAddresses", "ChangeSharedConfiguration", "ReleaseOldAddresses")
    assert_order(decide(TRIO, remove_vip(TRIO)), *order)
    assert_order(decide(PATRONI, remove_vip(PATRONI)), "DrainOldAddresses", "17-krogan2.vip", "ReleaseOldAddresses")


@pytest.mark.parametrize(
    ("now", "expected"),
    [
        (PAIR.replace(OLD, NEW), f"clients of {OLD} are cut off until they connect to {NEW} "),
        (PAIR.replace(OLD_READ, NEW_READ), f"clients of {OLD_READ} are cut off until they connect to {NEW_READ} "),
        (remove_vip(PAIR), f"clients of {OLD} are cut off until they use another endpoint "),
    ],
    ids=["primary", "standby", "removed"],
)
def test_the_plan_says_what_the_clients_of_the_old_address_notice(now: str, expected: str):
    plan = make_plan(read(PAIR), read(now))
    assert predict_outages(plan, decide(PAIR, now), read(now))["tuchanka2"].startswith(expected)
    with raises_code(DeploymentError, "needs-prune"):
        decide_steps(plan, read(PAIR), read(now))


@pytest.mark.parametrize(
    ("now", "hint"),
    [
        (PAIR.replace(OLD_READ, "swapped").replace(OLD, OLD_READ).replace("swapped", OLD), "remove the VIP with one"),
        (PAIR.replace('name = "krogan2"', 'name = "shop"'), "remove the VIP with one"),
        (
            PAIR.replace(OLD, NEW).replace("standby_vips", "settings.work_mem = '8MB'\nstandby_vips"),
            "a separate apply",
        ),
    ],
    ids=["swap", "name", "setting"],
)
def test_a_change_that_cannot_serve_both_addresses_is_refused(now: str, hint: str):
    with raises_code(DeploymentError, "key-unchangeable", hint):
        decide(PAIR, now)


def test_an_unfinished_change_of_an_address_is_not_mixed_with_another_change():
    was, begun, now = read(TRIO), read(TRIO.replace(OLD, NEW)), read(f"{TRIO}settings.work_mem = '8MB'\n")
    with raises_code(DeploymentError, "no-safe-order", "resume or revert"):
        decide_steps(make_plan(was, now), was, now, [begun])


def test_pacemaker_may_restart_only_the_vip_that_gets_another_address():
    cluster, keys = read(TRIO).clusters[0], ["resource krogan2-vip parameter ip"]
    actions = [("Restart", "krogan2-vip"), ("Stop", "krogan2-vip"), ("Restart", "krogan2")]
    assert [is_foreseen(*action, cluster, keys) for action in actions] == [True, False, False]


A_KEPT, A_INTERIM, B_KEPT, B_INTERIM = (Placement(node, "eth0", prefix) for node in "ab" for prefix in (24, 32))


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ([A_KEPT], [], A_INTERIM),
        ([B_KEPT], [A_INTERIM], B_INTERIM),
        ([A_KEPT], [B_KEPT], None),
        ([A_INTERIM], [], None),
        ([A_KEPT, B_KEPT], [], None),
    ],
)
def test_an_interim_address_is_only_beside_the_one_old_address(old: list, new: list, expected: Placement | None):
    assert choose_interim_place(old, new) == expected


def show_address(address: str, *prefixes: int) -> str:
    return "".join(f"2: eth0    inet {address}/{prefix} scope global eth0\\\n" for prefix in prefixes)


def test_an_interim_address_expires_and_is_removed_only_when_the_stack_has_the_address():
    shown = ["", show_address(NEW, 32), show_address(NEW, 32, 24)]
    node = RecordingNode({f"show to {OLD}": show_address(OLD, 24), f"show to {NEW}": shown})
    asyncio.run(addresses.serve_interim_address([node], IPv4Address(OLD), IPv4Address(NEW), 60))
    asyncio.run(addresses.end_interim_address([node], IPv4Address(NEW)))
    effects = {"add": f"replace {NEW}/32 dev eth0 valid_lft", "remove": f"del .* {NEW}/32", "look": f"show to {NEW}"}
    assert node.list_effects(effects) == ["look", "add", "look", "look", "look", "remove"]


@pytest.mark.parametrize(("limit_s", "at_once"), [(3600, "False"), (0, "True")])
def test_a_drain_ends_only_the_sessions_that_it_has_found_and_spares_transactions_for_a_time(
    limit_s: int, at_once: str
):
    first, later = f"0 0 {OLD}:5432 10.0.0.1:4001\n", f"0 0 {OLD}:5432 10.0.0.1:4002\n"
    node = RecordingNode({"ss -4Htn": [first, first + later, later]})
    with patch.object(addresses, "DRAIN_S", limit_s):
        asyncio.run(addresses.drain_address(node, read(TRIO).clusters[0].instances[0], IPv4Address(OLD)))
    assert node.find_all(r"in \( E(.*)\)\s+and \((\w+)") == 2 * [("'10.0.0.1:4001'", at_once)]
