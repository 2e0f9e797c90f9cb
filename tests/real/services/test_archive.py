"""The archive of a real pair: an accident looked at, a standby that was away, and everything lost."""

import json
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import pytest

from tests.real.lab import CLUSTER, INSTANCE, NODES, wait_for
from tests.real.services.lab import LabWithServices

pytestmark = [pytest.mark.lab, pytest.mark.apart]

# More than wal_keep_size (256 MiB), in pieces that the standby's own log doesn't hold.
LOG = """
do $do$ begin for i in 1..36 loop
    perform pg_logical_emit_message(false, 'test', repeat(md5(random()::text), 250000)); end loop; end $do$
"""
# The store is written in Python, and each question takes the processors from it.
WHOLE_S, EVERY_S = 900, 10
DATA = f"/var/lib/postgresql/17/{INSTANCE}"


def whole(pair: LabWithServices) -> bool:
    return pair.run("archive", "status", INSTANCE, status=None).returncode == 0


def primary(pair: LabWithServices) -> str:
    (state,) = json.loads(pair.run("status", CLUSTER, "--json", status=None).stdout)
    (instance,) = state["instances"]
    (node,) = [copy["node"] for copy in instance["copies"] if copy["role"] == "primary"]
    return str(node)


def test_it_begins_by_itself_and_makes_its_first_backup(pair: LabWithServices) -> None:
    wait_for(lambda: whole(pair), "a whole archive", seconds=WHOLE_S, every=EVERY_S)
    (seen,) = json.loads(pair.run("archive", "status", "--json").stdout)
    assert [backup["kind"] for backup in seen["backups"]] == ["full"]
    assert (seen["gaps"], seen["problem"], seen["findings"]) == ([], "", [])


def test_an_accident_is_looked_at_aside(pair: LabWithServices) -> None:
    node = primary(pair)
    pair.sql(node, "create table shop (item int); insert into shop select generate_series(1, 100)")
    wait_for(lambda: datetime.now(UTC).microsecond < 100000, "a whole second")
    before = datetime.now(UTC).isoformat()
    pair.sql(node, "delete from shop where item > 7")
    other = next(name for name in NODES if name != node)
    pair.run("archive", "restore", INSTANCE, "--at", before, "--aside", f"{other}:5499")
    assert pair.sql(other, "select count(*) from shop", port=5499) == "100"
    assert pair.sql(node, "select count(*) from shop") == "7"
    again = pair.run("archive", "restore", INSTANCE, "--latest", "--aside", f"{other}:5499", status=3)
    assert "already has a temporary server" in again.stderr
    pair.run("archive", "discard", INSTANCE, other)
    pair.run("archive", "discard", INSTANCE, other)
    pair.run("status", CLUSTER)


def test_a_time_that_it_has_not_is_one_line(pair: LabWithServices) -> None:
    for when, what in (("2020-01-01", "before the end of the first backup"), ("2099-01-01", "is in the future")):
        refused = pair.run("archive", "restore", INSTANCE, "--at", when, "--aside", "tuchanka2b:5499", status=2)
        assert what in refused.stderr
        assert len(refused.stderr.splitlines()) == 1


@pytest.mark.parametrize(
    ("file", "setting", "what"),
    [
        ("pgbackrest.conf", "repo1-s3-bucket", "the S3 bucket does not exist (NoSuchBucket)"),
        (
            "conf.d/secrets.conf",
            "repo1-s3-key-secret",
            "the S3 service rejects the access key (SignatureDoesNotMatch)",
        ),
    ],
)
def test_a_store_that_refuses_is_one_line_that_says_why(
    pair: LabWithServices, file: str, setting: str, what: str
) -> None:
    node, path = primary(pair), f"/etc/pgbackrest/{file}"
    pair.execute(node, "sh", "-c", f"cp -p {path} /root/kept && sed -i 's/^{setting}=.*/{setting}=wrong/' {path}")
    try:
        refused = pair.run("archive", "backup", INSTANCE, status=3)
        assert f"the archive of krogan2 can't be read: {what}; " in refused.stderr
        assert "\n" not in refused.stderr.strip().rpartition("✗")[0]
    finally:
        pair.execute(node, "mv", "/root/kept", path)
    # The node, too, may have asked in between, and says so until it has asked again.
    healthy = "status", CLUSTER
    wait_for(lambda: pair.run(*healthy, status=None).returncode == 0, "health", seconds=WHOLE_S, every=EVERY_S)


