"""How a command starts, follows and stops a unit of long work, and how work_unit.sh answers it."""

import asyncio
import fcntl
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests import clock
from tests.postgres.shell import run_script
from tests.refusals import raises_code
from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Completed
from tuchanka.node.postgres.supervisor import Job
from tuchanka.node.postgres.work_state import WorkState, thin_out
from tuchanka.node.postgres.work_unit import (
    CLIENT,
    MAX_RATE,
    Command,
    Work,
    find_work,
    limit_rate,
    run_work,
    wait_for_work,
)

PATHS = InstancePaths(17, "shop")
WORK = Work("copy", PATHS, [Command(["first"]), Command(["second"])])
RUNS = {"id": "1", "key": WORK.key, "kind": "copy", "instance": "shop", "running": "1", "done": "1024"}
ENDED = RUNS | {"running": "0", "status": "0", "stdout": "copied", "stderr": ""}
LOST = MachineError("is unreachable")


class Unit:
    """A node whose unit is in these states, one after another; the last state stays."""

    name = "a"

    def __init__(self, *states: dict[str, str] | BaseException) -> None:
        self.states, self.verbs, self.programs = [*states], list[str](), list[str]()

    async def run(self, argv: Sequence[str], *, stdin: bytes) -> Completed:
        self.verbs.append(argv[4])
        self.programs.append(stdin.decode())
        assert len(self.verbs) < 99, "the node is asked without a pause"
        state = self.states.pop(0) if len(self.states) > 1 else self.states[0]
        if isinstance(state, BaseException):
            raise state
        return Completed(0, "".join(f"{key}={value}\n" for key, value in state.items()), "")


def make_unit(*states: dict[str, str] | BaseException) -> Any:
    return Unit(*states)


@pytest.mark.parametrize("states", [[ENDED], [RUNS, LOST, RUNS, ENDED]])
def test_work_is_followed_to_its_end_across_a_lost_connection(states: list[Any]):
    notes: list[str] = []
    assert clock.run(run_work(make_unit(*states), WORK, notes.append)).stdout == "copied"
    assert notes == ["1.0 KiB"] * (len(states) - 1)


@pytest.mark.parametrize(
    ("states", "kind", "code", "facts"),
    [
        ([ENDED | {"key": "other"}], DeploymentError, "work-running", "copy of shop"),
        ([ENDED | {"failure": "stalled"}], DeadlineExceeded, "no-progress", "600 s"),
        ([ENDED | {"failure": "stopped"}], DeploymentError, "work-cancelled", "copy of shop"),
        ([ENDED | {"status": "7", "step": "2"}], CommandFailed, CommandFailed.code, "second"),
        ([RUNS, LOST], MachineError, "connection-lost", "is unreachable"),
        ([RUNS, RUNS | {"running": "0"}], MachineError, MachineError.code, "without a result"),
        ([RUNS, ENDED | {"id": "2"}], MachineError, MachineError.code, "without a result"),
    ],
)
def test_only_the_result_of_the_same_work_is_a_success(states: list[Any], kind: Any, code: str, facts: str):
    with raises_code(kind, code, facts):
        clock.run(run_work(make_unit(*states), WORK))


def test_a_cancelled_command_says_that_its_work_continues():
    notes: list[str] = []
    with pytest.raises(asyncio.CancelledError):
        clock.run(run_work(make_unit(RUNS, asyncio.CancelledError()), WORK, notes.append))
    assert notes[-1].startswith("the copy continues on a")


@pytest.mark.parametrize(
    ("state", "key", "verbs"),
    [(ENDED, "other", ["follow"]), (RUNS, WORK.key, ["follow", "follow"]), (RUNS, "other", ["follow", "stop"])],
)
def test_the_same_work_is_awaited_and_other_work_is_stopped(state: dict[str, str], key: str, verbs: list[str]):
    unit = make_unit(state, ENDED)
    clock.run(wait_for_work(unit, PATHS, key=key))
    assert unit.verbs == verbs
    assert (clock.run(find_work(make_unit(state), PATHS)) is None) == (state is ENDED)


def test_awaited_work_that_is_cancelled_on_the_node_ends_the_command():
    with raises_code(DeploymentError, "work-cancelled"):
        clock.run(wait_for_work(make_unit(RUNS, ENDED | {"failure": "stopped"}), PATHS))


@pytest.mark.parametrize(
    ("changes", "shown", "pauses_at"), [({}, "0", 0), ({"limited": True}, "99", 0), ({"throttled": True}, "99", 99)]
)
def test_a_rate_limit_holds_inside_its_block_for_work_that_has_one(changes: Any, shown: str, pauses_at: int):
    unit = make_unit(ENDED)
    with limit_rate(99):
        clock.run(run_work(unit, replace(WORK, **changes)))
    job = eval(unit.programs[0].splitlines()[-2].partition("=")[2], {"Job": Job})[1]  # noqa: S307
    assert (job.labels["limit"], job.throttle_rate, MAX_RATE.get()) == (shown, pauses_at, None)


KILLS = "kill() { echo killed $1; rm work/running; }"


@pytest.mark.parametrize(
    ("verb", "is_running", "functions", "status", "lines"),
    [
        ("follow", None, "", 0, ["running=0"]),
        ("follow", True, KILLS, 0, ["running=1", "pid=none"]),
        ("follow", True, "flock() { return 66; }", 1, []),
        ("start", False, "", 0, ["launched", "running=0"]),
        ("start", True, "", 0, ["running=1", "pid=none"]),
        ("stop", False, KILLS, 0, ["running=0", "pid=none"]),
        ("stop", True, KILLS, 0, ["killed none", "running=0", "pid=none"]),
        ("stop", True, "kill() { :; }", 1, ["error: the work in work does not stop"]),
    ],
)
def test_a_supervisor_runs_while_it_holds_its_lock(
    tmp_path: Path, verb: str, is_running: bool | None, functions: str, status: int, lines: list[str]
):
    work = tmp_path / ("other" if is_running is None else "work")
    work.mkdir()
    (work / "state").write_text("pid=none\n")
    with (work / "running").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX if is_running else fcntl.LOCK_UN)
        answer = run_script(tmp_path, f"set -e; {functions}", CLIENT, verb, "work", 0, "echo", "launched")
    assert answer == (status, lines)


@pytest.mark.parametrize(
    ("state", "text"),
    [
        (WorkState("copy", "shop", 1024, 1024, rate=5), "1.0 KiB of 1.0 KiB, finishing"),
        (WorkState("copy", "shop", 1024, left_s=40, max_rate=2048), "1.0 KiB, 40 s left (limit 2.0 KiB/s)"),
    ],
)
def test_a_state_names_only_what_is_known_and_a_plain_note_is_always_shown(state: WorkState, text: str):
    shown: list[str] = []
    thin_out(shown.append)(str(state))
    assert shown == [f"copy of shop: {text}"]
