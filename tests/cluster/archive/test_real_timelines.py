"""Which timeline a copy follows and begins, and which segments it downloads, with real servers and pgBackRest."""

import asyncio
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.archive.plain import NEEDS_PGBACKREST, STANZA, Archived, archived
from tests.cluster.archive.test_real_keeper import OWN, keep
from tests.measure.heartbeat.server import Server
from tests.patience import until
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import ARCHIVE_PERMIT, FETCH, InstancePaths
from tuchanka.cluster.archive.backup import push_all
from tuchanka.node.archive import contents, keeper, paths, resolve
from tuchanka.node.archive.pgbackrest import CHOICE
from tuchanka.node.archive.target import LATEST
from tuchanka.node.archive.timelines import Choice, Timelines, read_timelines
from tuchanka.node.archive.verify import verify_files
from tuchanka.node.restore.own_timeline import PREPARE, UNSEEN, ask_archive
from tuchanka.services.archive.service import secrets_conf
from tuchanka.stacks.pacemaker.operate.advance_work import FETCH_NEXT_HISTORY

pytestmark = [pytest.mark.slow, NEEDS_PGBACKREST]


class Copy(Server):
    """A server with the table t."""

    def ask(self, *statements: str) -> object:
        rows = self.sql(*statements, database="postgres")
        return rows[0][0] if rows else None

    def configure(self, **settings: object) -> None:
        with (self.data / "postgresql.auto.conf").open("a") as file:
            file.writelines(f"{name} = '{value}'\n" for name, value in settings.items())

    def follow(self, primary: Server | None) -> None:
        self.configure(primary_conninfo=f"host={primary.folder} port={primary.port}" if primary else "")
        (self.data / "standby.signal").touch()
        shutil.chown(self.data / "standby.signal", "postgres")
        self.start()

    def promote(self) -> int:
        self.ask("select pg_promote(true, 300)")
        return int(str(self.ask("select left(pg_walfile_name(pg_current_wal_insert_lsn()), 8)")), 16)

    def write(self, count: int = 1) -> None:
        """Commit so many rows, each in an archived segment."""
        self.ask(*count * ["insert into t default values", "select pg_switch_wal()"])
        until(lambda: self.ask("select pg_reload_conf()") and not [*self.data.glob("pg_wal/*/*.ready")], "the pushes")

    def wait_for_rows(self, count: int) -> None:
        until(lambda: self.ask("select count(*) from t") == count, f"{count} rows")

    def list_downloads(self) -> list[str]:
        lines = (self.folder / "log").read_text().splitlines()
        return [line.split('"')[1] for line in lines if "restored log file" in line and "history" not in line]


class Copies:
    """The archived ``primary``, with a backup, and further copies of it."""

    def __init__(self, node: Archived) -> None:
        self.node, self.made = node, list[Copy]()
        node.server.__class__ = Copy
        assert isinstance(node.server, Copy)
        self.primary = node.server
        self.primary.configure(wal_retrieve_retry_interval="200ms", autovacuum="off")
        self.primary.ask("create table t ()")
        keep(node)

    def make(self, environment: str = "") -> Copy:
        """Return a stopped copy of the primary."""
        node, folder = self.node, self.node.folder / f"copy{len(self.made)}"
        folder.mkdir()
        self.made.append(copy := Copy(folder, self.primary.programs))
        source = f"--dbname=host={node.folder} port={self.primary.port}"
        argv = [copy.programs / "pg_basebackup", "-Ncfast", source, "-D", copy.data]
        subprocess.run(argv, check=True, cwd="/", **copy.account)
        own = node.environment | {"PATH": "$PATH", "ARCHIVE_RUN": str(folder), "PGBACKREST_PG1_PATH": str(copy.data)}
        prefix = " ".join([*(f"{name}={value}" for name, value in own.items()), environment])
        push, fetch = (f"{prefix} {node.local('pg1', program)} {STANZA}" for program in (paths.PUSH, FETCH))
        copy.configure(archive_command=f"{push} %p", restore_command=f"{fetch} %f %p")
        return copy

    def archive_other_timeline(self) -> Copy:
        """Promote a copy beside the primary; it archives one row."""
        other = self.make()
        other.follow(None)
        other.promote()
        other.write()
        other.stop()
        return other

    def read_timelines(self) -> Timelines:
        return asyncio.run(read_timelines(self.node, STANZA, asyncio.run(contents.info(self.node, STANZA))))

    def resolve_latest(self) -> int:
        version = int((self.primary.data / "PG_VERSION").read_text())
        found = InstancePaths(version, STANZA, found={"programs": str(self.primary.programs)})
        return asyncio.run(resolve.resolve_target(self.node, found, LATEST)).timeline


