"""What a command has changed is flushed, and a database's files are not."""

import asyncio
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from tuchanka.base.errors import MachineError
from tuchanka.base.files import File
from tuchanka.cluster.flushing import PROGRAM
from tuchanka.machines.providers.machine import Executor, track_machines
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.stacks.pacemaker.operate.reconfigure import FLUSH_CIB

PRINT = r'print readlink("/proc/self/fd/" . fileno $_[0]), "\n"'


class LocalMachine(Executor):
    name = "local"
    is_off = False

    async def command(self, argv: Sequence[str]) -> list[str]:
        return list(argv)

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        if self.is_off:
            raise MachineError("is off")
        done = await ThisMachine(self.name).run(argv, stdin=stdin, check=False)
        return done.status, done.stdout.encode(), done.stderr.encode()


def flush(*places: str, fsync: str = PRINT, later_s: int = 0) -> subprocess.CompletedProcess[str]:
    program = f"use IO::Handle; *IO::Handle::sync = sub {{ {fsync} }}; $^T += {later_s};\n{PROGRAM.decode()}"
    return subprocess.run(["perl", "-", *places], input=program, capture_output=True, text=True, check=False)


def replace_programs(folder: Path, patch: pytest.MonkeyPatch, **scripts: str) -> None:
    for name, script in scripts.items():
        (folder / name).write_text(f"#!/bin/sh\n{script}\n")
        (folder / name).chmod(0o755)
    patch.setenv("PATH", f"{folder}:{os.environ['PATH']}")


def test_only_small_recent_files_and_their_directories_are_flushed(tmp_path: Path) -> None:
    (tmp_path / "data/base").mkdir(parents=True)
    for name in ("data/standby.signal", "data/base/16384", "dump"):
        (tmp_path / name).touch()
    os.truncate(tmp_path / "dump", 1 << 30)
    (tmp_path / "link").symlink_to(tmp_path / "data/base")
    os.mkfifo(tmp_path / "pipe")
    done = flush(f"2:{tmp_path}", f"1:{tmp_path}/missing")
    assert (done.returncode, done.stderr) == (0, "")
    assert done.stdout.split() == [f"{tmp_path}/data/standby.signal", f"{tmp_path}/data", str(tmp_path)]
    assert flush(f"2:{tmp_path}", later_s=3600).stdout == ""


def test_a_failed_fsync_is_reported(tmp_path: Path) -> None:
    done = flush(f"1:{tmp_path}", fsync="$! = 5; return")
    assert (done.returncode, done.stderr) == (1, f"{tmp_path}: Input/output error\n")


def test_put_flushes_its_files_and_their_new_directories(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    replace_programs(tmp_path, monkeypatch, sync=f'printf "%s\\n" "$@" >> {tmp_path}/flushed')
    file = tmp_path / "new" / r"a b\x2d.mount"
    asyncio.run(LocalMachine().put({str(file): File("text")}))
    assert file.read_text() == "text"
    assert {file, file.parent, tmp_path} <= set(map(Path, (tmp_path / "flushed").read_text().splitlines()))


def test_a_machine_that_has_stopped_answering_is_not_flushed() -> None:
    machine = LocalMachine()
    with track_machines() as used:
        asyncio.run(machine.run(["true"]))
        assert used == {"local": machine}
        machine.is_off = True
        assert not asyncio.run(machine.reached("basic.target"))
    assert used == {}


def test_the_flush_waits_until_the_cib_on_disk_is_current(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    cib = tmp_path / "cib.xml"
    cib.write_text('<cib epoch="9" admin_epoch="50">\n')
    live = """echo '<cib epoch="10" admin_epoch="50">'"""
    replace_programs(tmp_path, monkeypatch, cibadmin=live, sleep=f"{live} > {cib}", sync=f"cat {cib}")
    assert 'epoch="10"' in subprocess.check_output(["sh", "-c", FLUSH_CIB, "flush", cib], text=True)
