"""A directory that vanishes between its listing and its visit ends no walk."""

import asyncio
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from tuchanka.base.files import find_paths
from tuchanka.cluster.archive.placement import ROOM
from tuchanka.machines.providers import cgroups
from tuchanka.postgres.page_cache import find_relation_files


@pytest.fixture
def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Give a tree with ``base/stays``, and with ``base/goes``, which is removed just before it is read."""
    for name in ("stays", "goes"):
        (tmp_path / "base" / name).mkdir(parents=True)
    (tmp_path / "cgroup.controllers").touch()
    goes, scandir = tmp_path / "base/goes", os.scandir

    def remove_and_scan(path: Any) -> Any:
        if str(path).rstrip("/") == str(goes) and goes.exists():
            goes.rmdir()
        return scandir(path)

    monkeypatch.setattr(os, "scandir", remove_and_scan)
    return tmp_path


def test_the_processes_of_the_other_control_groups_are_found(root: Path) -> None:
    (root / "base/stays/cgroup.procs").write_text("99999999\n")
    assert cgroups.processes("base", root) == {99999999}


def test_the_other_control_groups_are_removed(root: Path) -> None:
    asyncio.run(cgroups.remove("base", root))
    assert not (root / "base").exists()


def test_the_other_matches_are_found(root: Path) -> None:
    (root / "base/stays/1").touch()
    assert find_paths(root, "*/*/*") == [root / "base/stays/1"]


def test_the_relations_of_the_other_databases_are_found(root: Path) -> None:
    (root / "base/stays/1").touch()
    assert list(find_relation_files(root)) == [root / "base/stays/1"]


@pytest.mark.parametrize("name", ["", "missing"])
def test_the_size_of_data_is_one_line_although_du_misses_a_file(tmp_path: Path, name: str) -> None:
    script = f'du() {{ command du "$@" {tmp_path}/vanished; }}\n{ROOM}'
    shown = subprocess.run(["sh", "-c", script, "room", tmp_path / name], capture_output=True, check=False).stdout
    assert [word.isdigit() for word in shown.split()] == [True, True]
