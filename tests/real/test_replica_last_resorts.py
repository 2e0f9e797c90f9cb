"""A delayed replica undoes DROP DATABASE, and a reporting replica takes over from nodes that are lost."""

from collections.abc import Iterator

import pytest

from tests.real.bed.driver import BED, Bed
from tests.real.bed.story import APPLY, add_far_servers, edit, open_story, play_chapters, query, wait_for_answer
from tests.real.lab import wait_for
from tests.real.test_replicas import CUT, wait_for_report
from tests.real.test_single_server import holds, kill_when

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

REPLICA, NODES, DELAY = "pg4", ("pg1", "pg2"), ', delay = "1h"'
DETACH = ("detach", REPLICA, "--yes", "prod")
TABLE = f'replicas.{REPLICA} = {{ address = "10.77.1.14", site = "dc3"{DELAY} }}\n'
# As after a failed download, until 20 s after the command has searched the archive.
BLOCK_FETCHES = """cd /usr/lib/tuchanka; rm -rf ~postgres/.wal-search; mv pgbackrest-fetch fetch
ln -s /bin/false pgbackrest-fetch
systemd-run -d sh -c 'until [ -e ~postgres/.wal-search ]; do sleep 1; done; sleep 20; mv fetch pgbackrest-fetch'"""


@pytest.fixture
def bed() -> Iterator[Bed]:
    with open_story("resorts", "pacemaker") as made:
        yield made


def archive_wal(bed: Bed) -> None:
    segment = query(bed, "pg1", "select pg_walfile_name(pg_switch_wal() - 1)")
    wait_for_answer(bed, "pg1", f"select last_archived_wal >= '{segment}' from pg_stat_archiver")  # noqa: S608


def deploy(bed: Bed) -> None:
    add_far_servers(bed, REPLICA)
    edit(bed, "witness = true\n", f"witness = true\n{TABLE}")
    edit(bed, "[archive]\n", '[archive]\narchive_timeout = "10s"\n')
    bed.tuchanka(*APPLY)


def rescue_dropped_database(bed: Bed) -> None:
    query(bed, "pg1", "create database ledger", r"\c ledger", "create table entries as select 42")
    rescue = (*DETACH, "--at", query(bed, "pg1", "select now()"))
    query(bed, "pg1", "drop database ledger")
    bed.refuse(*DETACH, "--at", "2001-01-01", code="target-passed")
    wait_for_report(bed, REPLICA, "following")
    kill_when(bed, holds(bed, REPLICA, "test -e /var/lib/postgresql/17/shop/tuchanka.rescuing"), *rescue)
    bed.run(*BED, "off", REPLICA)
    bed.run(*BED, "on", REPLICA)
    bed.tuchanka(*rescue)
    assert query(bed, REPLICA, r"\c ledger", "table entries", "insert into entries values (1)") == "42"
    assert bed.json(*rescue)["detached"]


def serve_reports(bed: Bed) -> None:
    bed.tuchanka("restore", REPLICA, "--force")
    edit(bed, DELAY, "")
    bed.tuchanka(*APPLY)
    wait_for_report(bed, REPLICA, "it streams")
    bed.refuse(*DETACH, "--disaster", "--force", code="primary-running")


def lose_both_nodes(bed: Bed) -> None:
    bed.on(REPLICA, BLOCK_FETCHES)
    bed.on("pg1", CUT % "10.77.1.14")
    query(bed, "pg1", "create table only_archived as select 7")
    archive_wal(bed)
    bed.run(*BED, "off", *NODES)
    assert "--force" in bed.refuse(*DETACH, "--disaster", code="unsupported")
    assert query(bed, REPLICA, "select to_regclass('only_archived') is null") == "t"
    shown = bed.tuchanka(*DETACH, "--disaster", "--force").stdout
    assert "second primary" in shown
    assert "archive" not in shown
    assert query(bed, REPLICA, "table only_archived", "insert into only_archived values (8)") == "7"


def return_old_nodes(bed: Bed) -> None:
    bed.run(*BED, "on", *NODES)
    marked = [holds(bed, node, "test -e /var/lib/tuchanka/superseded") for node in NODES]
    stopped = [holds(bed, node, "! pgrep -x postgres > /dev/null") for node in NODES]
    wait_for(lambda: any(has() for has in marked) and all(has() for has in stopped), "the old nodes' stop", every=2)
    bed.refuse("up", code="superseded")


def test_a_replica_undoes_a_dropped_database_and_later_replaces_lost_nodes(bed: Bed) -> None:
    play_chapters(bed, [deploy, rescue_dropped_database, serve_reports, lose_both_nodes, return_old_nodes])
