"""A failover after each step of a change of limits, which is then resumed or reverted.

The plan, the steps' order and the repair are the shipped code. The servers and their stacks are stand-ins.
"""

import asyncio
import json
from dataclasses import dataclass, replace
from itertools import cycle, product
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch

import pytest

from tests import fake_machines
from tests.made import MadeLab, make
from tests.refusals import raises_code
from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.runner import Completed
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.cluster.state import Copy, InstanceState
from tuchanka.cluster.state_store.journal import ApplyRun
from tuchanka.manage.apply import apply, changes, transition
from tuchanka.manage.apply.acting import standby_limits
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.compare import WantedSettings, compare_settings
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.server import AT_LEAST, SYSTEM, Line, Server, Setting
from tuchanka.manage.apply.rehearsal import rehearse_work
from tuchanka.manage.apply.steps.base import Step, Work
from tuchanka.manage.apply.steps.servers import ConfigureServer, SwitchOver
from tuchanka.manage.apply.transition import Transition
from tuchanka.topology.load import load

TOPOLOGY = load(None)
LOW, HIGH = 20, 30


@dataclass
class Node:
    """One limit in a server's ``file``, in its postgresql.auto.conf, and in its pg_control."""

    file: int
    running: int
    control: int
    auto: int | None = None
    replayed: int = 0
    is_held: bool = False


