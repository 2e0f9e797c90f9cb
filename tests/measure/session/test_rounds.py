"""What a command broke is taken back, whatever happens."""

import asyncio
import os
import time
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from tests.patience import HANGS_S
from tuchanka.base.waiting import truth, wait_until
from tuchanka.measure.session import rounds
from tuchanka.measure.session.rounds import Rounds
from tuchanka.measure.session.servers import Servers


class Session:
    """What rounds need of a session whose writes are as ``since`` says."""

    def __init__(self, folder: Path, run: str, heal: str, since: float | None = None) -> None:
        self.options = SimpleNamespace(
            command=run, heal=heal, rounds=1, fault="", application=None, stable_s=0.0, effect_s=0.0
        )
        self.said: list[str] = []
        self.screen = SimpleNamespace(say=self.said.append)
        self.stop, self.trials, self.next_trial, self.count = asyncio.Event(), Mock(), Mock(), AsyncMock()
        self.outages, self.failed_at = SimpleNamespace(since=since), -10.0
        self.servers = Servers(by_host=False)
        self.disturbed_at = -10.0
        self.primary, self.problem, self.folder = "pg1", "", folder

    def stale(self) -> list[str]:
        return []


async def until(path: Path) -> None:
    end = time.monotonic() + HANGS_S
    while not path.exists():
        assert time.monotonic() < end
        await asyncio.sleep(0.01)


@pytest.fixture(autouse=True)
def _soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rounds, "SERVICE_S", 0.3)


@pytest.mark.parametrize("times", [1, 2, 3])
def test_who_ends_it_once_or_more_often_has_it_healed(tmp_path: Path, times: int):
    broken, healing, healed = tmp_path / "broken", tmp_path / "healing", tmp_path / "healed"

    async def ended() -> Rounds:
        session = Session(tmp_path, f"touch {broken}; sleep 100", f"touch {healing}; sleep 0.3; touch {healed}")
        work = Rounds(session)  # type: ignore[arg-type]
        running = asyncio.create_task(work.run())
        await until(broken)
        work.enough.set()
        for _ in range(times - 1):
            await until(healing)
            session.stop.set()
        await running
        await work.take_back()
        return work

    work = asyncio.run(ended())
    assert healed.exists()
    assert (work.owed, work.unhealed) == (False, "")


def test_writes_that_stay_away_are_healed(tmp_path: Path):
    async def ended() -> Session:
        session = Session(tmp_path, "true", f"touch {tmp_path}/healed")
        session.trials.hit.side_effect = lambda *_: setattr(session.outages, "since", 1.0)
        await Rounds(session).run()  # type: ignore[arg-type]
        return session

    session = asyncio.run(ended())
    assert (tmp_path / "healed").exists()
    assert "writes fail" in session.problem


@pytest.mark.parametrize("works", [True, False])
def test_what_could_not_be_healed_is_tried_again_and_told(tmp_path: Path, works: bool):
    again = f"rm {tmp_path}/first" if works else "echo no route; false"

    async def ended() -> Rounds:
        (tmp_path / "second").touch()
        session = Session(tmp_path, f"touch {tmp_path}/broken; false", f"mv {tmp_path}/first {tmp_path}/x || exit 7")
        work = Rounds(session)  # type: ignore[arg-type]
        await work.run()
        assert "7" in work.unhealed
        session.options.heal = again
        (tmp_path / "first").touch()
        await work.take_back()
        return work

    work = asyncio.run(ended())
    assert work.unhealed == ("" if works else "echo no: ended with status 1: no route")


def test_a_server_that_the_command_starts_is_not_waited_for(tmp_path: Path):
    end = tmp_path / "end"
    os.mkfifo(end)
    asyncio.run(Rounds(Session(tmp_path, f"cat {end} &", "")).run())  # type: ignore[arg-type]
    end.write_text("the server ends when the measurement has")


def test_a_round_waits_for_a_late_effect(tmp_path: Path):
    async def ended() -> Session:
        session = Session(tmp_path, "true", "")
        session.options.effect_s = HANGS_S
        running = asyncio.create_task(Rounds(session).run())  # type: ignore[arg-type]
        await wait_until(truth(lambda: "nothing happened" in session.problem), deadline_s=HANGS_S, what="the wait")
        session.trials.stable.assert_not_called()
        session.disturbed_at = time.monotonic()
        await running
        return session

    session = asyncio.run(ended())
    assert session.problem == ""
    session.trials.stable.assert_called_once()


def test_a_round_without_an_effect_says_what_it_waits_for_and_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(rounds, "SILENT_S", 0.0)
    session = Session(tmp_path, "true", f"touch {tmp_path}/healed")
    session.options.effect_s = 0.5
    asyncio.run(Rounds(session).run())  # type: ignore[arg-type]
    assert session.problem.startswith("nothing happened within 0.5 s")
    assert any(line.startswith("waiting for the command's effect") for line in session.said)
    assert (tmp_path / "healed").exists()


def test_a_round_ends_when_the_nodes_have_their_earlier_roles(tmp_path: Path):
    session = Session(tmp_path, "true", "true")
    session.servers.roles["b"] = "standby"
    asyncio.run(Rounds(session).run())  # type: ignore[arg-type]
    assert session.problem == ""
