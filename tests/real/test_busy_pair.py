"""The recommended pair with large machines in distant sites, under the work that an idle database never does."""

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import AS_POSTGRES, DATA, INSTANCE, RealLab, wait_for
from tests.real.pairs import LARGE_AND_DISTANT, read_pair, run_trial, start_pair
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.node.pair.settings import PairFiles

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long, pytest.mark.alone]

PSQL = (*AS_POSTGRES, "psql", "-XAtq")
SESSIONS = 20
FLOOD = "select count(pg_logical_emit_message(false, 'batch', repeat('x', 1 << 20))) from generate_series(1, 400)"
"""400 MB of WAL, which the link carries in 17 s."""
IS_BEHIND = "select pg_current_wal_lsn() - flush_lsn > 50e6 from pg_stat_replication"


@pytest.fixture(scope="module")
def started(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    with start_pair(LARGE_AND_DISTANT, tmp_path_factory.mktemp("pair")) as lab:
        yield lab


@pytest.fixture
def pair(started: RealLab) -> Iterator[RealLab]:
    wait_until_synchronous(started)
    yield started
    started.repair()


def wait_until_synchronous(lab: RealLab) -> None:
    wait_for(lambda: lab.is_healthy() and read_pair(lab)["mode"] == "synchronous", "a synchronous pair", every=2)


@contextmanager
def keep_session(lab: RealLab, node: str, statements: str) -> Iterator[None]:
    with subprocess.Popen(lab.argv_on(node, *PSQL, "-c", statements), env=ENVIRONMENT) as session:
        try:
            yield
        finally:
            session.kill()


def test_all_habits_survive_a_network_outage(pair: RealLab, tmp_path: Path) -> None:
    trial = run_trial(pair, "network-outage", tmp_path, "--load", "all-habits,32MB", "--seed", "1")
    assert (trial["recovered"], trial["unattended"], trial["lost"]) == (True, True, 0), trial["failures"]


def test_a_power_loss_in_the_middle_of_heavy_work_loses_nothing(pair: RealLab, tmp_path: Path) -> None:
    trial = run_trial(pair, "power-off", tmp_path, "--load", "create-index,vacuum-full,300MB", "--seed", "1")
    assert (trial["recovered"], trial["unattended"], trial["lost"]) == (True, True, 0), trial["failures"]


def test_a_crash_with_warm_buffers_is_repaired_in_place(pair: RealLab) -> None:
    primary = pair.primary
    pair.sql(primary, "create extension pg_prewarm; create unlogged table warm ()")
    file = pair.sql(primary, "select pg_relation_filepath('warm')")
    pair.execute(primary, "truncate", "--size=900M", f"/{DATA}/{file}")  # empty pages fill the buffers without WAL
    pair.sql(primary, "select pg_prewarm('warm')")
    timeline = "select left(pg_walfile_name(pg_current_wal_lsn()), 8)"
    before, since = pair.sql(primary, timeline), pair.sql(primary, "select now()")
    with ExitStack() as sessions:
        for _ in range(SESSIONS):
            scan = "set max_parallel_workers = 0; select count(*) from warm; select pg_sleep(600)"
            sessions.enter_context(keep_session(pair, primary, scan))
        sleeping = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
        wait_for(lambda: pair.sql(primary, sleeping) == str(SESSIONS), "the scans", every=1)
        pair.execute(primary, "sh", "-c", f"kill -KILL $(head -n 1 /{DATA}/postmaster.pid)")
        is_new = f"select pg_postmaster_start_time() > '{since}'"
        wait_for(lambda: pair.execute(primary, *PSQL, "-c", is_new, status=None) == "t", "the restart", every=0.5)
    wait_until_synchronous(pair)
    assert (pair.primary, pair.sql(pair.primary, timeline)) == (primary, before)


def test_a_batch_job_keeps_the_pair_synchronous_and_the_failover_possible(pair: RealLab) -> None:
    primary, standby = pair.primary, pair.standby
    marks = ("sh", "-c", f"cat {PairFiles(INSTANCE).epoch}; ls {PairFiles(INSTANCE).kept}")
    before = pair.execute(primary, *marks)
    pair.sql(primary, f"create table batch as {FLOOD}")
    assert pair.execute(primary, *marks) == before, "the primary has been running alone"
    with keep_session(pair, primary, f"{FLOOD}; select pg_sleep(600)"):
        wait_for(lambda: pair.sql(primary, IS_BEHIND) == "t", "a backlog", every=0.2)
        pair.run("power-off", primary)
    wait_for(lambda: pair.sql(standby, "select pg_is_in_recovery()") == "f", "the failover", every=0.5)
    assert pair.sql(standby, "table batch") == "400"
    pair.run("power-on", primary)
    wait_until_synchronous(pair)
