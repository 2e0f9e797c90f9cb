"""Recoveries of random histories: each gives exactly the commits up to its target, or leaves the old data."""

import os
import random
from collections.abc import Iterator

import pytest

from tests.random import damaged_archives, recoveries
from tests.random.ground import Ground, ground
from tests.random.hands import Hands
from tuchanka.node.archive.paths import FIRST, SECOND

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="real servers need root")]

SEED, HISTORIES, RECOVERIES = int(os.environ.get("SEED", "8100")), 2, 10


@pytest.fixture(scope="module")
def servers() -> Iterator[Ground]:
    with ground() as made:
        yield made


@pytest.mark.long
@pytest.mark.parametrize("number", range(HISTORIES))
def test_a_recovery_ends_at_its_target_or_fails(servers: Ground, number: int) -> None:
    with servers.episode() as (node, lab):
        history = recoveries.begin(node, lab, SEED + number)
        recoveries.play(history, RECOVERIES)
    print("\n".join(history.story), dict(history.outcomes))
    assert history.outcomes.total() == RECOVERIES


@pytest.mark.long
@pytest.mark.parametrize("is_location_lost", [False, True])
def test_lost_data_is_recovered_with_a_tablespace_that_the_backup_lacks(
    servers: Ground, *, is_location_lost: bool
) -> None:
    location, data = "/var/lib/postgresql/later", recoveries.DATA
    with servers.episode() as (node, lab):
        history = recoveries.begin(node, lab, SEED)
        history.shell(f"mkdir {location}")
        history.sql(f"create tablespace later location '{location}'", "create table t tablespace later as select 0")
        history.mark("before the unwanted rows")
        history.sql("insert into t select generate_series(1, 5000)", "vacuum freeze t", "checkpoint")
        history.sql("select pg_switch_wal()")
        history.keep_archive()
        lost = f"{data} {location if is_location_lost else ''}"
        history.shell(f"{recoveries.PROGRAMS}/pg_ctl stop -D {data} -m immediate -s; rm -r {lost}")
        done = history.command("restore", recoveries.INSTANCE, "--at", history.moments[-1].time, "--yes")
        assert done.returncode == 0, done.stderr
        assert history.sql("select count(*) from t") == "1"


@pytest.mark.long
@pytest.mark.parametrize("seed", [2, 3, 4, 7])
def test_a_recovery_succeeds_whenever_a_damaged_archive_allows_it(servers: Ground, seed: int) -> None:
    assert damaged_archives.play(servers, seed).startswith(("exact", "failed"))


@pytest.mark.long
def test_a_temporary_server_needs_nothing_of_the_live_data(servers: Ground) -> None:
    """The archive is another deployment's, and its files have come back from a tape with new times."""
    lost, data = f"{recoveries.REPOSITORY}/deployments/lost", recoveries.DATA
    with servers.episode() as (node, lab):
        history = recoveries.begin(node, lab, SEED)
        history.mark(history.insert())
        history.insert()
        history.back_up()
        history.shell(f"{recoveries.PROGRAMS}/pg_ctl stop -D {data} -s; rm -r {data}; cp -r ~postgres/17/n17 {data}")
        history.shell(
            f"mkdir -p {lost}; cd {recoveries.REPOSITORY}; cp -r archive backup {lost}; rm -r archive backup"
        )
        moment, options = history.moments[-1], ("--aside", f"one:{recoveries.COPY_PORT}", "--archive-path", lost)
        for target, contents in ((["--at", moment.time], moment.contents), (["--latest"], history.contents)):
            done = history.command("restore", recoveries.INSTANCE, *target, *options)
            assert done.returncode == 0, done.stderr
            history._compare(frozenset(contents), port=recoveries.COPY_PORT)
            history.command("discard", recoveries.INSTANCE, "one")


