"""A declared database's own pooling and pool size, in a real PgBouncer."""

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from tests.patience import until
from tests.services.proxy_bed import NODES, POOLED, ProxyBed, can_query, connect
from tests.services.test_haproxy import ask_all, vary
from tuchanka.node.proxy import control
from tuchanka.topology.types import Topology

pytestmark = pytest.mark.slow


def declare(keys: str = "", of_proxy: str = "pool_size = 2") -> Topology:
    return vary(of_proxy, f'databases.shop = {{ owner = "app"{keys} }}')


def test_a_session_keeps_its_state_and_no_other_client_gets_it(bed: ProxyBed):
    bed.start(declare(', pooling = "session"'))
    with connect(POOLED, dbname="shop") as first, connect(POOLED, dbname="shop") as second:
        first.execute("set work_mem = '7MB'")
        shown = [session.execute("show work_mem").fetchone()[0] for session in (second, first)]
    with connect(POOLED, dbname="shop") as first, connect(POOLED, dbname="shop") as second:
        shown += [session.execute("show work_mem").fetchone()[0] for session in (second, first)]
    assert shown == ["4MB", "7MB", "4MB", "4MB"]


def test_a_pause_does_not_wait_for_sessions_and_ends_none(bed: ProxyBed):
    bed.start(declare(', pooling = "session"'))
    with (
        ThreadPoolExecutor() as pool,
        connect(POOLED, dbname="shop") as session,
        connect(POOLED) as other,
        closing(control.open_console(bed.names, POOLED)) as pausing,
        closing(control.open_console(bed.names, POOLED)) as second,
    ):
        session.execute("set work_mem = '7MB'")
        other.execute("begin")
        assert all(map(control.is_answering, (pausing, second)))  # a thread that connects changes the process's user
        paused = pool.submit(control.pause_pgbouncer, pausing, second)
        with pytest.raises(TimeoutError):
            paused.result(0.5)
        other.execute("commit")
        assert paused.result()
        asked = pool.submit(ask_all, [other])
        until(lambda: any(int(row["cl_waiting"]) for row in bed.console.ask_table("SHOW POOLS")), "a paused client")
        assert control.resume_clients(bed.console)
        assert (asked.result(), session.execute("show work_mem").fetchone()) == ({NODES["pg1"]}, ("7MB",))


@pytest.mark.parametrize("size", [1, 5])
def test_all_roles_of_a_database_share_its_own_pool_size(bed: ProxyBed, size: int):
    bed.start(declare(f", pool_size = {size}"))
    count = "select count(*), pg_sleep(0.2) from pg_stat_activity where datname = 'shop' and state = 'active'"

    def work(role: str) -> int:
        with connect(POOLED, dbname="shop", user=role) as session:
            return max(session.execute(count).fetchone()[0] for _ in range(2 * size))

    bed.server.sql("grant pg_read_all_stats to app, hr")
    with ThreadPoolExecutor(8) as pool:
        assert max(pool.map(work, 4 * ["app", "hr"])) == size
    bed.server.sql("revoke pg_read_all_stats from app, hr")


def test_a_change_of_these_keys_ends_no_transaction(bed: ProxyBed):
    bed.start(vary())
    with closing(connect(POOLED, dbname="shop")) as session:
        session.execute("begin")
        for keys in (', pooling = "session", pool_size = 3', ""):
            bed.write_files(declare(keys))
            assert bed.console.ask("RELOAD") is not None
            assert ask_all([session]) == {NODES["pg1"]}


def test_no_name_of_a_database_keeps_pgbouncer_from_starting(bed: ProxyBed):
    names = {"pgbouncer": "", "*": "", "it's": "", "é": "", "[c]": "", "1.a-B_": ", pool_size = 3"}
    tables = "".join(f"databases.{json.dumps(name)} = {{ owner = 'app'{keys} }}\n" for name, keys in names.items())
    bed.start(vary(of_instance=tables))
    sizes = {row["name"]: row["pool_size"] for row in bed.console.ask_table("SHOW DATABASES")}
    assert (sizes["1.a-B_"], can_query(POOLED)) == ("3", True)
