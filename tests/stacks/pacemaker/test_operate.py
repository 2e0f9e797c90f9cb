"""Stopping nodes that don't let themselves be stopped as asked, and starting without those that don't come up."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from tests.fake_machines import FakeProvider, Step
from tests.stacks.pacemaker.views import CLUSTER
from tuchanka.base.errors import CommandFailed, MachineError
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment.power import switch_on
from tuchanka.stacks.pacemaker.operate.control import stop_node

REFUSED = CommandFailed("tuchanka2a", "systemctl stop pacemaker", 1, "Connection reset by peer")


def stop(state: str) -> FakeProvider:
    provider = FakeProvider([("stop pacemaker", REFUSED), ("is-active", Completed(3, f"{state}\n", ""))])
    node = provider.machine("tuchanka2a")
    node.on = True
    asyncio.run(stop_node(CLUSTER, node))
    return provider


def test_a_node_that_its_watchdog_reset_meanwhile_is_stopped():
    asked = stop("inactive").commands("tuchanka2a")
    assert "systemctl stop corosync" in asked


@pytest.mark.parametrize("state", ["active", "failed", "deactivating"])
def test_what_still_runs_or_failed_is_not_stopped(state: str):
    with pytest.raises(CommandFailed):
        stop(state)


def switched_on(*broken: str) -> tuple[str, ...]:
    """Switch the cluster's machines on, some of which don't boot."""

    def boot(step: Step) -> None:
        if step.machine in broken:
            raise MachineError("does not boot", where=step.machine)

    provider = FakeProvider(before=boot)
    machines = tuple(map(provider.machine, ("witness", "tuchanka2a", "tuchanka2b")))
    lab: Any = SimpleNamespace(machines_of=lambda _: machines)
    return asyncio.run(switch_on(lab, CLUSTER))


def test_a_node_that_does_not_come_up_is_named_and_the_others_are_on():
    assert switched_on() == ()
    assert switched_on("tuchanka2b") == ("tuchanka2b",)


@pytest.mark.parametrize("broken", [("witness",), ("tuchanka2a", "tuchanka2b")])
def test_without_the_witness_or_any_node_nothing_can_be_started(broken: tuple[str, ...]):
    with pytest.raises(MachineError, match="does not boot"):
        switched_on(*broken)
