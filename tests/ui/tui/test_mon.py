"""The live view: keys and looks go in, a screen comes out; what is looked at is handed in."""

import asyncio
import os
import pty
import re
import sys
import termios
from collections.abc import Callable
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from rich.console import Console

from tests.cluster.test_changes import HEALTHY, LOST
from tests.patience import HANGS_S
from tests.stacks.pacemaker.views import CLUSTER
from tuchanka.base.errors import MachineError
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.changes import Change
from tuchanka.cluster.deployment.service_health import MachineHealth
from tuchanka.cluster.health import list_findings
from tuchanka.cluster.state import ClusterState
from tuchanka.node.events.log import NodeEvent
from tuchanka.ui.cli.mon import drive
from tuchanka.ui.tui import mon as mon_module
from tuchanka.ui.tui.mon import HANG_UP, ChangeWatch, Look, Mon, Seen, key_names, keys_pressed

DEPOT = MachineHealth("depot", "dc3", "192.168.89.250", ("store",), "on", ())


def seen(state: ClusterState, *services: MachineHealth) -> Seen:
    """One look, as the command takes it."""
    findings = list_findings(state, CLUSTER)
    reasons = [finding.text for finding in findings]
    return Seen([state], {state.name: reasons}, services, findings={state.name: findings})


def after_another(*states: ClusterState | Exception) -> Look:
    """Look at each in turn, then at the last again and again."""
    left = list(states)

    async def look() -> tuple[Seen, list[Change]]:
        state = left.pop(0) if len(left) > 1 else left[0]
        if isinstance(state, Exception):
            raise state
        return seen(state), []

    return look


def screen(mon: Mon, *, width: int = 120, height: int = 40) -> list[str]:
    console = Console(width=width, height=height)
    with console.capture() as captured:
        console.print(mon.draw(console), end="")
    return [line.rstrip() for line in captured.get().splitlines()]


def mon_after(*states: ClusterState) -> Mon:
    mon = Mon(["tuchanka2"])
    for look, state in enumerate(states):
        mon.show(seen(state), [Change("tuchanka2", f"{look}.{line}", "bad") for line in range(5 * look)], "12:00:00")
    return mon


def changes(mon: Mon, **size: int) -> list[str]:
    lines = screen(mon, **size)
    (rule,) = (number for number, line in enumerate(lines) if line.startswith("clusters"))
    return [line for line in lines[rule + 1 : -1] if line]


def test_it_shows_the_state():
    mon = mon_after(HEALTHY, LOST)
    text = "\n".join(screen(mon))
    for word in ("not healthy", "tuchanka2a is off", "tuchanka2b", "krogan2s1", "3 of 3 votes", "armed", "timeline"):
        assert word in text


@pytest.mark.parametrize("is_adopted", [False, True])
def test_a_look_has_the_events_and_what_no_node_records(is_adopted: bool, monkeypatch: pytest.MonkeyPatch):
    fenced = NodeEvent(1, "tuchanka2b", "fenced", "tuchanka2a", "", "it is fenced")
    feed = SimpleNamespace(read_new=AsyncMock(side_effect=[[], [fenced], []]))
    monkeypatch.setattr(mon_module, "EventFeed", lambda *_: feed)
    deployment = SimpleNamespace(topology=SimpleNamespace(adopted=is_adopted))
    looks = AsyncMock(side_effect=map(seen, (HEALTHY, LOST, LOST)))
    watch = ChangeWatch(SimpleNamespace(deployment=deployment, chosen=[CLUSTER], look=looks))
    first, second, third = ([change.text for change in asyncio.run(watch.look())[1]] for _ in range(3))
    assert (first, second[0], "tuchanka2a is off" in second, third) == ([], "on tuchanka2b: it is fenced", True, [])
    assert ("the primary of krogan2: tuchanka2a → tuchanka2b" in second) == is_adopted


def test_machines_for_services_have_rows():
    mon = Mon(["tuchanka2"])
    mon.show(seen(HEALTHY, DEPOT), [], "12:00:00")
    assert re.search(r"depot +dc3 +192\.168\.89\.250 +store +on +ok", "\n".join(screen(mon, height=60)))