class Servers:
    """The copies of one instance. The ``wal`` has only the records that change the limit."""

    def __init__(self, folder: Path, cluster: str, limit: str, value: int, *, is_patroni: bool = False) -> None:
        self.cluster, self.limit, self.is_patroni = TOPOLOGY.cluster(cluster), limit, is_patroni
        self.instance, self.wal, self.restarts = self.cluster.instances[0], list[int](), 0
        self.nodes = {name: Node(value, value, value) for name in self.instance.nodes}
        self.primary, provider = self.instance.nodes[0], fake_machines.FakeProvider(self.answer)
        make(provider, *self.nodes)
        self.lab = MadeLab(StateFolder(folder), replace(TOPOLOGY, clusters=(self.cluster,)), provider)

    def list_paused(self) -> list[str]:
        return [name for name, node in self.nodes.items() if node.replayed < len(self.wal)]

    def replay(self) -> None:
        primary = self.nodes[self.primary]
        if primary.control != primary.running:
            self.wal.append(primary.running)
        for node in (node for node in self.nodes.values() if not node.is_held):
            while node.replayed < len(self.wal):
                node.control = self.wal[node.replayed]
                if node.control > node.running and node is not primary:
                    if not self.is_patroni:
                        break
                    node.running = node.control
                node.replayed += 1

    def start(self, name: str, *, by_agent: bool = False) -> None:
        node = self.nodes[name]
        node.running, node.is_held = node.file if self.is_patroni else node.auto or node.file, False
        if name != self.primary and node.running < node.control:
            assert self.is_patroni or by_agent, f"{name} does not start"
            node.running, node.auto = node.control, node.auto if self.is_patroni else node.control
        self.replay()

    def fail_over(self, to: str, *, is_rewound: bool = False) -> None:
        """A rewind gives the old primary the pg_control of the new primary."""
        if to in self.list_paused():
            self.start(to, by_agent=True)
        old, self.primary = self.primary, to
        self.nodes[old].is_held = not is_rewound
        self.replay()
        self.start(old, by_agent=True)

    def make_plan(self, wanted: int) -> Plan:
        earlier, found = ({self.limit: str(LOW)}, {self.limit: str(HIGH)}), []
        for name, node in self.nodes.items():
            setting = Setting(self.limit, str(node.running), "integer", "", "postmaster", "configuration file", "1")
            files = {"ours": node.file, SYSTEM: node.auto}
            lines = tuple(Line(file, self.limit, str(value)) for file, value in files.items() if value)
            raised = frozenset([self.limit] if node.auto else [])
            settings = WantedSettings(name, self.instance.name, {self.limit: str(wanted)}, earlier, "ours")
            found += compare_settings(settings, Server(name == self.primary, 0, {self.limit: setting}, lines, raised))
            if node.file != wanted:
                found.append(Difference(name, "file", "ours", "topology", "reload", instance=self.instance.name))
        return Plan(differences=tuple(found), primaries={self.instance.name: self.primary})

    def take(self, step: Step, wanted: int) -> None:
        assert self.list_paused() == [], f"{step} waits for a standby that never catches up"
        if isinstance(step, ConfigureServer):
            for name in self.nodes if self.is_patroni else [step.target]:  # the DCS has one value for all
                self.nodes[name].file = wanted
            self.nodes[step.target].auto = None if step.resets else self.nodes[step.target].auto
        elif isinstance(step, SwitchOver):
            self.fail_over(next(name for name in self.nodes if name != self.primary))
        else:
            self.start(step.target)

    def answer(self, step: fake_machines.Step) -> Completed:
        node, others = self.nodes[step.machine], dict.fromkeys(AT_LEAST, 5)
        if SYSTEM in step.what:
            name, _, value = step.stdin.partition(" = ")
            assert (name, step.user) == (self.limit, "postgres")
            node.auto = int(value)
            return Completed(0, "", "")
        if "pg_file_settings" in step.stdin:
            return Completed(0, json.dumps({self.limit: str(node.auto or node.file)}), "")
        if "pg_controldata" in step.what:
            lines = [f"{name} setting:  {value}" for name, value in (others | {self.limit: node.control}).items()]
            return Completed(0, "\n".join(lines).replace("transaction", "xact"), "")
        return Completed(
            0, json.dumps({"limits": others | {self.limit: node.running}, "replayed": node.replayed}), ""
        )

    async def restart_in_place(self, *arguments: object) -> None:
        assert arguments[-1] != self.primary
        self.restarts += 1
        self.start(str(arguments[-1]))

    def settle(self, outcome: str = "failed: no route to host", *, only_wait: bool = False) -> bool:
        """Run what ``apply`` does before its plan, and say whether it has waited for a healthy cluster."""
        roles = {name: "primary" if name == self.primary else "standby" for name in self.nodes}
        copies = tuple(Copy(name, role, role == "standby", 1, None, None, None, 0) for name, role in roles.items())
        state = SimpleNamespace(nodes=(), instance=lambda name: InstanceState(name, copies))
        unfinished = [ApplyRun(1, "", "", [], "", outcome)] if outcome != changes.DONE else []
        with (
            patch.object(changes, "read_unfinished_changes", return_value=unfinished),
            patch.object(changes, "read_unfinished_texts", return_value={}),
            patch.object(transition, "with_topology", Lab.at),
            patch.object(apply.renewal, "catch_up"),
            patch.object(apply, "stack_of", return_value=Mock(observe=AsyncMock(return_value=state))),
            patch.object(apply, "wait_healthy") as wait_healthy,
            patch.object(configuration_of(self.cluster), "restart_in_place", self.restart_in_place),
        ):
            asyncio.run(apply.settle_earlier_change(self.lab, Silent(), only_wait=only_wait))
        return bool(wait_healthy.called)

    def run_apply(self, wanted: int, steps: int | None = None) -> None:
        self.settle()
        for step in decide_steps(self.make_plan(wanted), TOPOLOGY, TOPOLOGY).steps[:steps]:
            self.take(step, wanted)

    def assert_ended(self, wanted: int) -> None:
        assert {(node.running, node.file, node.auto) for node in self.nodes.values()} == {(wanted, wanted, None)}
        assert self.list_paused() == []


@pytest.mark.parametrize("is_patroni", [False, True], ids=["pacemaker", "patroni"])
@pytest.mark.parametrize(("old", "new"), [(LOW, HIGH), (HIGH, LOW)])
@pytest.mark.parametrize("cluster", ["tuchanka2", "tuchanka4"])
def test_a_change_ends_either_way_after_a_failover_at_any_step(
    tmp_path: Path, cluster: str, old: int, new: int, *, is_patroni: bool
):
    nodes, limits, restarts = TOPOLOGY.cluster(cluster).instances[0].nodes, cycle(sorted(AT_LEAST)), 0
    for steps, is_rewound, wanted in product(range(2 * len(nodes) + 1), (False, True), (old, new)):
        servers = Servers(tmp_path, cluster, next(limits), old, is_patroni=is_patroni)
        servers.run_apply(new, steps)
        servers.fail_over(nodes[1] if servers.primary == nodes[0] else nodes[0], is_rewound=is_rewound)
        servers.run_apply(wanted)
        servers.assert_ended(wanted)
        restarts += servers.restarts
    assert bool(restarts) != is_patroni, "Patroni itself restarts a standby that pauses"