@pytest.mark.long
def test_a_temporary_server_that_was_written_to_is_not_taken_over(servers: Ground) -> None:
    with servers.episode() as (node, lab):
        history = recoveries.begin(node, lab, SEED)
        history.mark(history.insert())
        restore = ("restore", recoveries.INSTANCE, "--at", history.moments[-1].time)
        history.command(*restore, "--aside", f"one:{recoveries.COPY_PORT}")
        assert "temporary server" in history.command(*restore, "--dry-run").stdout
        history.sql("delete from ledger", "select pg_switch_wal()", port=recoveries.COPY_PORT)
        history.keep_archive()
        assert history.hands.run("find", recoveries.REPOSITORY, "-name", "00000002*").stdout == ""
        assert history.command(*restore, "--yes").returncode == 0
        history._compare(history.moments[-1].contents)
        history._compare(frozenset(), port=recoveries.COPY_PORT)


@pytest.mark.long
def test_a_verification_repairs_what_exists_twice(servers: Ground) -> None:
    with servers.episode() as (node, lab):
        history = recoveries.begin(node, lab, SEED)
        history.fail_over()
        garble = "printf 1234 | dd conv=notrunc bs=1 seek=20 of="
        history.shell(
            f"cd {recoveries.REPOSITORY}; rm backup/m17/*F/backup.manifest; : > backup/m17/backup.info.copy"
        )
        history.shell(f"cd {recoveries.REPOSITORY}/archive/m17; {garble}archive.info; {garble}17-1/00000002.history")
        first, second = (history.command("verify", recoveries.INSTANCE) for _ in range(2))
        assert [done.stderr.count(": repaired ") for done in (first, second)] == [4, 0], first.stderr + first.stdout
        assert second.returncode == 0, second.stdout


@pytest.fixture
def history(servers):
    with servers.episode() as (node, lab):
        made = damaged_archives.DamagedHistory(Hands(node, lab), random.Random(SEED))
        made.sql("create table ledger (id int)")
        made.shell(f"rm -r {recoveries.REPOSITORY}/*; mkdir {recoveries.REPOSITORY}/archive")
        yield made


@pytest.mark.long
def test_the_latest_state_is_recovered_although_the_newest_backup_lacks_a_file(history):
    history.begin_archive("stanza-create")
    history.take_backup(FIRST, "full")
    history.add_target()
    history.shell(f"rm {recoveries.REPOSITORY}/backup/m17/{history.backups[-1].label}/bundle/1")
    done = history.command("restore", recoveries.INSTANCE, "--latest", "--yes")
    assert done.returncode == 0, done.stderr
    history._compare(frozenset(history.contents))


@pytest.mark.long
def test_an_empty_second_repository_does_not_end_the_wal_that_the_first_withholds(history):
    history.begin_archive("stanza-create")
    history.add_target()
    history.add_target()
    history.keep_archive()
    history.shell(f"{recoveries.PROGRAMS}/pg_ctl stop -D {recoveries.DATA} -s")
    history.add_second_repository()
    history.run_pgbackrest(SECOND, "--no-online stanza-create")
    segment = f"{recoveries.REPOSITORY}/archive/m17/*/*/*{history.targets[-1].last:016X}-*"
    restore = ("restore", recoveries.INSTANCE, "--latest", "--aside", f"one:{recoveries.COPY_PORT}")
    for mode, fails in (("000", True), ("600", False)):
        history.shell(f"chmod {mode} {segment}")
        done = history.command(*restore, patience_s=2)
        assert bool(done.returncode) == fails, done.stderr
    history._compare(frozenset(history.contents), port=recoveries.COPY_PORT)


@pytest.mark.long
def test_before_the_new_version_has_a_backup_only_the_old_version_is_recovered(history):
    history.live_before_upgrade()
    history.run_pgbackrest(FIRST, "stanza-upgrade")
    history.insert()
    assert history.command("restore", recoveries.INSTANCE, "--latest", "--yes").returncode
    history._compare(frozenset(history.contents))
    moment = history.targets[-1].moment
    done = history.command(
        "restore", recoveries.INSTANCE, "--at", moment.time, "--aside", f"one:{recoveries.COPY_PORT}"
    )
    assert done.returncode == 0, done.stderr
    history._compare(moment.contents, port=recoveries.COPY_PORT)
