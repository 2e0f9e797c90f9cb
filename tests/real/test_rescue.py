"""On a plain server with a real archive: the rescue of a delayed copy, and the recovery of another's subscriber."""

import asyncio
import os
from collections.abc import Iterator
from datetime import UTC

import pytest

from tests.patience import until
from tests.random import recoveries
from tests.random.ground import Ground, ground
from tests.random.recoveries import CONFIG, DATA, INSTANCE, PORT, PROGRAMS, REPOSITORY, History
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.base.times import parse_time
from tuchanka.node.archive.resolve import resolve_target
from tuchanka.node.archive.restore import Recovered, refill
from tuchanka.node.archive.target import LATEST, Target
from tuchanka.node.replica.rescue import rescue_copy, resolve_rescue
from tuchanka.node.restore.node_state import KeptInstance

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.skipif(os.geteuid() != 0, reason="needs root")]

KEPT = KeptInstance(INSTANCE, 17, PORT, {})
STOP, START = f"{PROGRAMS}/pg_ctl stop -s -D {DATA}", f"{PROGRAMS}/pg_ctl start -s -D {CONFIG} -l /dev/null"
APART = "--archive_mode=off --primary_conninfo= --recovery_min_apply_delay=4h"
WAITS = "select count(*) from pg_stat_activity where wait_event = 'RecoveryApplyDelay'"


@pytest.fixture(scope="module")
def servers() -> Iterator[Ground]:
    with ground() as made:
        yield made


@pytest.fixture
def history(servers: Ground) -> Iterator[History]:
    with servers.episode() as (node, lab):
        made = recoveries.begin(node, lab, 0)
        made.sql("create database books", "create table kept as select 1", "select pg_sleep(1)")
        yield made


def take_copy(history: History) -> None:
    history.shell(f"{STOP} && cp -a {DATA} {DATA}.late && touch {DATA}.late/standby.signal && {START}")


def archive_and_stop(history: History) -> None:
    history.sql("select pg_switch_wal()")
    history.keep_archive()
    history.shell(STOP)


def make_mistake(history: History, mistake: str) -> str:
    """Return the time before a mistake, and leave the copy where its delay holds it."""
    time = history.sql("select now()")
    history.sql(mistake)
    archive_and_stop(history)
    history.shell(f"rm -r {DATA} && mv {DATA}.late {DATA} && {START} -o '{APART}'")
    until(lambda: history.sql(WAITS) == "1", "the delay")
    history.shell(STOP)
    return time


def rescue(history: History, time: str) -> Recovered:
    node, target = history.hands.node, Target("time", parse_time(time, 0, UTC))
    recovered = asyncio.run(rescue_copy(node, KEPT, asyncio.run(resolve_rescue(node, KEPT, target, print)), print))
    history.shell(f"{START} -o '{APART}'")
    return recovered


@pytest.mark.parametrize("event", ["failover", "backup", "lost archive"])
def test_a_rescue_keeps_a_dropped_database_and_the_last_commit(history: History, event: str) -> None:
    take_copy(history)
    if event == "failover":
        history.fail_over()
    history.sql("insert into kept values (2)")
    if event == "backup":
        history.shell(f"pgbackrest --stanza={INSTANCE} --type=incr backup && sleep 2")
    time = make_mistake(history, "drop database books")
    if event == "lost archive":
        history.shell(f"chmod 0 {REPOSITORY}")
    assert rescue(history, time).warnings == ()
    assert history.sql("select count(*), pg_is_in_recovery() from kept") == "2|f"
    assert history.hands.sql(INSTANCE, "books", "select 1") == "1"


@pytest.mark.parametrize(("mistake", "warnings"), [("drop table kept", 0), ("drop database books", 1)])
def test_a_copy_that_waits_at_the_mistake_ends_there(history: History, mistake: str, warnings: int) -> None:
    take_copy(history)
    assert len(rescue(history, make_mistake(history, mistake)).warnings) == warnings
    assert history.sql("table kept") == "1"


def test_a_passed_time_and_wal_that_is_out_of_reach_are_refused(history: History) -> None:
    passed = history.sql("select now()")
    history.sql("insert into kept values (2)")
    take_copy(history)
    bulk = "insert into kept select generate_series(1, 50000)"  # more than the replay reads ahead
    history.sql("insert into kept values (3)", bulk, "select pg_switch_wal()")
    time = make_mistake(history, "drop table kept")
    with raises_code(InputError, "target-passed"):
        rescue(history, passed)
    history.shell(f"chmod 0 {REPOSITORY}")
    with raises_code(DeploymentError, "archive-unreadable"):
        rescue(history, time)


def test_a_foreign_recovery_disables_subscriptions_and_keeps_their_slots(history: History) -> None:
    history.sql("create subscription feed connection 'host=/none' publication feed with (connect = false)")
    history.sql("alter subscription feed enable")
    archive_and_stop(history)
    node = history.hands.node
    point = asyncio.run(resolve_target(node, KEPT.paths, LATEST))
    (warning,) = asyncio.run(refill(node, KEPT.paths, PORT, point, print, is_foreign=True)).warnings
    assert "feed in postgres" in warning
    history.shell(f"{START} -o '{APART}'")
    assert history.sql("select subenabled, subslotname from pg_subscription") == "f|feed"
