"""The state folders of all supported versions open whole, and reading them changes nothing."""

import asyncio
import itertools
import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.migrations.versions import LABS, RELEASED, SERVERS, read_files, unpack_stored
from tests.refusals import raises_code
from tuchanka.api.opening import load_applied
from tuchanka.base.errors import DeploymentError, MachineError
from tuchanka.cluster.contract.blueprint import timeouts_of
from tuchanka.cluster.deployment import state_copy, watchdogs
from tuchanka.cluster.deployment.folder import StateFolder, recall_topology, topology_at
from tuchanka.cluster.deployment.hold import Hold
from tuchanka.cluster.deployment.majority import Version
from tuchanka.cluster.deployment.revision import REVISION, read_stamp
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.deployment.shared_state import find_last_copy
from tuchanka.cluster.state_store import record
from tuchanka.cluster.state_store.journal import JOURNAL, Journal
from tuchanka.cluster.state_store.record import FORMAT, TextRecord, list_records
from tuchanka.manage.apply.changes import read_changes, read_retired_machines, read_unfinished_topologies
from tuchanka.migrations import folder as migration
from tuchanka.migrations import topology as topology_migration
from tuchanka.migrations.local_copy import import_copy_without_id
from tuchanka.migrations.state import State
from tuchanka.topology.load import parse

ALL = [*((commit, "lab") for commit in LABS), *((commit, "servers") for commit in SERVERS)]


class Killed(BaseException):
    pass


@pytest.fixture
def marked_topologies(monkeypatch: pytest.MonkeyPatch) -> None:
    """Add a step that changes every stored topology, and would show if it ran twice."""
    monkeypatch.setattr(topology_migration, "TEXT_STEPS", (lambda text: f"{text}# migrated\n",))


def read_everything(folder: StateFolder) -> tuple[object, ...]:
    snapshot = topology_at(folder, "setup")
    return load_applied(folder), folder.read_marker(), folder.read_stages(), snapshot, read_changes(folder.path)


@pytest.mark.parametrize(("commit", "kind"), ALL)
def test_a_folder_reads_the_same_before_and_after_its_migration_is_stored(tmp_path: Path, commit: str, kind: str):
    folder = StateFolder(unpack_stored(commit, kind, tmp_path))
    files = read_files(tmp_path)
    previewed = read_everything(folder)
    assert read_files(tmp_path) == files
    migration.store_migration(tmp_path)
    assert migration.preview_migration(tmp_path) == {}
    assert read_everything(folder) == previewed


def test_a_program_that_imports_only_the_store_reads_migrated_records(tmp_path: Path):
    script = (
        "import pathlib, tuchanka.cluster.state_store.marker as marker; "
        "print(marker.MARKER.read(pathlib.Path()).format)"
    )
    folder = unpack_stored(RELEASED, "lab", tmp_path)
    assert subprocess.check_output([sys.executable, "-c", script], cwd=folder, text=True) == f"{FORMAT}\n"


@pytest.mark.parametrize(("commit", "kind"), ALL)
def test_a_folder_keeps_its_provider_stages_and_timeouts(tmp_path: Path, commit: str, kind: str):
    folder = StateFolder(unpack_stored(commit, kind, tmp_path))
    topology, marker = load_applied(folder), folder.read_marker()
    assert marker.provider == topology.provider
    assert {folder.read_stages()[node.name][-1] for node in topology.clusters[0].nodes} == {"setup"}
    assert folder.read_stages()[topology.witness.name] == ("create", "install")
    recorded = json.loads(folder.marker.read_text()).get("profile")
    assert recorded is None or topology.profile_was == recorded
    assert marker.plain_uris is (commit in LABS[:6])


@pytest.mark.parametrize(("commit", "timeouts"), [("29583c3", (1510, 5010)), ("83204077", (800, 4300))])
def test_a_lab_without_recorded_timeouts_has_those_of_its_version(tmp_path: Path, commit: str, timeouts: tuple[int]):
    current = timeouts_of(load_applied(StateFolder(unpack_stored(commit, "lab", tmp_path))))
    assert (current["qdevice_sync_timeout_ms"], current["stonith_watchdog_timeout_ms"]) == timeouts


@pytest.mark.parametrize("commit", SERVERS)
@pytest.mark.usefixtures("marked_topologies")
def test_every_stored_topology_is_migrated_and_keeps_its_watchdog_factors(tmp_path: Path, commit: str):
    folder = StateFolder(unpack_stored(commit, "servers", tmp_path))
    servers = Servers(load_applied(folder), copy=folder)
    assert servers.is_deployed
    assert len(read_unfinished_topologies(servers)) == 1
    assert [*read_retired_machines(servers)] == ["pg3"]
    (change,) = read_changes(tmp_path)
    assert watchdogs.read_record(tmp_path).factors_for(change.topology) or commit == "5424ffcf"
    migration.store_migration(tmp_path)
    topologies = [content for content in read_files(tmp_path).values() if b"[clusters." in content]
    assert [content.count(b"# migrated") for content in topologies] == 4 * [1]


