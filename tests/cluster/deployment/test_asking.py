"""A machine that says nothing at all isn't waited for as long as one that is busy."""

import asyncio
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from tests.patience import HANGS_S
from tests.stacks.patroni.clusters import example
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.runner import Completed
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment import asking
from tuchanka.cluster.state import ClusterState
from tuchanka.topology.load import load
from tuchanka.topology.types import Topology


class Machine:
    """Its scripts end when it is told to; ``silent``: never, and it does nothing else either."""

    def __init__(self, name: str, *, silent: bool, busy: bool = False) -> None:
        self.name, self.silent = name, silent
        self.ended = asyncio.Event()
        if not busy and not silent:
            self.ended.set()

    async def run(self, argv: Sequence[str], *, timeout: float, **_: Any) -> Completed:
        if argv == ["true"]:
            if self.silent:
                raise DeadlineExceeded(f"'true' had not ended after {timeout:g} s")
            self.ended.set()
        else:
            await self.ended.wait()
        return Completed(0, "shown", "")


@pytest.fixture(autouse=True)
def _at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(asking, "BUSY_S", 0.01)


def ask(machine: Any) -> str:
    return asyncio.run(asking.ask(machine, "show", timeout=HANGS_S)).stdout


def test_who_is_busy_has_its_time():
    assert ask(Machine("a", silent=False, busy=True)) == "shown"


def test_who_is_silent_has_not():
    with pytest.raises(DeadlineExceeded, match="a: says nothing"):
        ask(Machine("a", silent=True))


@pytest.mark.parametrize("topology", [load(None), example()], ids=["pacemaker", "patroni"])
def test_a_look_at_a_cluster_names_who_is_silent_and_does_not_wait_for_it(topology: Topology):
    cluster = next(one for one in topology.clusters if len(one.nodes) == 2)
    silent = cluster.nodes[-1].name
    machines = [Machine(one.name, silent=one.name == silent) for one in cluster.nodes]
    lab: Any = SimpleNamespace(topology=topology, nodes=lambda _: machines)

    async def look() -> ClusterState:
        async with asyncio.timeout(HANGS_S):
            return await stack_of(cluster).observe(lab, cluster)

    state = asyncio.run(look())
    assert state.node(silent).silent
