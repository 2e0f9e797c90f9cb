"""A dry run of ``restore`` tries a lost server once; a real restore waits for a server that boots."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock, MagicMock

import pytest

from tests import clock
from tests.stacks.pacemaker.views import CLUSTER, A, B
from tuchanka.api import operating
from tuchanka.base.errors import MachineError
from tuchanka.cluster.deployment.power import switch_on
from tuchanka.machines.base import make_ready
from tuchanka.machines.servers import LOGIN_S, Server, without_login_retries
from tuchanka.machines.slowness import wait_for_slow_machines
from tuchanka.machines.ssh import Destination, SshNode
from tuchanka.manage.operations import restore


class FakeServer(Server):
    """A server without SSH, which ignores so many connection attempts before it answers."""

    def __init__(self, name: str, ignored: int) -> None:
        super().__init__(Destination(name, Path("unused"), Path("unused")), LOGIN_S)
        self.ignored, self.attempts = ignored, 0
        self._connection = MagicMock(master=self._connect)

    def _connect(self) -> Any:
        async def answer(_marks: object, *, seconds: float) -> bool:
            self.attempts += 1
            if self.attempts <= self.ignored:
                await asyncio.sleep(seconds)
            return self.attempts > self.ignored

        return MagicMock(end=answer, began=time.monotonic(), failure="no answer within 7 s", ran_nothing=False)


@pytest.fixture(autouse=True)
def booted(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.setattr(SshNode, "execute", AsyncMock(return_value=(0, b"active\n", b"")))
    with wait_for_slow_machines(()):  # an earlier test's call may still be open
        yield


def test_a_lost_server_is_unreachable_after_one_attempt() -> None:
    lost = FakeServer(B, ignored=1000)
    deployment: Any = SimpleNamespace(machines_of=lambda _: (FakeServer(A, ignored=0), lost))

    async def plan() -> float:
        began = time.monotonic()
        assert await switch_on(deployment, CLUSTER) == (B,)
        for use in (make_ready(lost), lost.run(["true"])):
            with pytest.raises(MachineError, match="can't be reached by SSH"):
                await use
        return time.monotonic() - began

    with without_login_retries():
        assert clock.run(plan()) == pytest.approx(LOGIN_S, abs=0.1)
    assert lost.attempts == 1


def test_a_server_that_was_given_up_is_awaited_by_the_next_command() -> None:
    booting = FakeServer(B, ignored=5)
    with without_login_retries(), pytest.raises(MachineError):
        clock.run(make_ready(booting))
    clock.run(make_ready(booting))


@pytest.mark.parametrize("dry_run", [True, False])
def test_only_a_dry_run_gives_up_a_server_that_missed_the_lock(
    monkeypatch: pytest.MonkeyPatch, *, dry_run: bool
) -> None:
    booting = FakeServer(B, ignored=1)

    @contextmanager
    def lock_deployment(_call: object) -> Iterator[MagicMock]:
        with pytest.raises(MachineError):
            clock.run(booting.log_in())
        yield MagicMock(topology=MagicMock(is_replica=lambda _: False))

    async def plan(*_: object) -> None:
        await make_ready(booting)
        raise MachineError("has booted")

    monkeypatch.setattr(operating, "lock_deployment", lock_deployment)
    monkeypatch.setattr(operating, "run", clock.run)
    monkeypatch.setattr(restore, "preview_restore" if dry_run else "plan_restore", plan)
    with pytest.raises(MachineError, match="can't be reached by SSH" if dry_run else "has booted"):
        operating.restore_target(MagicMock(), B, dry_run=dry_run)