@pytest.mark.long
def test_a_primary_that_loses_its_power_in_a_backup_keeps_nobody_from_the_next(pair: LabWithServices) -> None:
    node = primary(pair)
    other = next(name for name in NODES if name != node)
    wait_for(lambda: whole(pair), "the first backup", seconds=WHOLE_S, every=EVERY_S)
    pair.sql(node, "create table bulk as select md5(i::text) from generate_series(1, 3000000) i")
    backup = pair.start("archive", "backup", INSTANCE, "--full")
    under_way = ("pgrep", "-f", "pgbackrest .*backup:local")
    backup.wait_for(lambda: pair.execute(node, *under_way, status=None), "the copying of files")
    pair.run("power-off", node)
    assert backup.end() == 3, backup.output
    wait_for(lambda: pair.sql(other, "select pg_is_in_recovery()") == "f", "another primary", every=0.5)
    # Until the kernel gives up the connection to the lost node, another backup can't begin.
    pair.run("archive", "backup", INSTANCE, "--full")
    pair.run("restore", node)
    pair.sql(primary(pair), "drop table bulk")
    wait_for(lambda: whole(pair), "a whole archive", seconds=WHOLE_S, every=EVERY_S)


@pytest.mark.long
def test_a_backup_reads_the_primary_while_the_standby_is_behind(pair: LabWithServices) -> None:
    (standby,) = {*NODES} - {primary(pair)}
    wait_for(lambda: whole(pair), "the first backup", seconds=WHOLE_S, every=EVERY_S)
    assert "isolation=read\\ committed" in pair.execute(
        standby, "sh", "-c", "cat /proc/$(pgrep -of 'rest serve[r]')/environ"
    )
    pair.sql(standby, "select pg_wal_replay_pause()")
    try:
        pair.run("archive", "backup", INSTANCE, "--full", seconds=900)
    finally:
        pair.sql(standby, "select pg_wal_replay_resume()")


@pytest.mark.long
def test_a_standby_that_was_away_too_long_needs_no_copy(pair: LabWithServices) -> None:
    node = primary(pair)
    away = next(name for name in NODES if name != node)
    pair.run("power-off", away)
    pair.sql(node, LOG)
    pair.sql(node, "select pg_switch_wal(); checkpoint")
    wait_for(lambda: whole(pair), "a whole archive", seconds=WHOLE_S, every=EVERY_S)
    # The log that is no longer kept is gone with a checkpoint after it was archived.
    pair.sql(node, f"select pg_drop_replication_slot('copy_on_{away}'); checkpoint")
    restored = pair.run("--json", "restore", away)
    assert "the archive has the WAL that the primary has removed" in restored.stdout
    assert "copy the data" not in restored.stdout + restored.stderr
    pair.run("status", CLUSTER)


@pytest.mark.long
def test_everything_is_lost(pair: LabWithServices) -> None:
    node = primary(pair)
    pair.sql(node, "create table saved as select generate_series(1, 8)")
    pair.sql(node, "select pg_switch_wal()")
    wait_for(lambda: whole(pair), "a whole archive", seconds=WHOLE_S, every=EVERY_S)
    pair.refuse("restore", CLUSTER, "--from-archive", "--yes", code="newer-than-archive")

    def lose(name: str) -> None:
        command = f"rm -rf {DATA}; pkill -KILL -u postgres -x postgres"
        pair.execute(name, "sh", "-c", command, status=None)

    with ThreadPoolExecutor() as both:
        list(both.map(lose, NODES))
    pair.execute(NODES[0], "install", "-D", "/dev/null", f"{DATA}/somebody-s")
    assert DATA in pair.refuse("restore", CLUSTER, "--from-archive", "--yes", code="directory-not-empty")
    pair.execute(NODES[0], "rm", "-r", DATA)
    pair.run("restore", CLUSTER, "--from-archive", "--yes")
    assert pair.sql(primary(pair), "select count(*) from saved") == "8"
    wait_for(lambda: pair.run("status", CLUSTER, status=None).returncode == 0, "health", every=1)