@pytest.fixture
def copies(monkeypatch: pytest.MonkeyPatch) -> Iterator[Copies]:
    with archived('backup_from = "primary"\n') as node:
        monkeypatch.setattr(keeper, "SOCKETS", str(node.run_folder))
        monkeypatch.setattr(resolve, "DIRECTORY", str(node.folder / "search"))
        node.change_setting("FETCH_TIMEOUT_S", 120)
        made = Copies(node)
        try:
            yield made
        finally:
            for copy in made.made:
                copy.stop()


@pytest.mark.parametrize("has_history", [False, True], ids=["only in the archive", "fetched by an earlier version"])
def test_a_copy_past_the_fork_keeps_its_wal_and_skips_the_number(copies: Copies, has_history: bool):
    standby, other, primary = copies.make(), copies.archive_other_timeline(), copies.primary
    primary.write(2)
    primary.crash()
    if has_history:
        subprocess.run(["cp", "-p", other.data / "pg_wal/00000002.history", primary.data / "pg_wal"], check=True)
    primary.follow(None)
    assert (primary.promote(), primary.ask("select count(*) from t")) == (3, 2)
    primary.write()
    standby.configure(restore_command="")  # the primary must have a history for each number
    standby.follow(primary)
    standby.wait_for_rows(3)
    assert copies.resolve_latest() == 3


def test_a_copy_before_the_fork_gets_the_archived_commits_of_its_lost_successor(copies: Copies):
    standby = copies.make()
    copies.archive_other_timeline()
    standby.follow(None)
    assert (standby.promote(), standby.ask("select count(*) from t")) == (3, 1)


def test_a_standby_replays_no_archived_segment_past_the_fork_of_its_primary(copies: Copies):
    standby, successor, primary = copies.make(), copies.make(), copies.primary
    successor.configure(restore_command="")
    successor.follow(primary)
    primary.ask("insert into t default values")
    successor.wait_for_rows(1)
    successor.stop()
    primary.write(2)
    primary.crash()
    successor.follow(None)
    assert successor.promote() == 2
    successor.ask("create table later as select 1")  # the first segment of timeline 2 is not archived yet
    until(lambda: copies.read_timelines().highest == 2, "the archived history")
    standby.follow(successor)
    until(lambda: standby.ask("select to_regclass('later')"), "the successor's commit")
    assert standby.ask("select count(*) from t") == 1


def test_neither_a_standby_nor_a_recovery_follows_a_foreign_timeline(copies: Copies):
    standby, primary = copies.make(), copies.primary
    copies.archive_other_timeline()
    assert copies.resolve_latest() == 2  # so far, that was a failover
    primary.write(3)
    assert copies.resolve_latest() == 1
    keep(copies.node)
    assert (copies.read_timelines().choice, copies.resolve_latest()) == (Choice(1, frozenset({2})), 1)
    standby.follow(primary)
    standby.wait_for_rows(3)
    primary.crash()
    primary.follow(None)
    assert primary.promote() == 3
    primary.ask("insert into t default values")
    standby.wait_for_rows(4)


@pytest.mark.parametrize("damage", [b"", b"neither a record nor encrypted"])
def test_a_damaged_record_stops_no_recovery_and_is_written_again(copies: Copies, damage: bytes):
    copies.archive_other_timeline()
    copies.primary.write(2)
    keep(copies.node)
    next(copies.node.path.rglob(CHOICE)).write_bytes(damage)
    assert copies.resolve_latest() == 1
    keep(copies.node)
    assert copies.read_timelines().choice.foreign == {2}


def test_a_forced_start_without_the_archive_leaves_numbers_to_the_lost_node(copies: Copies):
    node, primary, standby = copies.node, copies.primary, copies.make()
    copies.archive_other_timeline()
    primary.write(2)
    primary.crash()
    away = node.path.rename(node.path.with_name("away"))
    known = asyncio.run(ask_archive(node, STANZA, [1]))
    asyncio.run(node.run(["sh", "-ec", PREPARE, "timeline", str(primary.data), "1", str(known.taken)]))
    primary.follow(None)
    assert primary.promote() == UNSEEN + 2
    away.rename(node.path)
    primary.write()
    keep(node)
    standby.follow(None)
    standby.wait_for_rows(3)
    assert copies.resolve_latest() == UNSEEN + 2


