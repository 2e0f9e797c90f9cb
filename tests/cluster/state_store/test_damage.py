"""A damaged record of any kind is an error of one line, with a remedy that suits a lab or servers."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.migrations.versions import RELEASED, unpack_stored
from tuchanka.api.opening import load_applied
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.deployment import state_copy
from tuchanka.cluster.deployment.archive_ids import read_archive_ids
from tuchanka.cluster.deployment.folder import StateFolder, topology_at
from tuchanka.cluster.deployment.revision import read_stamp
from tuchanka.cluster.deployment.secrets import ensure_secrets, hide_secrets
from tuchanka.cluster.recording import read_shared_record
from tuchanka.cluster.state_store.record import COPIES
from tuchanka.migrations.folder import store_migration

READERS: dict[str, Callable[[StateFolder], object]] = {
    **dict.fromkeys(("lab.json", "disks.json", "family", "node-ids.json", "watchdogs.json"), load_applied),
    "inherited.json": load_applied,
    "stages.json": StateFolder.read_stages,
    "revision": lambda folder: read_stamp(folder.path),
    "version": state_copy.read_version,
    "archives.json": read_archive_ids,
    "secrets/secrets.json": hide_secrets,
    "shared-prod.json": lambda folder: read_shared_record(folder.path, "prod"),
}
TEXT_READERS = {
    "topology.toml": load_applied,
    "topologies/setup.toml": lambda folder: topology_at(folder, "setup"),
    "routes": lambda folder: state_copy.has_route(folder, ["pg1"]),
}
DAMAGE = [
    *((name, content) for name in READERS for content in (b'{"trunc', b"[[]]", b"null")),
    *((name, b"") for name in READERS if name != "version"),
    *((name, b"\xff\xfe") for name in READERS | TEXT_READERS),
]


@pytest.mark.parametrize("is_migrated", [False, True])
def test_a_damaged_record_is_named_in_one_line(tmp_path: Path, is_migrated: bool):
    for number, (name, content) in enumerate(DAMAGE):
        folder = StateFolder(unpack_stored(RELEASED, "servers", tmp_path / COPIES / str(number)))
        if is_migrated:
            store_migration(folder.path)
        folder.secrets.mkdir()
        (folder.path / name).write_bytes(content)
        with pytest.raises(DeploymentError) as raised:
            (READERS | TEXT_READERS)[name](folder)
        assert (raised.value.code, raised.value.where) == ("state-unreadable", str(folder.path / name)), content
        assert "\n" not in str(raised.value)


@pytest.mark.parametrize(("parent", "remedy"), [("labs", "'tuchanka destroy'"), (COPIES, "from the nodes")])
def test_damaged_passwords_are_neither_replaced_nor_shown(tmp_path: Path, parent: str, remedy: str):
    folder = StateFolder(tmp_path / parent / "shop")
    ensure_secrets(folder, ())
    assert folder.secrets.stat().st_mode & 0o777 == 0o700
    (folder.secrets / "secrets.json").write_text('{"replication": "hunter2", ')
    with pytest.raises(DeploymentError, match=remedy) as raised:
        ensure_secrets(folder, ())
    assert "hunter2" not in f"{raised.value} {raised.value.__cause__}"
