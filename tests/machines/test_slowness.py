"""A command waits for a slow node under both stacks, and not for a lost node. The tests own the clock."""

import asyncio
import json
import math
import re
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from types import SimpleNamespace
from typing import Any

import pytest

from tests import clock
from tests.stacks.pacemaker import test_observe, views
from tests.stacks.patroni import test_reports
from tuchanka.api.call import Call
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.runner import Completed
from tuchanka.base.sections import TIMED_OUT, limited
from tuchanka.base.waiting import AT_MOST, excuse_delay, wait_until
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.hold import GuardedServer
from tuchanka.cluster.replicas.keepers import find_silence
from tuchanka.machines.base import Liveness
from tuchanka.machines.providers.guest import GuestMachine
from tuchanka.machines.providers.nspawn.machine import NspawnMachine
from tuchanka.machines.servers import Server
from tuchanka.machines.slowness import GIVEN_UP_S, STRETCHES, sum_timeouts, wait_for_slow_machines
from tuchanka.manage.apply.planning.observe import _read_machine
from tuchanka.stacks.pacemaker.observe import reports as pacemaker
from tuchanka.stacks.pacemaker.observe.readiness import Inspected
from tuchanka.stacks.patroni import reports as patroni

A, B = views.A, views.B


@dataclass
class Machine:
    """Each command needs ``start_s`` to begin, and a query needs ``query_s``."""

    name: str
    report: str = ""
    start_s: float = 0
    query_s: float = 0
    is_frozen: bool = False

    async def is_alive(self) -> bool:
        return not self.is_frozen

    async def run(self, _: Sequence[str], *, timeout: float, stdin: bytes = b"", **__: Any) -> Completed:
        probe = re.search(r'@@sql krogan2"; timeout (\d+)', stdin.decode())
        limit_s, report, query_s = int(probe[1]) if probe else 0, self.report, self.query_s
        needed_s = math.inf if self.is_frozen else self.start_s + min(query_s, limit_s)
        await asyncio.sleep(min(needed_s, timeout))
        if needed_s > timeout:
            raise DeadlineExceeded("had not ended")
        return Completed(0, report + f"\n@@sql krogan2\n{TIMED_OUT}" * (query_s > limit_s), "")


class Pair:
    def __init__(self, stack: str) -> None:
        self.topology, report = test_observe.TOPOLOGY, test_observe.shown(json.dumps(views.primary()))
        if stack == "patroni":
            self.topology, report = test_reports.TOPOLOGY, (test_reports.SEEN / "report.txt").read_text()
        self.a, self.b = Machine(A, report), Machine(B, report)

    async def observe(self) -> tuple[set[str], int]:
        """Return the nodes whose server has answered, and how many seconds that took."""
        lab: Any = SimpleNamespace(topology=self.topology, nodes=lambda _: [self.a, self.b])
        began, cluster = time.monotonic(), self.topology.cluster_of(A)
        (instance,) = (await stack_of(cluster).observe(lab, cluster)).instances
        return {copy.node for copy in instance.copies if copy.lsn}, round(time.monotonic() - began)


@pytest.fixture(params=["pacemaker", "patroni"])
def pair(request: pytest.FixtureRequest) -> Pair:
    return Pair(request.param)


@pytest.fixture
def told() -> Iterator[list[str]]:
    lines: list[str] = []
    with wait_for_slow_machines(STRETCHES, lines.append):
        yield lines


@pytest.mark.parametrize(("start_s", "query_s"), [(0, 5), (0, 20), (12, 0), (40, 20)])
def test_a_slow_node_is_waited_for(pair: Pair, told: list[str], start_s: float, query_s: float) -> None:
    pair.b.start_s, pair.b.query_s = start_s, query_s
    assert clock.run(pair.observe())[0] == {A, B}
    assert told[0] == f"{B} is alive but slow: waiting up to 96 s more for its state"


def test_a_frozen_node_is_not_waited_for(pair: Pair, told: list[str]) -> None:
    pair.b.is_frozen = True
    assert (clock.run(pair.observe()), told) == (({A}, 3), [])


def test_a_booting_node_that_answers_at_once_is_not_slow(pair: Pair, told: list[str]) -> None:
    pair.b.report = ""
    assert (clock.run(pair.observe()), told) == (({A}, 0), [])


def test_a_live_view_waits_for_no_node(pair: Pair) -> None:
    pair.b.start_s = 5
    assert clock.run(pair.observe()) == ({A}, 3)


@pytest.mark.usefixtures("told")
def test_a_hung_server_is_waited_for_once_until_it_answers_or_time_passes(pair: Pair) -> None:
    async def observe_in_turn() -> list[int]:
        seconds = []
        for query_s, pause_s in ((math.inf, 0), (math.inf, GIVEN_UP_S), (math.inf, 0), (0, 0), (5, 0)):
            pair.b.query_s = query_s
            seconds.append((await pair.observe())[1])
            await asyncio.sleep(pause_s)
        return seconds

    assert clock.run(observe_in_turn()) == [42, 3, 42, 0, 8]