def reuse_timeline(copies: Copies) -> dict[Path, bytes]:
    """Let the primary take the number of an archived timeline; return the archive's files."""
    node, primary = copies.node, copies.primary
    copies.archive_other_timeline()
    primary.write(2)
    primary.crash()
    away = node.path.rename(node.path.with_name("away"))
    primary.follow(None)
    assert primary.promote() == 2
    files = {node.path / file.relative_to(away): file.read_bytes() for file in away.rglob("*") if file.is_file()}
    away.rename(node.path)
    return files


def wait_for_refusal(copies: Copies, reason: str) -> None:
    said = copies.node.run_folder / f"{STANZA}.push-failed.said"

    def is_refused() -> bool:
        copies.primary.ask("select pg_reload_conf()")
        try:
            return reason in said.read_text()
        except FileNotFoundError:  # also after each successful push
            return False

    until(is_refused, "the refusal of a push")


@pytest.mark.parametrize("promotions", [0, 1], ids=["that timeline", "its child"])
def test_no_writer_adds_a_reused_timeline_to_the_archive(copies: Copies, promotions: int):
    node, primary = copies.node, copies.primary
    before = reuse_timeline(copies)
    for _ in range(promotions):
        primary.crash()
        for status in primary.data.glob("pg_wal/archive_status/*.ready"):  # as on a standby
            status.rename(status.with_suffix(".done"))
        primary.follow(None)
        primary.promote()
    primary.ask(*5 * ["insert into t default values", "select pg_switch_wal()"])
    with raises_code(DeploymentError, "no-own-archive", "another primary's timeline 2.*archive begin"):
        keep(node)
    with raises_code(DeploymentError, "no-own-archive", "another primary's timeline 2"):
        asyncio.run(push_all(node, node.name, STANZA, primary.port))
    assert asyncio.run(verify_files(node, STANZA, str(primary.data))).repaired == ()
    way = asyncio.run(contents.read_written_wal(node, primary.port)).way
    assert asyncio.run(contents.look_at_archive(node, STANZA, way, None, 99, size=1 << 20)).problem
    wait_for_refusal(copies, "another primary's timeline 2")
    assert {file: file.read_bytes() for file in node.path.rglob("*") if file.is_file()} == before

    asyncio.run(node.put(secrets_conf(passphrase="only here", own_path=OWN)))  # as 'archive begin' does
    node.pgbackrest("stanza-create")
    node.wait_for_archive()
    keep(node)
    assert copies.resolve_latest() == 2 + promotions


def test_no_segment_overtakes_the_first_segment_of_a_timeline_with_an_equal_history(copies: Copies):
    node, primary = copies.node, copies.primary
    twin = copies.make()
    primary.stop()
    shutil.copytree(primary.data / "pg_wal", twin.data / "pg_wal", dirs_exist_ok=True)
    subprocess.run(["chown", "-R", "postgres:", twin.data], check=True)
    twin.follow(None)
    assert twin.promote() == 2
    twin.write()
    twin.crash()
    before = node.archived()
    away = node.path.rename(node.path.with_name("away"))
    primary.follow(None)
    assert primary.promote() == 2
    assert len({(copy.data / "pg_wal/00000002.history").read_text() for copy in (primary, twin)}) == 1
    node.change_setting("ASYNC", 2)
    node.write_files(5)
    away.rename(node.path)
    wait_for_refusal(copies, "different checksum")
    until(lambda: len(node.pushers()) <= 1, "the end of the pushes")
    assert node.archived() == before


def test_a_standby_takes_nothing_from_another_timeline_of_its_number(copies: Copies):
    primary = copies.primary
    copy = copies.make()
    copy.configure(archive_command="")
    settings = copy.data / "postgresql.auto.conf"
    with_archive = settings.read_text()
    copy.configure(restore_command="")
    copy.follow(None)
    assert copy.promote() == 2
    copy.stop()
    primary.ask("insert into t default values")
    for timeline in (2, 3):
        primary.stop()
        primary.follow(None)
        assert primary.promote() == timeline
        primary.write(3)
    settings.write_text(with_archive)
    copy.follow(None)
    assert (copy.promote(), copy.ask("select count(*) from t"), copy.list_downloads()) == (4, 0, [])


@pytest.mark.parametrize("damage", [b"", b"neither a history nor encrypted"])
def test_a_damaged_history_does_not_stop_the_archiving(copies: Copies, damage: bytes):
    primary = copies.primary
    for timeline in (2, 3):
        primary.crash()
        primary.follow(None)
        assert primary.promote() == timeline
        primary.write()
        next(copies.node.path.rglob(f"{timeline:08X}.history")).write_bytes(damage)


