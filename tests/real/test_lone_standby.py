"""A copy with a logical slot recovers outside the cluster, as for a rejoin and for ``restore --standalone``."""

# ruff: noqa: S608 - the test writes every statement

import asyncio
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.servers import NODE, instances, servers
from tuchanka.base.errors import CommandFailed
from tuchanka.cluster.deployment.model import Lab
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.recover import make_standby, recover, replay_all_wal
from tuchanka.stacks.pacemaker.restore.standalone import SETTINGS

pytestmark = pytest.mark.lab


@pytest.fixture
def plain(watched: Watched, tmp_path: Path) -> Iterator[Lab]:
    assert watched
    with servers(tmp_path, [17]) as lab:
        run(lab, "sql 'alter system set wal_level = logical'; ctl stop; ctl start")
        run(lab, """sql "create table t (n int)" "select pg_create_logical_replication_slot('cdc', 'pgoutput')" """)
        yield lab


def run(lab: Lab, script: str) -> str:
    (instance,) = instances(lab)
    paths = instance.paths
    head = f"""PATH={paths.programs}:$PATH data={paths.data}; export PGPORT={instance.port}
sql() {{ printf '%s;\\n' "$@" | psql -XAtq -v ON_ERROR_STOP=1; }}
ctl() {{ pg_ctl -s -t 300 -D {paths.config} -l {paths.log} "$@"; }}
"""
    return asyncio.run(lab.machine(NODE).run(["sh", "-ec", head + script], user="postgres")).stdout.strip()


def replay(lab: Lab) -> None:
    node, paths = lab.machine(NODE), instances(lab)[0].paths

    async def start(limits: str) -> None:
        await pg_ctl.start_lone_standby(node, paths, settings=SETTINGS + limits)

    asyncio.run(make_standby(node, paths))
    asyncio.run(replay_all_wal(node, paths, start, partial(pg_ctl.stop, node, paths, check=False)))


def test_a_copy_that_never_accepts_a_login_recovers_and_is_promoted(plain: Lab):
    """A checkpoint during a transaction with many subtransactions keeps a standby from accepting logins."""
    batch = " ".join(["'savepoint s' 'insert into t values (0)'"] * 70)
    run(plain, f"sql 'insert into t values (1)' begin {batch} checkpoint \"\\! pg_ctl stop -m immediate -D $data\"")
    for _ in range(2):  # PostgreSQL checks the slots only after a crash recovery
        asyncio.run(recover(plain.machine(NODE), instances(plain)[0].paths))
        assert "shut down in recovery" in run(plain, "pg_controldata $data")
    replay(plain)
    assert "rejecting" in run(plain, "pg_isready || :")
    promote = "ctl promote; until pg_isready -q; do sleep 0.1; done"
    assert run(plain, f"{promote}; sql 'table t' 'select slot_name from pg_replication_slots'").split() == [
        "1",
        "cdc",
    ]


def test_wal_that_raises_a_limit_is_replayed(plain: Lab):
    run(plain, "ctl stop; cp -a $data $data.then; ctl start -o '-c max_connections=333'")
    run(plain, "sql 'insert into t values (1)'; ctl stop; ctl start; sql 'insert into t values (2)'; ctl stop")
    run(plain, "cp $data/pg_wal/0* $data.then/pg_wal; rm -r $data; mv $data.then $data")
    replay(plain)
    assert run(plain, "ctl promote; sql 'select count(*) from t'") == "2"


@pytest.mark.parametrize(
    ("damage", "words"),
    [
        pytest.param("echo damage > $data/pg_replslot/cdc/state", "pg_ctl start", id="slot"),
        pytest.param("rm $data/pg_wal/0*", "the WAL of its last checkpoint", id="wal", marks=pytest.mark.long),
    ],
)
def test_a_crashed_standby_that_cannot_start_is_a_failure(plain: Lab, damage: str, words: str):
    run(plain, f"ctl stop; touch $data/standby.signal; ctl start; ctl stop -m immediate; {damage}")
    with pytest.raises(CommandFailed, match=words):
        replay(plain)
    assert "no server running" in run(plain, "pg_ctl status -D $data || :")
