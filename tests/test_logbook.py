"""The log of a command: its file, what it keeps, and what it leaves out."""

import asyncio
import os
import time
from pathlib import Path

import pytest

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, HostError, InputError
from tuchanka.base.waiting import truth, wait_until
from tuchanka.machines import logbook, programs


def test_a_program_is_logged_with_its_end_and_all_that_it_wrote(tmp_path: Path):
    with logbook.keeping("restore", tmp_path / "state" / "logs"):
        assert logbook.place() is None
        programs.run_now(["sh", "-c", "echo one; echo two >&2; exit 3"], seconds=60, check=False)
        file = logbook.place()
    assert file is not None
    text = file.read_text()
    assert "this host: sh -c 'echo one; echo two >&2; exit 3'\n  status 3, " in text
    assert "\n  | one\n  | two\n" in text
    assert (file.stat().st_mode & 0o777, file.parent.stat().st_mode & 0o777) == (0o600, 0o700)
    assert "-restore." in file.name


def test_a_lab_has_its_own_logs_but_only_where_there_is_a_lab(tmp_path: Path):
    for there in (False, True):
        lab = tmp_path / f"lab-{there}"
        if there:
            lab.mkdir()
        with logbook.keeping("up", tmp_path / "users"):
            logbook.prefer(lab / "logs")
            logbook.log("pg1", ["true"], time.monotonic(), 0)
            assert logbook.place().parent == (lab / "logs" if there else tmp_path / "users")
        assert lab.exists() == there


def test_the_last_twenty_are_kept_and_those_that_are_written(tmp_path: Path):
    old = [f"20200101-0000{number:02}-up.999999999.log" for number in range(30)]
    own = f"20190101-000000-test.{os.getpid()}.log"
    for name in (*old, own, "notes.txt"):
        (tmp_path / name).touch()
    with logbook.keeping("up", tmp_path):
        logbook.log("pg1", ["true"], time.monotonic(), 0)
        new = logbook.place().name
    assert {file.name for file in tmp_path.iterdir()} == {*old[-19:], own, "notes.txt", new}


def test_secrets_are_left_out(tmp_path: Path):
    said = (
        "password='a b' PGPASSWORD=open\nSCRAM-SHA-256$4096:salt$stored:key md5" + "0" * 32 + "\n"
        "-----BEGIN PRIVATE KEY-----\nMIIE\n-----END PRIVATE KEY-----\nsesame, and the rest"
    )
    with logbook.keeping("up", tmp_path):
        logbook.hide(["sesame", ""])
        logbook.log("pg1", ["psql"], time.monotonic(), 0, said.encode())
        text = logbook.place().read_text()
    assert "  | password=* PGPASSWORD=*\n  | * *\n  | *\n  | *, and the rest\n" in text


def test_a_command_does_its_work_without_a_log(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    (tmp_path / "file").touch()
    with logbook.keeping("up", tmp_path / "file" / "logs"):
        for _ in range(2):
            assert programs.run_now(["echo", "done"], seconds=60).stdout == "done\n"
    assert capsys.readouterr().err.count("so there is no log of this command") == 1


def test_debug_shows_it_live(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    with logbook.keeping("up", tmp_path):
        logbook.show()
        programs.run_now(["echo", "done"], seconds=60)
        assert "this host: echo done\n  status 0" in capsys.readouterr().err


@pytest.mark.anyio
async def test_what_fails_says_why_in_the_words_of_the_program():
    with pytest.raises(HostError, match="sh failed: no room; see 'tuchanka doctor'"):
        await programs.run(["sh", "-c", "echo no room >&2; exit 1"], seconds=60)
    with pytest.raises(HostError, match="nothing-of-that-name was not found; see"):
        await programs.run(["nothing-of-that-name"], seconds=60)
    with pytest.raises(DeadlineExceeded, match="sleep did not finish within 0"):
        await programs.run(["sleep", "60"], seconds=0.1)
    assert (await programs.run(["cat"], stdin=b"given", seconds=60)).stdout == "given"


@pytest.mark.anyio
async def test_what_is_killed_leaves_its_last_words_though_a_child_keeps_its_pipes(tmp_path: Path):
    # The child ends when nobody reads it any more. What fills a pipe twice has been read in its first part.
    script = 'echo waits for a lock; seq 40000; (while echo; do sleep 0.1; done) & touch "$0"; wait'
    with logbook.keeping("up", tmp_path):
        work = asyncio.create_task(
            programs.run(["sh", "-c", script, f"{tmp_path}/said"], seconds=600, stdin=b"x" * 999_999)
        )
        await wait_until(truth((tmp_path / "said").exists), deadline_s=300, what="its words")
        work.cancel()
        with pytest.raises(asyncio.CancelledError):
            await work
        assert "  | waits for a lock\n" in logbook.place().read_text()


def test_only_what_succeeded_is_shortened_and_never_within_a_secret(tmp_path: Path):
    said = ("sesame\n" * 9000 + "the cause: http://me:sesa@proxy\n" + "sesame\n" * 9000).encode()
    with logbook.keeping("up", tmp_path):
        logbook.hide(["sesame"])
        for status in (0, 1):
            logbook.log("pg1", ["apt"], time.monotonic(), status, said)
        lines = [line for line in logbook.place().read_text().splitlines() if line.startswith("  | ")]
    gap, cause = (line for line in lines if line != "  | *")
    assert gap.endswith("characters are left out]")
    assert cause == "  | the cause: http://me:*@proxy"


def test_the_log_is_named_for_what_failed_and_not_for_a_refusal(tmp_path: Path):
    with logbook.keeping("restore", tmp_path):
        logbook.log("pg1", ["true"], time.monotonic(), 0)
        assert not logbook.may_explain(DeploymentError("it is in standby"))
        logbook.log_step("streaming", "pg1", time.monotonic(), failed=True)
        assert logbook.may_explain(DeploymentError("it doesn't stream"))
        assert not logbook.may_explain(InputError("no such node"))
        assert "== streaming pg1: failed" in logbook.place().read_text()
