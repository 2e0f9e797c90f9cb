"""Long work as a unit, with real processes: it outlives its caller, is attached to, reports, and keeps a limit."""

import ast
import asyncio
import os
import signal
import subprocess
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.patience import HANGS_S, until
from tests.refusals import raises_code
from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, InputError, MachineError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.node.postgres import long_work, work_state
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.work_state import Measurement, WorkState, read_running, thin_out
from tuchanka.node.postgres.work_unit import (
    Command,
    Work,
    find_work,
    limit_rate,
    parse_rate,
    run_work,
    stop_work,
    wait_for_work,
)

HERE = ThisMachine("here")
PATHS = InstancePaths(17, "shop")
slow = pytest.mark.slow


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.setattr("tuchanka.node.postgres.work_unit.DIRECTORY", str(tmp_path / "work"))
    monkeypatch.setattr("tuchanka.node.postgres.work_unit.REPORT_EVERY_S", 0.05)
    yield tmp_path
    asyncio.run(stop_work(HERE, PATHS))


def shell(script: str, *, stdin: str = "", cleanup: bool = False) -> Command:
    return Command(["sh", "-c", script, "step"], stdin=stdin, user=None, cleanup=cleanup)


def gated(directory: Path) -> Work:
    """Work that notes each start, reports a quarter as done, and ends when the file ``go`` appears."""
    script = f"cd {directory}; echo $$ >> starts; echo '1024/4096 kB (25%)' >&2; until [ -e go ]; do sleep 0.02; done"
    return Work("copy", PATHS, [shell(script), shell(f"touch {directory}/whole")])


def interrupt(call: Callable[[Callable[[str], None]], Awaitable[object]]) -> list[str]:
    """Cancel the call once it has reported progress; return its notes."""
    notes: list[str] = []

    async def run() -> None:
        task = asyncio.ensure_future(call(notes.append))
        while not any(" of " in note for note in notes):  # noqa: ASYNC110 - notes have no event
            await asyncio.sleep(0.01)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)

    asyncio.run(asyncio.wait_for(run(), HANGS_S))
    return notes


def show(directory: Path) -> tuple[WorkState, ...]:
    script = work_state.SHOW.replace(work_state.DIRECTORY, str(directory / "work"))
    return read_running(subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False).stdout)


@slow
def test_work_outlives_its_caller_and_the_same_call_attaches(directory: Path):
    work = gated(directory)
    notes = interrupt(lambda note: run_work(HERE, work, note))
    assert "1.0 MiB of 4.0 MiB" in notes
    assert notes[-1].startswith("the copy continues on here: run the command again to attach")
    (state,) = show(directory)
    assert (state.kind, state.instance, state.done_bytes, state.total_bytes) == ("copy", "shop", 1 << 20, 4 << 20)
    with pytest.raises(DeploymentError, match=r"other work is running: copy of shop: 1\.0 MiB of 4\.0 MiB"):
        asyncio.run(run_work(HERE, replace(work, kind="rewind")))
    asyncio.run(run_work(HERE, work, lambda _: (directory / "go").touch()))
    assert len((directory / "starts").read_text().split()) == 1
    assert (directory / "whole").exists()
    assert show(directory) == ()


@slow
def test_unattended_work_comes_to_its_end_and_its_result_is_never_taken_for_a_later_one(directory: Path):
    work = gated(directory)
    interrupt(lambda note: run_work(HERE, work, note))
    (directory / "go").touch()
    until(lambda: asyncio.run(find_work(HERE, PATHS)) is None, "the end of the work")
    assert (directory / "whole").exists()
    asyncio.run(run_work(HERE, work))
    assert len((directory / "starts").read_text().split()) == 2


@slow
def test_a_failure_ends_the_work_in_its_own_words_and_the_cleanup_runs(directory: Path):
    commands = [shell("cat", stdin="100 % é\n"), shell("echo 'error: no room' >&2; exit 7"), shell("echo never")]
    work = Work("copy", PATHS, [*commands, shell("echo cleaned", cleanup=True)])
    done = asyncio.run(run_work(HERE, work, check=False))
    assert (done.status, done.stdout) == (7, "100 % é\ncleaned\n")
    with pytest.raises(CommandFailed, match="'sh step' ended with status 7: error: no room"):
        asyncio.run(run_work(HERE, work))
    assert all(path.stat().st_mode & 0o077 == 0 for path in (directory / "work").rglob("*"))