def test_it_says_that_it_is_looking_until_the_first_look():
    assert "tuchanka2: looking" in "\n".join(screen(Mon(["tuchanka2"])))
    mon = mon_after(HEALTHY)
    assert changes(mon) == []
    assert "tuchanka2: healthy" in "\n".join(screen(mon))


@pytest.mark.parametrize("size", [(120, 40), (40, 12), (200, 5), (50, 2), (20, 100)])
def test_it_fills_the_screen_and_no_more(size: tuple[int, int]):
    width, height = size
    mon = mon_after(HEALTHY, LOST)
    for key in ("", "e", "page down", "tab", "up", "e"):
        mon.press(key)
        lines = screen(mon, width=width, height=height)
        assert len(lines) == height
        assert max(map(len, lines)) <= width


def test_keys_scroll_the_one_part_or_the_other():
    mon = mon_after(HEALTHY, LOST, HEALTHY)
    size = {"width": 120, "height": 18}
    top = screen(mon, **size)[1]
    mon.press("down")
    assert screen(mon, **size)[1] != top
    mon.press("up")
    mon.press("up")
    assert screen(mon, **size)[1] == top
    newest = changes(mon, **size)[-1]
    mon.press("tab")
    mon.press("home")
    first = changes(mon, **size)
    assert newest not in first
    # What is read stays where it is when more comes, until the end is asked for.
    mon.show(seen(LOST), [Change("tuchanka2", "worse", "bad")], "12:00:01")
    assert changes(mon, **size) == first
    mon.press("end")
    assert changes(mon, **size)[-1].startswith("12:00:01")
    mon.show(seen(HEALTHY), [Change("tuchanka2", "better", "good")], "12:00:02")
    assert changes(mon, **size)[-1].startswith("12:00:02")


async def until(holds: Callable[[], bool], what: str) -> None:
    async def now() -> bool:
        return holds()

    await wait_until(now, deadline_s=HANGS_S, interval_s=0.01, what=what)


@pytest.mark.anyio
async def test_a_pause_stops_looking_and_q_ends():
    looks = 0

    async def look() -> tuple[Seen, list[Change]]:
        nonlocal looks
        looks += 1
        return seen(HEALTHY), []

    mon = Mon(["tuchanka2"])
    keys: asyncio.Queue[str] = asyncio.Queue()
    running = asyncio.create_task(drive(mon, look, keys, lambda _: None, interval_s=0.01))
    await until(lambda: looks >= 3, "three looks")
    keys.put_nowait("space")
    await until(lambda: mon.paused, "the pause")
    before = looks
    await asyncio.sleep(0.1)
    assert looks <= before + 1
    assert "paused" in screen(mon)[0]
    keys.put_nowait("space")
    await until(lambda: looks >= before + 3, "more looks")
    keys.put_nowait("q")
    await running


@pytest.mark.anyio
async def test_an_error_ends_it():
    look = after_another(HEALTHY, MachineError("is gone", where="tuchanka2a"))
    with pytest.raises(MachineError, match="tuchanka2a: is gone"):
        await drive(Mon(["tuchanka2"]), look, asyncio.Queue(), lambda _: None, interval_s=0.01)


def test_what_terminals_send():
    assert key_names(b"q \t\x1b[A\x1bOB\x1b[5~\x1b[6~\x1b[H\x1b[4~") == [
        *("q", "space", "tab", "up", "down", "page up", "page down", "home", "end")
    ]
    assert key_names(b"\x1b[1;5C\x1b[15~\x00\xc3\xa4\x1b") == []


@pytest.mark.anyio
async def test_keys_are_read_as_they_are_pressed_and_the_terminal_is_as_before(monkeypatch: pytest.MonkeyPatch):
    ours, theirs = pty.openpty()
    with open(theirs, "rb", buffering=0) as terminal:  # noqa: PTH123 - a descriptor
        monkeypatch.setattr(sys, "stdin", terminal)
        before = termios.tcgetattr(theirs)
        found: list[str] = []
        with keys_pressed(found.append):
            os.write(ours, b"e\x1b[B")
            await until(lambda: found == ["e", "down"], "two keys")
        assert termios.tcgetattr(theirs) == before
        with keys_pressed(found.append):
            os.close(ours)
            await until(lambda: found[-1] == HANG_UP, "the end of the terminal")


@pytest.fixture
def anyio_backend() -> str:
    return "asyncio"
