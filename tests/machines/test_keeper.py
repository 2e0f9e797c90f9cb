"""What SSH runs on a machine, run here: the shell of the machine is as good as this one's."""

import os
import random
import signal
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.patience import HANGS_S, until
from tests.real.leftovers import pids, read
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.machines import keeper

MARK = f"test.{os.getpid()}.0"


def run(line: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(["sh", "-c", line], capture_output=True, text=True, timeout=HANGS_S, check=False)


def marked(mark: str) -> set[str]:
    """The names of the processes that have the mark."""
    variable = f"{keeper.MARK}={mark}"
    return {read(pid / "comm").strip() for pid in pids() if variable in read(pid / "environ").split("\0")}


def wait_for_marked(mark: str, names: set[str]) -> None:
    until(lambda: marked(mark) == names, f"{names} with the mark")


class Kept:
    """A running keeper."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdin
        assert process.stdout
        self.process, self.requests, self.lines = process, process.stdin, process.stdout
        self.answers = defaultdict(lambda: defaultdict(list))

    def start(self, number: int, *argv: str, stdin: bytes = b"") -> None:
        mark = f"{MARK}.{number}"
        self.requests.write(keeper.encode_request("run", mark, keeper.marked_line(argv, (), mark), stdin))

    def await_answer(self, number: int) -> keeper.Answer:
        while "done" not in self.answers[f"{MARK}.{number}"]:
            line = self.lines.readline()
            assert line
            mark, field, value = keeper.split_line(line)
            self.answers[mark][field].append(value)
        return self.answers[f"{MARK}.{number}"]

    def finish(self, number: int) -> tuple[int, bytes, bytes] | None:
        return keeper.decode_result(self.await_answer(number))


@contextmanager
def run_keeper(*patience: str, path: str = ENVIRONMENT["PATH"]) -> Iterator[Kept]:
    argv, pipe = ["bash", "-c", keeper.KEEPER, "keeper", MARK, *patience], subprocess.PIPE
    with subprocess.Popen(argv, stdin=pipe, stdout=pipe, bufsize=0, env={**ENVIRONMENT, "PATH": path}) as started:
        yield Kept(started)


def list_keepers() -> list[Path]:
    """The processes that a lock would take for its holder."""
    return [pid for pid in pids() if MARK in read(pid / "cmdline").split("\0")]


def start(number: int, script: str) -> subprocess.Popen[bytes]:
    line = keeper.marked_line(["sh", "-c", script], (), f"{MARK}.{number}")
    return subprocess.Popen(["sh", "-c", line], stdin=subprocess.DEVNULL)


def test_words_arrive_as_they_are_with_nothing_else_in_the_environment() -> None:
    words = ["a b", "'", '"$HOME"', "*", "", "\\", "line\nbreak"]
    line = keeper.marked_line(["printf", "%s|", *words], ("env", "A=b"), MARK, seconds=HANGS_S)
    assert run(line).stdout == "".join(f"{word}|" for word in words)
    seen = run(keeper.marked_line(["env"], (), MARK, terminal="vt100")).stdout.splitlines()
    assert {one.partition("=")[0] for one in seen} == {"PATH", "LANG", "PWD", "TERM", keeper.MARK}


def test_the_status_is_a_shells_whatever_ended_the_command() -> None:
    assert run(keeper.marked_line(["sh", "-c", "exit 7"], (), MARK)).returncode == 7
    assert run(keeper.marked_line(["sh", "-c", "kill -KILL $$"], (), MARK)).returncode == 128 + signal.SIGKILL
    assert run(keeper.marked_line(["sleep", "1000"], (), MARK, seconds=0.1)).returncode == 128 + signal.SIGKILL


@pytest.mark.parametrize("seed", range(3))
def test_concurrent_commands_get_their_own_bytes(seed: int) -> None:
    draw = random.Random(seed)
    sizes = (0, 1, 2250, 5000, keeper.MOST_INPUT_BYTES)
    given = [(draw.randbytes(draw.choice(sizes)), draw.randbytes(300).replace(b"\0", b"")) for _ in range(20)]

    def start_all() -> None:
        for number, (stdin, word) in enumerate(given):
            script = f'cat; printf %s "$0" >&2; exit {number}'
            kept.start(number, "sh", "-c", script, os.fsdecode(word), stdin=stdin)

    with run_keeper() as kept, ThreadPoolExecutor() as pool:
        starting = pool.submit(start_all)
        assert [*map(kept.finish, range(20))] == [(number, *streams) for number, streams in enumerate(given)]
        starting.result()


def test_a_command_has_only_its_three_streams_and_ignores_no_interrupt() -> None:
    with run_keeper() as kept:
        kept.start(1, "sh", "-c", "ls /proc/$$/fd; kill -INT $$", stdin=bytes(keeper.MOST_INPUT_BYTES))
        assert kept.finish(1) == (128 + signal.SIGINT, b"0\n1\n2\n", b"")


@pytest.mark.parametrize("arguments", ["-d", "-w*"], ids=["input", "output"])
@pytest.mark.parametrize("status", [1, 137])
def test_a_stream_that_the_keeper_cannot_pass_on_is_no_success(tmp_path: Path, arguments: str, status: int) -> None:
    stand_in = f'#!/bin/sh\ncase "$*" in {arguments}) exit {status};; esac\n/bin/base64 "$@"\n'
    (tmp_path / "base64").write_text(stand_in)
    (tmp_path / "base64").chmod(0o755)
    with run_keeper(path=f"{tmp_path}:{ENVIRONMENT['PATH']}") as kept:
        kept.start(1, "sh", stdin=b"true")
        assert kept.finish(1) is None


def test_half_a_request_runs_nothing(tmp_path: Path) -> None:
    with run_keeper() as kept:
        kept.requests.write(keeper.encode_request("run", f"{MARK}.1", f"touch {tmp_path}/whole")[:-2])
    assert not [*tmp_path.iterdir()]


def test_the_keeper_kills_what_has_the_mark_and_says_so() -> None:
    with run_keeper() as kept, start(12, "sleep 1000; :") as session:
        kept.start(1, "sh", "-c", "setsid sleep 1000 & sleep 1000; :")
        for number in (1, 12):
            wait_for_marked(f"{MARK}.{number}", {"sh", "timeout", "sleep"})
        kept.requests.write(keeper.encode_request("end", f"{MARK}.2", f"{MARK}.1"))
        kept.await_answer(2)
        wait_for_marked(f"{MARK}.1", set())
        assert session.poll() is None
        kept.requests.close()
        assert session.wait(timeout=HANGS_S) == -signal.SIGKILL


@pytest.mark.parametrize("ending", [None, signal.SIGTERM, signal.SIGPIPE])
def test_the_keeper_ends_what_still_runs_with_the_connection_and_spares_what_was_left(ending: int | None) -> None:
    with run_keeper() as kept:
        kept.start(1, "sh", "-c", "sleep 1000 &")  # it keeps the output open
        kept.start(2, "sh", "-c", "sleep 1000; :")
        wait_for_marked(f"{MARK}.1", {"sleep"})
        wait_for_marked(f"{MARK}.2", {"sh", "timeout", "sleep"})
        if ending:
            kept.process.send_signal(ending)
        else:
            kept.requests.close()
        assert kept.process.wait(timeout=HANGS_S) == (-ending if ending else 0)
    wait_for_marked(f"{MARK}.2", set())
    until(lambda: not list_keepers(), "the end of the keeper's jobs")
    assert marked(f"{MARK}.1") == {"sleep"}
    for pid in pids():
        if f"{keeper.MARK}={MARK}.1" in read(pid / "environ").split("\0"):
            os.kill(int(pid.name), signal.SIGKILL)


@pytest.mark.parametrize("last_words", [b"", b"run mark 100 0\ncut off", b"run mark 99999 0\ncut off"])
def test_a_keeper_that_hears_nothing_ends_with_what_still_runs(last_words: bytes) -> None:
    with start(3, "sleep 1000; :") as command:
        wait_for_marked(f"{MARK}.3", {"sh", "timeout", "sleep"})
        with run_keeper("1") as kept:
            kept.requests.write(last_words)
            assert kept.process.wait(timeout=HANGS_S) == 0
        assert command.wait(timeout=HANGS_S) == -signal.SIGKILL
