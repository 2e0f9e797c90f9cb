"""What SSH runs on a machine, run here: the shell of the machine is as good as this one's."""

import os
import signal
import subprocess
from collections.abc import Iterator

import pytest

from tests.patience import HANGS_S, until
from tests.real.leftovers import pids, read
from tuchanka.machines import ssh

MARK = f"test.{os.getpid()}.0"


def run(line: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["sh", "-c", line], capture_output=True, text=True, timeout=HANGS_S, check=False)


def marked(mark: str) -> set[str]:
    """The names of the processes that have the mark."""
    variable = f"{ssh.MARK}={mark}"
    return {read(pid / "comm").strip() for pid in pids() if variable in read(pid / "environ").split("\0")}


def wait_for_marked(mark: str, names: set[str]) -> None:
    until(lambda: marked(mark) == names, f"{names} with the mark")


@pytest.fixture
def keeper() -> Iterator[subprocess.Popen[str]]:
    pipe = subprocess.PIPE
    with subprocess.Popen(["sh", "-c", ssh.KEEPER, "keeper", MARK], stdin=pipe, stdout=pipe, text=True) as started:
        yield started


def start(number: int, script: str) -> subprocess.Popen[bytes]:
    line = ssh.marked_line(["sh", "-c", script], (), f"{MARK}.{number}")
    return subprocess.Popen(["sh", "-c", line], stdin=subprocess.DEVNULL)


def test_words_arrive_as_they_are_with_nothing_else_in_the_environment() -> None:
    words = ["a b", "'", '"$HOME"', "*", "", "\\", "line\nbreak"]
    line = ssh.marked_line(["printf", "%s|", *words], ("env", "A=b"), MARK, seconds=HANGS_S)
    assert run(line).stdout == "".join(f"{word}|" for word in words)
    seen = run(ssh.marked_line(["env"], (), MARK, terminal="vt100")).stdout.splitlines()
    assert {one.partition("=")[0] for one in seen} == {"PATH", "LANG", "PWD", "TERM", ssh.MARK}


def test_the_status_is_a_shells_whatever_ended_the_command() -> None:
    assert run(ssh.marked_line(["sh", "-c", "exit 7"], (), MARK)).returncode == 7
    assert run(ssh.marked_line(["sh", "-c", "kill -KILL $$"], (), MARK)).returncode == 128 + signal.SIGKILL
    assert run(ssh.marked_line(["sleep", "1000"], (), MARK, seconds=0.1)).returncode == 128 + signal.SIGKILL


def test_the_keeper_kills_what_has_the_mark_and_says_so(keeper: subprocess.Popen[str]) -> None:
    assert keeper.stdin is not None
    assert keeper.stdout is not None
    with start(1, "setsid sleep 1000 & sleep 1000; :") as one, start(12, "sleep 1000; :") as other:
        for number in (1, 12):
            wait_for_marked(f"{MARK}.{number}", {"sh", "timeout", "sleep"})
        keeper.stdin.write(f"{MARK}.1\n")
        keeper.stdin.flush()
        assert keeper.stdout.readline() == f"{MARK}.1\n"
        assert one.wait(timeout=HANGS_S) == -signal.SIGKILL
        wait_for_marked(f"{MARK}.1", set())
        assert other.poll() is None
        keeper.stdin.close()
        assert other.wait(timeout=HANGS_S) == -signal.SIGKILL


def test_the_keeper_ends_what_still_runs_with_the_connection_and_spares_what_was_left(
    keeper: subprocess.Popen[str],
) -> None:
    assert keeper.stdin is not None
    with start(1, "sleep 1000 &") as ended:
        assert ended.wait(timeout=HANGS_S) == 0
    with start(2, "sleep 1000; :") as running:
        wait_for_marked(f"{MARK}.2", {"sh", "timeout", "sleep"})
        keeper.stdin.close()
        assert running.wait(timeout=HANGS_S) == -signal.SIGKILL
    assert keeper.wait(timeout=HANGS_S) == 0
    assert marked(f"{MARK}.1") == {"sleep"}
    for pid in pids():
        if f"{ssh.MARK}={MARK}.1" in read(pid / "environ").split("\0"):
            os.kill(int(pid.name), signal.SIGKILL)


def test_a_keeper_that_hears_nothing_ends_with_what_still_runs() -> None:
    with start(3, "sleep 1000; :") as command:
        wait_for_marked(f"{MARK}.3", {"sh", "timeout", "sleep"})
        with subprocess.Popen(["bash", "-c", ssh.KEEPER, "keeper", MARK, "1"], stdin=subprocess.PIPE) as silent:
            assert silent.wait(timeout=HANGS_S) == 0
        assert command.wait(timeout=HANGS_S) == -signal.SIGKILL