@pytest.mark.usefixtures("told")
@pytest.mark.parametrize("change", [{"report": ""}, {"is_frozen": True}])
def test_a_node_that_is_lost_during_a_long_wait_is_not_reported_as_running(
    pair: Pair, change: dict[str, Any]
) -> None:
    async def lose_node() -> set[str]:
        pair.b.query_s = 20
        observation = asyncio.create_task(pair.observe())
        await asyncio.sleep(25)
        vars(pair.a).update(change)
        return (await observation)[0]

    assert A not in clock.run(lose_node())


def test_a_check_gets_more_time_up_to_a_limit(told: list[str]) -> None:
    machine: Any = Machine(A, "shown", start_s=100)
    assert clock.run(ask(machine, "show", timeout=10)).stdout == "shown"
    assert len(told) == 2
    assert clock.run(find_silence(machine)) == ""
    machine.start_s = 1000
    with pytest.raises(DeadlineExceeded, match="within 130 s"):
        clock.run(ask(machine, "show", timeout=10))


@pytest.mark.usefixtures("told")
@pytest.mark.parametrize(("start_s", "query_s", "shown"), [(0, 10, "settings"), (100, 0, "settings"), (0, 100, "")])
def test_a_plan_waits_for_the_settings(start_s: float, query_s: float, shown: str) -> None:
    machine: Any = Machine(A, "@@sql krogan2\nsettings", start_s, query_s)
    assert clock.run(_read_machine(machine, lambda: {"sql krogan2": limited(6, "psql")})) == {"sql krogan2": shown}


def test_waiting_for_a_slow_node_uses_no_deadline_up_to_a_limit() -> None:
    calls = []

    async def look_slowly() -> bool:
        calls.append(time.monotonic())
        excuse_delay()
        await asyncio.sleep(20)
        return False

    with pytest.raises(DeadlineExceeded):
        clock.run(wait_until(look_slowly, deadline_s=20, what="the end"))
    assert len(calls) == AT_MOST


@pytest.mark.parametrize(("command", "total_s"), [("metrics", 1), ("status", 4), ("switchover", 13)])
def test_the_command_decides_how_long_to_wait(command: str, total_s: int) -> None:
    call = Call(command=command)
    with call.resources:
        call.allow_slow_machines()
        assert sum_timeouts(1) == total_s
    assert sum_timeouts(1) == 1


@pytest.mark.parametrize("kind", [NspawnMachine, GuestMachine, Server, GuardedServer])
def test_every_machine_tells_whether_it_is_alive(kind: type) -> None:
    assert issubclass(kind, Liveness)


def test_pacemaker_waits_for_its_own_answer_and_for_logins_at_a_living_peer() -> None:
    def find(first: pacemaker.NodeReport, second: pacemaker.NodeReport) -> set[str]:
        return set(pacemaker.find_incomplete(views.CLUSTER, {A: first, B: second}))

    primary, standby = views.healthy().values()
    assert find(primary, standby) == set()
    assert find(primary, replace(standby, crm=None)) == {B}
    assert find(primary, replace(standby, inspected={"krogan2": Inspected(timed_out=True)})) == {B}
    knocking = replace(primary, inspected={"krogan2": Inspected(logins={B: "timeout expired"})})
    assert find(knocking, standby) == {A}
    assert find(knocking, pacemaker.NodeReport("off", "absent")) == set()
    view = views.view()
    fencing = replace(view, nodes={**view.nodes, B: replace(view.nodes[B], unclean=True)})
    assert find(replace(knocking, crm=fencing), replace(standby, crm=None)) == set()


def test_patroni_waits_for_etcd_only_where_it_can_answer() -> None:
    primary, standby = test_reports.PRIMARY, test_reports.STANDBY
    (address,) = standby.addresses

    def find(first: patroni.NodeReport, second: patroni.NodeReport) -> set[str]:
        return set(patroni.find_incomplete(test_reports.TOPOLOGY, test_reports.CLUSTER, {A: first, B: second}))

    off, cut_off = (
        patroni.NodeReport("off"),
        replace(standby, keys=None, etcds={address: patroni.EtcdStatus(leads=False)}),
    )
    rest = replace(primary, etcds={member: leads for member, leads in primary.etcds.items() if member != address})
    assert find(primary, standby) == find(rest, off) == find(rest, cut_off) == find(off, cut_off) == set()
    assert find(rest, replace(cut_off, etcds={}, addresses=())) == set()
    assert find(rest, replace(standby, etcds=rest.etcds)) == {B}
    assert find(replace(rest, keys=None), off) == {A}