@slow
def test_the_node_itself_ends_work_without_progress_with_all_its_processes(directory: Path):
    work = Work("copy", PATHS, [shell(f"setsid sleep 1000 & echo $! > {directory}/pid; wait")], still_s=0.5)
    with pytest.raises(DeadlineExceeded, match=r"the copy of shop made no progress for 0\.5 s"):
        asyncio.run(run_work(HERE, work))
    assert not Path(f"/proc/{(directory / 'pid').read_text().strip()}/cwd").exists()


@slow
@pytest.mark.parametrize(("number", "error"), [(signal.SIGTERM, DeploymentError), (signal.SIGKILL, MachineError)])
def test_work_that_is_ended_on_the_node_is_no_success(directory: Path, number: int, error: type[Exception]):
    interrupt(lambda note: run_work(HERE, gated(directory), note))
    pids = [int(work_state.read_fields((directory / "work/17-shop/state").read_text())["pid"])]
    try:
        with pytest.raises(error, match=r"cancelled on the node|without a result"):
            asyncio.run(wait_for_work(HERE, PATHS, lambda _: os.kill(pids.pop(), number) if pids else None))
    finally:
        (directory / "go").touch()
    assert show(directory) == ()
    assert not (directory / "whole").exists()


@slow
def test_a_program_without_a_limit_of_its_own_is_paused(directory: Path):
    """A slower machine only takes longer, so the lower bound holds on any."""
    writes = "for (1 .. 300) { syswrite STDOUT, 'x' x 20000; select undef, undef, undef, 0.001 }"
    command = shell(f'cut -d " " -f 1 /proc/uptime; perl -e "{writes}" > /dev/null; cut -d " " -f 1 /proc/uptime')
    work = Work("restore", PATHS, [command], program="perl", total_bytes=6_000_000, throttled=True)
    notes: list[str] = []
    with limit_rate(2_000_000):
        began, ended = map(float, asyncio.run(run_work(HERE, work, notes.append)).stdout.split())
    assert ended - began > 1.5
    assert any(isinstance(note, Measurement) and note.state.done_bytes and note.state.max_rate for note in notes)


def test_the_supervisor_has_the_syntax_of_python_3_6():
    ast.parse(long_work.SUPERVISOR, feature_version=(3, 6))


def test_figures_have_bytes_total_rate_and_time_left():
    fields = {"kind": "copy", "instance": "shop", "done": str(3 << 30), "total": str(1 << 40), "rate": str(50 << 20)}
    assert str(work_state.make_state(fields)) == "copy of shop: 3.0 GiB of 1.0 TiB, 50.0 MiB/s, 5 h 48 min left"
    assert work_state.make_state({**fields, "idle": "240"}).figures == "3.0 GiB of 1.0 TiB, no progress for 4 min"
    assert work_state.make_state({"phase": "Linking user relation files"}).figures == "Linking user relation files"


def test_a_pipe_gets_a_line_soon_and_then_every_minute(monkeypatch: pytest.MonkeyPatch):
    now, printed = 0, list[int]()
    monkeypatch.setattr("tuchanka.node.postgres.work_state.time.monotonic", lambda: now)
    note = thin_out(lambda _: printed.append(now))
    for now in range(300):
        note(Measurement(WorkState("copy", "shop", elapsed_s=now)))
    assert printed == [3, 6, 12, 24, 48, 96, 156, 216, 276]


@pytest.mark.parametrize(("text", "rate"), [("32k", 32 << 10), ("50MB", 50 << 20), ("1.5 MiB/s", 3 << 19)])
def test_a_rate_is_read(text: str, rate: int):
    assert parse_rate(text) == rate


@pytest.mark.parametrize("text", ["", "50", "0M", "-1M", "1k", "2G", "100mbit", "9" * 400 + "M"])
def test_a_wrong_rate_is_refused(text: str):
    with raises_code(InputError, "invalid-rate", "between 32kB and 1GB"):
        parse_rate(text)
