"""init never replaces a file."""

import subprocess
from pathlib import Path

import pytest

from tests.refusals import raises_code
from tuchanka.base.errors import InputError
from tuchanka.manage.init.files import create_files


def test_a_run_that_was_killed_between_the_files_keeps_its_private_passphrase(tmp_path: Path):
    topology, passphrase = create_files(tmp_path / "my.toml", "first")
    secret = passphrase.read_text()
    assert (len(secret), passphrase.stat().st_mode & 0o777) == (49, 0o600)
    topology.unlink()
    assert create_files(topology, "second") == [topology]
    with raises_code(InputError, "file-exists"):
        create_files(topology, "third")
    assert (topology.read_text(), passphrase.read_text()) == ("second", secret)


@pytest.mark.parametrize(("name", "code"), [("my.toml", "file-exists"), ("my.passphrase", "file-unreadable")])
def test_a_dangling_link_is_kept(tmp_path: Path, name: str, code: str):
    (tmp_path / name).symlink_to("unmounted")
    with raises_code(InputError, code):
        create_files(tmp_path / "my.toml", "")
    assert [path.is_symlink() for path in tmp_path.iterdir()] == [True]


def test_git_ignores_the_secrets_and_not_the_topology(tmp_path: Path):
    subprocess.run(["git", "init", "-q"], cwd=tmp_path, check=True)
    (tmp_path / ".gitignore").write_text("notes")
    for name in ("notes", "chat.url"):
        (tmp_path / name).touch()
    for name in ("my [1]", "other"):
        create_files(tmp_path / f"{name}.toml", "", (f"{name}.passphrase", "chat.url", "/etc/s3.key"))
    command = ["git", "ls-files", "--others", "--exclude-standard"]
    listed = subprocess.check_output(command, cwd=tmp_path, text=True).splitlines()
    assert listed == [".gitignore", "my [1].toml", "other.toml"]
    assert (tmp_path / ".gitignore").read_text().count("chat.url") == 1
