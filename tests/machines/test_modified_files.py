"""Debian's search for the files that a server's owner has written or changed, with a package database of its own."""

import hashlib
import shutil
from pathlib import Path

import pytest

from tests.conftest import run
from tuchanka.machines.systems.debian import DEBIAN

STATUS = """\
Package: sample
Status: install ok installed
Architecture: all
Version: 1
Conffiles:
 {folder}/kept.conf {digest}
 {folder}/edited.conf {digest}
"""


@pytest.mark.skipif(not shutil.which("dpkg"), reason="needs dpkg")
def test_only_edited_and_unpackaged_files_are_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    paths = [tmp_path / name for name in ("program", "kept.conf", "edited.conf", "kept", "missing")]
    program, kept, edited, unpackaged, _ = paths
    for path in (program, kept, unpackaged):
        path.touch()
    edited.write_text("edited")
    (tmp_path / "info").mkdir()
    (tmp_path / "info/sample.list").write_text(f"{program}\n{kept}\n{edited}\n")
    digest = hashlib.md5(usedforsecurity=False).hexdigest()
    (tmp_path / "status").write_text(STATUS.format(folder=tmp_path, digest=digest))
    monkeypatch.setenv("DPKG_ADMINDIR", str(tmp_path))
    assert run("sh", "-c", DEBIAN.commands.find_modified, "sh", *paths, cwd=tmp_path) == f"{edited}\n{unpackaged}\n"
