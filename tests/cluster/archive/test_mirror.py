"""An archive's directory is copied by the real scripts, between two directories of this machine."""

import asyncio
import os
import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.refusals import raises_code
from tuchanka.base.errors import CommandFailed, DeploymentError
from tuchanka.cluster.archive import mirror
from tuchanka.machines.providers.machine import Executor
from tuchanka.node.archive.paths import MARKER
from tuchanka.node.postgres.work_state import ignore_note

FILES = {"a/backup.info": b"info", "a/F/backup.manifest": b"names", "a/F/big file": bytes(range(256)) * 2, "z": b""}


class LocalMachine(Executor):
    name = "here"

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        assert user is None
        done = await asyncio.to_thread(subprocess.run, argv, input=stdin, capture_output=True, timeout=timeout)
        return done.returncode, done.stdout, done.stderr

    async def command(self, argv: Sequence[str]) -> list[str]:
        return [*argv]


def fill(path: Path, files: dict[str, bytes]) -> mirror.Folder:
    for name, content in {MARKER: b"", **files}.items():
        (path / name).parent.mkdir(parents=True, exist_ok=True)
        (path / name).write_bytes(content)
        os.utime(path / name, (1000, 1000))
    return mirror.Folder(LocalMachine(), str(path), None)


def read(path: Path) -> dict[str, bytes]:
    files = (file for file in path.rglob("*") if file.is_file() and file.name != MARKER)
    return {str(file.relative_to(path)): file.read_bytes() for file in files}


def copy(source: mirror.Folder, target: mirror.Folder) -> int:
    return asyncio.run(mirror.copy_changes(source, target, ignore_note, batch_bytes=100))


def test_a_second_pass_copies_only_changes_and_follows_an_expiry(tmp_path: Path):
    source, target = fill(tmp_path / "old", FILES), fill(tmp_path / "new", {".incoming": b"of a killed copy"})
    copy(source, target)
    assert read(tmp_path / "new") == FILES
    fill(tmp_path / "old", {"a/backup.info": b"INFO"})
    assert copy(source, target) == len(b"INFO")
    shutil.rmtree(tmp_path / "old/a/F")
    with raises_code(DeploymentError, "obstacle", "a/F/"):
        asyncio.run(mirror.verify_copy(source, target))
    copy(source, target)
    asyncio.run(mirror.verify_copy(source, target))
    assert read(tmp_path / "new") == {"a/backup.info": b"INFO", "z": b""}
    assert not (tmp_path / "new/a/F").exists()


def test_a_file_that_changes_during_its_copy_does_not_arrive(tmp_path: Path):
    source, target = fill(tmp_path / "old", {"big": bytes(500), "gone": b"x"}), fill(tmp_path / "new", {})

    def change(_: str) -> None:
        if (tmp_path / "new/.incoming").exists():
            (tmp_path / "old/big").write_bytes(b"1" * 500)
            (tmp_path / "old/gone").unlink(missing_ok=True)

    asyncio.run(mirror.copy_changes(source, target, change, batch_bytes=100))
    assert read(tmp_path / "new") == {}


def test_another_archive_in_the_new_place_is_kept_whole(tmp_path: Path):
    other = {"a/backup.info": b"with another key", "a/E/data": b"old", "z": b""}
    source, target = fill(tmp_path / "old", FILES), fill(tmp_path / "new", other)
    asyncio.run(mirror.keep_other_files(target, asyncio.run(source.list_files())))
    copy(source, target)
    (kept,) = (tmp_path / "new" / mirror.KEPT).iterdir()
    assert read(kept) == other
    asyncio.run(mirror.set_aside(target))
    assert {path.name for path in (tmp_path / "new").iterdir()} == {mirror.KEPT, MARKER}


def test_an_unmounted_source_does_not_empty_the_copy(tmp_path: Path):
    source, target = fill(tmp_path / "old", {}), fill(tmp_path / "new", FILES)
    (tmp_path / "old" / MARKER).unlink()
    with pytest.raises(CommandFailed, match=MARKER):
        copy(source, target)
    assert read(tmp_path / "new") == FILES


def test_an_archive_that_does_not_fit_is_refused(tmp_path: Path):
    source, target = fill(tmp_path / "old", {"sparse": b""}), fill(tmp_path / "new", {})
    os.truncate(tmp_path / "old/sparse", shutil.disk_usage(tmp_path).total)
    with raises_code(DeploymentError, "obstacle", "are free"):
        asyncio.run(mirror.copy_changes(source, target, ignore_note))


def test_files_come_after_those_that_they_name():
    order = [*mirror.select_files(dict.fromkeys(FILES, (1, 1)), {})]
    assert order == ["a/F/big file", "z", "a/F/backup.manifest", "a/backup.info"]