@pytest.mark.parametrize("cause", ["promoted by hand", "unverified recovery"])
def test_no_writer_archives_a_timeline_without_the_permit(copies: Copies, cause: str):
    primary = copies.primary
    primary.crash()
    mark = primary.data / ARCHIVE_PERMIT if cause == "promoted by hand" else Path(f"{primary.data}.rewinding")
    mark.write_text("1\n")
    primary.follow(None)
    primary.promote()
    keep(copies.node)
    until(lambda: primary.ask("select last_failed_wal from pg_stat_archiver") == "00000002.history", "a refusal")
    assert copies.read_timelines().highest == 1


@pytest.mark.parametrize("event", ["failover", "cold start", "damage"])
@pytest.mark.long
def test_only_a_segment_that_is_not_whole_in_pg_wal_is_downloaded(copies: Copies, event: str):
    slow, primary = copies.node.folder / "pgbackrest", copies.primary
    slow.write_text(f'#!/bin/sh\nsleep 1; exec {shutil.which("pgbackrest")} "$@"\n')
    slow.chmod(0o755)
    standby = copies.make(f"PATH={slow.parent}:$PATH")
    standby.follow(primary)
    until(lambda: primary.ask("select state from pg_stat_replication") == "streaming", "the stream")
    standby.ask("select pg_wal_replay_pause()")
    primary.write(50)
    until(lambda: primary.ask("select flush_lsn >= pg_current_wal_lsn() from pg_stat_replication"), "all WAL")
    primary.crash()
    damaged = sorted(copies.node.archived())[-10:-9] if event == "damage" else []
    for name in damaged:
        with (standby.data / "pg_wal" / name).open("r+b") as file:
            file.seek(70)
            file.write(b"damage")
    if event != "failover":
        standby.crash()
        for status in standby.data.glob("pg_wal/*/*.done"):  # these are not flushed
            status.unlink()
        standby.start()
    standby.promote()
    assert (standby.ask("select count(*) from t"), standby.list_downloads()) == (50, damaged)


@pytest.mark.parametrize("can_stream", [True, False])
def test_a_marked_standby_downloads_only_what_it_cannot_stream(copies: Copies, can_stream: bool):
    primary = copies.primary
    primary.ask("select 1 from pg_create_physical_replication_slot('kept', true)")
    standby = copies.make()
    primary.write(3)
    (standby.folder / f"{STANZA}.stream-first").touch()
    standby.follow(primary if can_stream else None)
    standby.wait_for_rows(3)
    assert bool(standby.list_downloads()) != can_stream


@pytest.mark.parametrize("is_taken", [False, True])
def test_the_next_timeline_can_be_asked_for_in_advance(copies: Copies, is_taken: bool):
    node, standby = copies.node, copies.make()
    if is_taken:
        copies.archive_other_timeline()
    environment = node.environment | {"ARCHIVE_RUN": str(standby.folder), "PGBACKREST_PG1_PATH": str(standby.data)}
    arguments = (node.local("pg1", FETCH), STANZA, standby.data, standby.folder / "scratch")
    argv = ["sh", "-ec", FETCH_NEXT_HISTORY, "fetch", *map(str, arguments)]
    subprocess.run(argv, check=True, cwd="/", env=environment, **standby.account)
    absent = [file.read_text().split()[0] for file in standby.folder.glob("*.fetch-absent")]
    assert absent == ([] if is_taken else ["00000002.history"])
    assert not [*standby.folder.glob("scratch"), *standby.data.glob("pg_wal/*.history")]


def test_the_target_of_a_switchover_asks_only_for_finished_segments(copies: Copies):
    logging, primary = copies.node.folder / "pgbackrest", copies.primary
    logging.write_text(f'#!/bin/sh\necho "$2 $3" >> ../asked; exec {shutil.which("pgbackrest")} "$@"\n')
    logging.chmod(0o755)
    standby = copies.make(f"PATH={logging.parent}:$PATH")
    standby.follow(primary)
    until(lambda: primary.ask("select state from pg_stat_replication") == "streaming", "the stream")
    standby.ask("select pg_wal_replay_pause()")
    primary.write(5)
    damaged = sorted(copies.node.archived())[-2]
    (standby.folder / f"{STANZA}.last-segment").touch()
    (standby.folder / "asked").write_text("")
    subprocess.run([primary.programs / "pg_ctl", "stop", "-D", primary.data], check=True, cwd="/", **primary.account)
    with (standby.data / "pg_wal" / damaged).open("r+b") as file:
        file.seek(70)
        file.write(b"damage")
    standby.promote()
    assert standby.ask("select count(*) from t") == 5
    asked = {*re.findall(r"archive-get (\S+)", (standby.folder / "asked").read_text())}
    assert asked - {"00000001.history", "00000002.history"} == {damaged}  # their absence may be cached