@pytest.mark.parametrize(("old", "new"), [(LOW, HIGH), (HIGH, LOW)])
def test_the_command_that_ends_a_change_may_meet_a_failover_too(tmp_path: Path, old: int, new: int):
    for first, second, wanted in product((1, 2, 3), (0, 1, 2, 3), (old, new)):
        servers = Servers(tmp_path, "tuchanka2", "max_connections", old)
        for value, steps in (new, first), (wanted, second):
            servers.run_apply(value, steps)
            servers.fail_over(*servers.nodes.keys() - {servers.primary})
        servers.run_apply(wanted)
        servers.assert_ended(wanted)


def pause_standby(folder: Path, *, is_held: bool = False) -> Servers:
    """Lose the primary after its restart with a lower limit; the replay of that node may be held by hand."""
    servers = Servers(folder, "tuchanka2", "max_wal_senders", HIGH)
    servers.run_apply(LOW, 2)
    old, servers.primary = servers.nodes
    servers.nodes[old].is_held = is_held
    servers.replay()
    assert servers.list_paused() == [old]
    return servers


def test_a_standby_needs_the_limit_of_the_wal_although_its_primary_has_restarted_with_less(tmp_path: Path):
    servers = pause_standby(tmp_path)
    servers.nodes[servers.primary].file = LOW
    servers.start(servers.primary)
    assert {node.running for node in servers.nodes.values()} == {LOW}
    servers.run_apply(LOW)
    servers.assert_ended(LOW)


def test_a_standby_that_has_not_come_to_the_record_gets_the_limit_at_once(tmp_path: Path):
    servers = pause_standby(tmp_path, is_held=True)
    assert servers.settle()
    assert (servers.restarts, servers.list_paused()) == (1, [])


def test_the_wait_for_a_restart_without_effect_ends(tmp_path: Path):
    servers = pause_standby(tmp_path)
    with (
        patch.object(servers, "start"),
        patch.object(standby_limits, "READY_S", 0),
        pytest.raises(DeadlineExceeded, match="tuchanka2a with a higher max_wal_senders"),
    ):
        servers.settle()


@pytest.mark.parametrize(("outcome", "only_wait"), [(changes.UNFINISHED, True), (changes.DONE, False)])
def test_nothing_is_restarted_in_a_dry_run_or_without_an_unfinished_change(
    tmp_path: Path, outcome: str, *, only_wait: bool
):
    servers = pause_standby(tmp_path)
    assert (servers.settle(outcome, only_wait=only_wait), servers.restarts) == (False, 0)


@pytest.mark.parametrize("answer", [MachineError("no route to host"), Completed(0, "", "")])
def test_a_server_without_an_answer_is_not_restarted(tmp_path: Path, answer: fake_machines.Answer):
    servers = pause_standby(tmp_path)
    servers.lab.provider.script = [("", answer)]
    assert (servers.settle(), servers.restarts) == (False, 0)


@pytest.mark.parametrize("stack", ["pacemaker", "patroni"])
def test_a_standby_that_replays_is_restarted_once_ahead_of_its_primary(tmp_path: Path, stack: str):
    servers = Servers(tmp_path, "tuchanka2", "max_wal_senders", LOW, is_patroni=stack == "patroni")
    standby, configuration = servers.nodes["tuchanka2b"], configuration_of(replace(servers.cluster, stack=stack))
    standby.file = HIGH if servers.is_patroni else LOW
    with (
        patch.object(standby_limits, "configuration_of", return_value=configuration),
        patch.object(configuration, "restart_in_place", servers.restart_in_place),
    ):
        limits = {servers.limit: HIGH}
        asyncio.run(standby_limits.restart_with_limits(servers.lab, servers.instance, "tuchanka2b", limits))
    assert (standby.running, servers.restarts) == (HIGH, 1)


def test_a_rehearsal_refuses_the_standby_that_a_dry_run_has_left_paused(tmp_path: Path):
    servers = pause_standby(tmp_path)
    lab, work = servers.lab, Work((), (), (), (), ("tuchanka2",))
    with patch.object(Transition, "find_problems", return_value=()), raises_code(DeploymentError, "unhealthy"):
        asyncio.run(rehearse_work(Transition(lab, {"": lab}), servers.make_plan(LOW), work, Silent()))
