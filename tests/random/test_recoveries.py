"""Fifty recoveries of random histories: each gives exactly the commits up to its target, or leaves the old data."""

import os
from collections.abc import Iterator

import pytest

from tests.random import recoveries
from tests.random.ground import Ground, ground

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
