"""PITR of a live pair whose repository is on its witness: the recovery is exact, or the old data is still there."""

import json
from collections.abc import Iterator

import pytest

from tests.conftest import ROOT
from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, DATA, INSTANCE, NODES, UP_S, RealLab, wait_for
from tests.real.pairs import start_pair

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

EXAMPLES = {"pacemaker": "examples/pair.toml", "patroni": "tests/asynchronous/patroni.toml"}
ARCHIVE = '\n[archive]\nhost = "witness"\n'
REPOSITORY = "/var/lib/postgresql/archive"
RESTORE = ("archive", "restore", INSTANCE, "--yes", "--at")
FETCHING = ("sh", "-c", "pgrep -f 'tuchanka[.]fetch 0000.*[0-9A-F] '")
STARTED = "select pg_postmaster_start_time()"
ORDERS = "select string_agg(id::text, ' ' order by id) from orders"

# The stacks differ only in the swap, which follows the replay.
on_pacemaker = pytest.mark.parametrize("pair", ["pacemaker"], indirect=True)


@pytest.fixture(scope="module", params=EXAMPLES)
def pair(
    request: pytest.FixtureRequest, watched: Watched, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[RealLab]:
    assert watched
    text = (ROOT / EXAMPLES[request.param]).read_text() + ARCHIVE
    with start_pair(text, tmp_path_factory.mktemp("recovery")) as lab:
        lab.run("archive", "backup", INSTANCE)
        yield lab


def have_accident(lab: RealLab) -> str:
    """Write orders into three segments, then drop a database and delete the orders; return the time between."""
    primary = lab.primary
    lab.sql(primary, "drop table if exists orders; create table orders (id int)")
    lab.sql(primary, "drop database if exists ledger")
    lab.sql(primary, "create database ledger")
    for number in (1, 2, 3):
        lab.sql(primary, f"insert into orders values ({number})")  # noqa: S608
        lab.sql(primary, "select pg_switch_wal()")
    target = lab.sql(primary, "select clock_timestamp()")
    lab.sql(primary, "drop database ledger")
    lab.sql(primary, "delete from orders; insert into orders values (-1)")
    return target


def assert_recovered(lab: RealLab) -> None:
    for node in NODES:
        assert lab.sql(node, ORDERS) == "1 2 3"
        assert lab.sql(node, "select 1", database="ledger") == "1"


@on_pacemaker
def test_a_recovery_outlasts_an_outage_of_the_repository_during_its_replay(pair: RealLab) -> None:
    restore = pair.start(*RESTORE, have_accident(pair))
    restore.wait_for(lambda: pair.execute(NODES[0], *FETCHING, status=None), "the replay")
    pair.execute("witness", "systemctl", "stop", "archive-repository")
    try:
        pausing = ("sh", "-c", "pgrep -P $(pgrep -d , -f 'tuchanka[.]fetch') -x sleep")
        restore.wait_for(lambda: pair.execute(NODES[0], *pausing, status=None).isdecimal(), "a failed fetch")
    finally:
        pair.execute("witness", "systemctl", "start", "archive-repository")
    assert restore.end() == 0, restore.output
    assert restore.says("first commit not kept:")
    assert_recovered(pair)


def test_a_damaged_backup_is_passed_over_recorded_and_replaced(pair: RealLab) -> None:
    label = json.loads(pair.run("--json", "archive", "backup", INSTANCE, "--full").stdout)["label"]
    pair.execute("witness", "find", REPOSITORY, "-path", f"*/{label}/bundle/1", "-delete")
    target, started = have_accident(pair), pair.sql(pair.primary, STARTED)
    for options in ((), ("--in-place",)):
        pair.refuse(*RESTORE, target, "--backup", label, "--keep-serving", *options, code="backup-damaged")
    assert (pair.sql(pair.primary, STARTED), pair.is_healthy()) == (started, True)
    pair.run(*RESTORE, target, "--in-place", seconds=UP_S)
    assert_recovered(pair)

    def list_later_full_backups() -> list[bool]:
        (status,) = json.loads(pair.run("--json", "archive", "status", status=None).stdout)
        return [own["damaged"] for own in status["backups"] if own["label"] >= label and own["kind"] == "full"]

    wait_for(lambda: list_later_full_backups() == [True, False], "the replacement", every=3)


def test_an_inspected_copy_takes_over_with_its_tablespaces(pair: RealLab) -> None:
    for name in ("early", "late"):
        for node in NODES:
            pair.execute(node, "install", "-d", "-o", "postgres", "-m", "700", f"/srv/{name}")
        pair.sql(pair.primary, f"create tablespace {name} location '/srv/{name}'")
        pair.sql(pair.primary, f"create table {name} tablespace {name} as select 1 as id")
        if name == "early":
            pair.run("archive", "backup", INSTANCE)
    target = have_accident(pair)
    pair.sql(pair.primary, "delete from early; delete from late")
    pair.run(*RESTORE, target, "--aside", f"{NODES[1]}:5499", seconds=UP_S)
    assert pair.execute(NODES[1], "runuser", "-u", "postgres", "--", "psql", "-Atp5499", "-c", ORDERS) == "1 2 3"
    file = pair.execute(NODES[1], "stat", "-c%i", f"/{DATA}.aside/PG_VERSION")
    pair.run(*RESTORE, target, seconds=UP_S)
    assert (pair.primary, pair.execute(NODES[1], "stat", "-c%i", f"/{DATA}/PG_VERSION")) == (NODES[1], file)
    assert_recovered(pair)
    assert [pair.sql(node, "select count(*) from early, late") for node in NODES] == ["1", "1"]
    assert pair.execute(NODES[1], "sh", "-c", f"ls -d /{DATA}.* /srv/*/{INSTANCE}* 2> /dev/null; true") == ""
    for statement in ("drop table early, late", "drop tablespace early", "drop tablespace late"):
        pair.sql(pair.primary, statement)


def test_a_recovery_that_fails_after_the_stop_leaves_the_old_data_to_go_on_with(pair: RealLab) -> None:
    target = have_accident(pair)
    started = pair.sql(pair.primary, STARTED)
    bundles = f"find {REPOSITORY} -path '*/backup/*' -name bundle"
    pair.execute("witness", "sh", "-c", f"{bundles} -exec chmod 000 {{}} +")
    try:
        failed = pair.run(*RESTORE, target, status=3, seconds=UP_S)
    finally:
        pair.execute("witness", "sh", "-c", f"{bundles} -prune -exec chmod 750 {{}} +")
    assert "✓ resume" in failed.stderr, failed.stderr
    assert pair.sql(pair.primary, STARTED) != started
    pair.sql(pair.primary, "update orders set id = id")
    assert "stopped servers" not in pair.run("status", status=None).stdout + failed.stderr
    pair.run("restore", CLUSTER, seconds=UP_S)  # it deletes a begun copy
    wait_for(pair.is_healthy, "health", every=2)
    assert [pair.sql(node, ORDERS) for node in NODES] == ["-1", "-1"]
    pair.run("archive", "verify", status=None)  # it withdraws the entries of the backups that are whole


@on_pacemaker
def test_an_archive_that_can_not_be_written_is_enough_for_a_recovery(pair: RealLab) -> None:
    target = have_accident(pair)
    pair.sql(pair.primary, "select pg_switch_wal()")
    waiting = "select count(*) from pg_ls_archive_statusdir() where name like '%.ready'"
    wait_for(lambda: pair.sql(pair.primary, waiting) == "0", "the archiving", every=1)
    pair.execute("witness", "chmod", "-R", "a-w", REPOSITORY)
    try:
        steps = json.loads(pair.run("--json", *RESTORE, target, seconds=UP_S).stdout)
    finally:
        pair.execute("witness", "chmod", "-R", "u+w", REPOSITORY)
    (result,) = (step for step in steps if step["action"] == "refill")
    assert result["last_kept"]["time"] < target.replace(" ", "T") < result["first_discarded"]["time"]
    assert "could not be archived" in result["warnings"][0]
    assert_recovered(pair)


@on_pacemaker
def test_a_killed_recovery_is_finished_after_its_replay_has_ended_unattended(pair: RealLab) -> None:
    pair.run("archive", "backup", INSTANCE)  # at a later tablespace, the replay would wait for the command
    target = have_accident(pair)
    restore = pair.start(*RESTORE, target)
    restore.wait_for(lambda: pair.execute(NODES[0], *FETCHING, status=None), "the replay")
    restore.kill()
    signal = ("sh", "-c", f"test -e /{DATA}.recovered/recovery.signal || echo ended")
    wait_for(lambda: pair.execute(NODES[0], *signal), "the end of the replay", every=1)
    pair.run(*RESTORE, target, seconds=UP_S)
    assert_recovered(pair)