@pytest.mark.usefixtures("marked_topologies")
def test_a_rollback_recalls_the_migrated_topology(tmp_path: Path):
    folder = StateFolder(unpack_stored(RELEASED, "lab", tmp_path))
    folder.topology_file.write_text(f"{folder.topology_file.read_text()}# a later change\n")
    assert recall_topology(folder, "setup", ["setup"])
    assert "# migrated\n" in folder.topology_file.read_text()
    assert "later" not in folder.read_topology()


def test_the_size_of_a_disk_becomes_the_setting_that_followed_from_it(tmp_path: Path):
    (unpack_stored("5424ffcf", "servers", tmp_path) / "disks.json").write_text(json.dumps({"shop": 2**30}))
    assert load_applied(StateFolder(tmp_path)).derived_settings == {"shop": {"max_slot_wal_keep_size": "512MB"}}


def test_the_first_write_stores_the_migration_and_makes_the_last_release_refuse(tmp_path: Path):
    unpack_stored(RELEASED, "servers", tmp_path)
    shared = state_copy.read_state(StateFolder(tmp_path))
    state_copy.write_routes(StateFolder(tmp_path), ["pg1"])
    TextRecord("absent").delete(tmp_path)
    assert state_copy.read_state(StateFolder(tmp_path)) == shared
    TextRecord("new").write(tmp_path, "")
    marker = json.loads((tmp_path / "lab.json").read_text())
    assert (marker["format"], marker["version"]) == (FORMAT, 2)  # of another version, 0.4.0 advises 'destroy'
    assert int((tmp_path / "revision").read_text().split()[0]) == REVISION


def test_full_disks_stop_no_repair_whose_journal_has_caused_the_migration(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    async def fail(_: Hold) -> None:
        raise MachineError("no space left on device", where="pg1")

    folder = StateFolder(unpack_stored(RELEASED, "servers", tmp_path))
    monkeypatch.setattr(Hold, "publish", fail)
    hold = Hold(folder, folder.load_topology(), "restore")
    hold.begin_repair()
    JOURNAL.write(tmp_path, Journal())
    asyncio.run(hold.publish_before_command())
    folder.record_stages("pg1", ())
    with pytest.raises(MachineError):
        asyncio.run(hold.publish_before_command())


def test_a_newer_revision_is_kept(tmp_path: Path):
    (unpack_stored(RELEASED, "lab", tmp_path) / "revision").write_text("9999 9.0.0\n")
    assert read_stamp(tmp_path).revision == 9999


def test_records_that_a_step_adds_or_deletes_are_listed_as_migrated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    def rename(state: State) -> None:
        state.files["topologies/new.toml"] = state.files.pop("topologies/setup.toml")

    monkeypatch.setattr(migration, "STEPS", (*migration.STEPS, (FORMAT, rename)))
    unpack_stored(RELEASED, "lab", tmp_path)
    assert list_records(tmp_path, "topologies/*") == ["topologies/new.toml"]
    assert list_records(tmp_path, "*.toml") == ["topology.toml"]
    assert TextRecord("topologies/setup.toml").read(tmp_path) is None
    TextRecord("topologies/new.toml").delete(tmp_path)
    assert [*(tmp_path / "topologies").iterdir()] == []


@pytest.mark.usefixtures("marked_topologies")
def test_a_migration_that_is_killed_at_any_write_is_completed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    whole = unpack_stored("445110cf", "servers", tmp_path / "whole")
    migration.store_migration(whole)
    write = record.write_atomically

    def kill_after(count: int):
        writes = itertools.count(1)

        def write_and_die(path: Path, text: str, *, mode: int) -> None:
            write(path, text, mode=mode)
            if next(writes) == count:
                raise Killed

        return write_and_die

    for count in itertools.count(1):
        folder = unpack_stored("445110cf", "servers", tmp_path / str(count))
        with monkeypatch.context() as patched:
            patched.setattr(record, "write_atomically", kill_after(count))
            try:
                migration.store_migration(folder)
            except Killed:
                assert int((folder / "revision").read_text().split()[0]) == REVISION
            else:
                break
        assert StateFolder(folder).read_topology() == StateFolder(whole).read_topology()
        migration.store_migration(folder)
        assert read_files(folder) == read_files(whole)
    assert count > 5


def test_a_newer_format_is_refused_with_the_advice_to_upgrade(tmp_path: Path):
    (tmp_path / "lab.json").write_text(json.dumps({"format": FORMAT + 1, "version": 2}))
    with raises_code(DeploymentError, "newer-version", "upgrade tuchanka"):
        StateFolder(tmp_path).read_stages()


def test_a_copy_without_an_id_is_imported_once_for_its_own_servers(tmp_path: Path):
    old = StateFolder(unpack_stored("5424ffcf", "servers", tmp_path / "prod"))
    state_copy.write_version(old, Version(3, "abc", "hash"))
    unknown, topology, files = StateFolder(tmp_path / "prod.unknown"), old.load_topology(), read_files(old.path)
    assert import_copy_without_id(unknown, parse(old.read_topology().replace("10.77.", "10.78."), "other")) == unknown
    new = import_copy_without_id(unknown, topology)
    assert new == find_last_copy(tmp_path, topology) == StateFolder(tmp_path / "prod.abc")
    assert (state_copy.read_state(new), state_copy.read_version(new).serial) == (state_copy.read_state(old), 3)
    assert (import_copy_without_id(unknown, topology), read_files(old.path)) == (unknown, files)
