"""Finding PostgreSQL's programs, and removing what an earlier pair has left."""

import fcntl
import os
from pathlib import Path

import pytest

from tuchanka.base.errors import HostError, InputError
from tuchanka.trials.pair import programs, workspace


def install(directory: Path, names: tuple[str, ...] = programs.NEEDED) -> Path:
    directory.mkdir(parents=True)
    for name in names:
        (directory / name).touch(0o755)
    return directory


@pytest.fixture(autouse=True)
def _empty_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    monkeypatch.delenv(programs.VARIABLE, raising=False)
    monkeypatch.setattr(programs, "PLACES", ("lib64/postgresql*/bin",))


def test_the_newest_complete_installation_is_chosen_unless_path_has_one(tmp_path: Path):
    for version in ("9.6", "@17", "15"):
        install(Path(f"lib64/postgresql{version}/bin"))
    install(Path("lib64/postgresql18/bin"), ("initdb", "pg_basebackup"))
    assert programs.find_programs() == Path("lib64/postgresql@17/bin")
    assert install(tmp_path / "bin") == programs.find_programs()


def test_a_named_directory_must_have_the_programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv(programs.VARIABLE, str(install(tmp_path / "own")))
    assert programs.find_programs() == tmp_path / "own"
    with pytest.raises(InputError, match="has no program postgres"):
        programs.find_programs(tmp_path)


@pytest.mark.parametrize(
    ("platform", "manager", "command"),
    [
        ("linux", "apt-get", "sudo apt-get install postgresql"),
        ("linux", "dnf", "sudo dnf install postgresql-server"),
        ("darwin", "brew", "brew install postgresql@17"),
    ],
)
def test_without_postgresql_the_error_has_the_command_that_installs_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, platform: str, manager: str, command: str
):
    programs.choose_installer()  # imports the system's description for the real platform
    install(tmp_path / "bin", (manager,))
    monkeypatch.setattr("sys.platform", platform)
    with pytest.raises(HostError, match=f"run '{command}'"):
        programs.find_programs()


def test_only_old_workspaces_without_an_owner_are_removed(tmp_path: Path):
    abandoned, young, used, other = (tmp_path / f"{workspace.PREFIX}{number}" for number in range(4))
    for directory in (abandoned, young, used, tmp_path / "kept"):
        (directory / "data").mkdir(parents=True)
    other.symlink_to(tmp_path / "kept")
    for old in (abandoned, used, other):
        os.utime(old, (0, 0), follow_symlinks=False)
    lock = os.open(used, os.O_RDONLY)
    fcntl.flock(lock, fcntl.LOCK_EX)
    workspace.remove_abandoned(tmp_path)
    os.close(lock)
    assert [(path / "data").exists() for path in (abandoned, young, used, other)] == [False, True, True, True]
