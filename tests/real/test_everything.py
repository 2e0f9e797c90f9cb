"""A database that has one of everything moves between versions of PostgreSQL while a client writes into every table.

The servers have no cluster around them. Nothing of the client may be refused but in the cut, both sides are equal
afterwards, and what the move made is gone in the end.
"""

import asyncio
import sys
from contextlib import AbstractAsyncContextManager
from itertools import pairwise
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.everything import MAKE, SCHEMA, Client, extension, writing
from tests.real.servers import NODE, errors, instances, serve, servers, start
from tests.users_psql import psql, session
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.moves import engine
from tuchanka.manage.moves.hand_over import SAME_TEXT
from tuchanka.manage.moves.plan import begin_move, examine, find_request
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.statements import USER_TABLES
from tuchanka.node.postgres import pg_ctl
from tuchanka.postgres import pg_upgrade
from tuchanka.stacks.common.instance import initdb
from tuchanka.topology.instance import Instance

pytestmark = [pytest.mark.lab, pytest.mark.long]

# Debian may have an 18 that can't read what newer releases of older versions write: see ``pg_upgrade.check_release``.
FORGET_VERSIONS = """
set allow_system_table_mods = on;
update pg_attribute set attoptions = null where array_to_string(attoptions, ' ') ~ '^pg_attver=[0-9]+$';
-- They hold values of such columns.
delete from pg_statistic;
"""
# Whether an identity, a trigger, a setting or a sequence that nobody uses has come back as it was.
AS_IT_WAS = """
select 'untouched ' || last_value || is_called from untouched union all
 select 'restarted ' || last_value || is_called from restarted union all
 select 'set_false ' || last_value || is_called from set_false union all
 select 'set_true ' || last_value || is_called from set_true union all
 select 'identity of ' || oid::regclass || ' ' || relreplident::text from pg_class
  where relkind = 'r' and relpersistence = 'p' and oid >= 16384 union all
 select 'row security of ' || oid::regclass from pg_class where relforcerowsecurity union all
 select 'trigger ' || tgname || ' ' || tgenabled::text from pg_trigger where not tgisinternal union all
 select 'settings ' || setconfig::text from pg_db_role_setting join pg_database d on d.oid = setdatabase
  where datname = 'shop' order by 1;
"""


def client(lab: Lab) -> AbstractAsyncContextManager[Client]:
    """A client of all servers."""

    async def run(argv: list[str], stdin: bytes) -> Completed:
        return await lab.machine(NODE).run(argv, stdin=stdin, user="postgres", check=False)

    return writing(run, [("192.168.99.11", instance.port) for instance in instances(lab)])


async def fill(lab: Lab, instance: Instance) -> None:
    """Make the database with one of everything."""
    node = lab.machine(NODE)
    await node.put(extension([one.postgresql for one in instances(lab)]))
    await psql(node, instance.port, MAKE)
    await psql(node, instance.port, SCHEMA, database="shop")


async def move(lab: Lab, name: str, to: str) -> Move:
    """Copy the database, and let it be followed."""
    asked = await find_request(lab, f"{name}.shop", to)
    refused = [point for point in await examine(asked) if point.weight == "no"]
    assert refused == []
    return await engine.follow(lab, await begin_move(lab, asked), Silent())


async def forth_and_back(lab: Lab, name: str, to: str, writer: Client) -> None:
    """Move the database, return it, move it again, and end the move; whatever differs fails the test."""
    moving = await move(lab, name, to)
    for _ in range(3):
        await writer.goes_on()
        moving, handed = await engine.hand(lab, moving, 30.0, Silent())
        assert handed.differences == ()
        assert handed.rows > 100
    await writer.goes_on()
    rows, differences = await engine.compare_served(lab, moving, Silent())
    assert (rows > 100, differences) == (True, ())
    await engine.finish(lab, moving)


async def state(lab: Lab, name: str) -> list[str]:
    instance = lab.topology.clusters[0].instance(name)
    found = (await psql(lab.machine(NODE), instance.port, AS_IT_WAS, database="shop")).stdout.splitlines()
    # An identity that was an index and has lost it is the same as none, and can't be set again.
    return [line for line in found if "identity of dropped " not in line]


def travel(folder: Path, *path: int) -> None:
    """Move the database along these versions, each time forth and back and forth, while a client writes."""

    async def go(lab: Lab) -> None:
        home = f"v{path[0]}"
        await fill(lab, lab.topology.clusters[0].instance(home))
        before = await state(lab, home)
        async with client(lab) as writer:
            await writer.goes_on()
            for one, other in pairwise(path):
                await forth_and_back(lab, f"v{one}", f"v{other}", writer)
                assert sorted(writer.refused) == []
                assert await state(lab, f"v{other}") == before
        instance = lab.topology.clusters[0].instance(f"v{path[-1]}")
        kept = (await psql(lab.machine(NODE), instance.port, "select n from written;", database="shop")).stdout
        assert writer.acknowledged <= set(map(int, kept.split()))

    with servers(folder, sorted({*path})) as lab:
        try:
            asyncio.run(go(lab))
        finally:
            for one in instances(lab):
                sys.stdout.write(f"{one.name}:\n{asyncio.run(errors(lab, one))}\n")


def test_one_of_everything_moves_from_each_version_to_each_other(tmp_path: Path, watched: Watched) -> None:
    assert watched
    travel(tmp_path, 15, 17, 18, 15)


async def rows(lab: Lab, instance: Instance) -> list[str]:
    """Return a hash of every table."""
    async with session(lab.machine(NODE), instance.port, "shop") as asking:
        tables = await asking.ask(SAME_TEXT + USER_TABLES)
        hashed = "select '{0}', count(*), sum(hashtextextended(one::text, 0)) from only {0} one;"
        return await asking.ask("".join(hashed.format(table) for table in tables), timeout=300)


async def link(lab: Lab, old: Instance, new: Instance) -> None:
    """Turn the stopped server's data into that of the new version, which is served then."""
    node = lab.machine(NODE)
    for database in ("postgres", "template1", "shop") if new.postgresql == 18 else ():
        await psql(node, old.port, FORGET_VERSIONS, database=database)
    await pg_ctl.stop(node, old.paths)
    await pg_upgrade.make_work_folder(node, new.paths)
    await node.run(["rm", "-rf", new.paths.data])
    await initdb(node, new.paths, "C.UTF-8")
    await pg_upgrade.link(node, old.paths, new.paths)
    await start(lab, new)
    await pg_upgrade.update_extensions(node, new.paths, new.port)
    for command in pg_upgrade.analyze(new.paths, new.port):
        await node.run(command, user="postgres", timeout=300)


def test_one_of_everything_is_upgraded_in_place_along_each_path(tmp_path: Path, watched: Watched) -> None:
    assert watched

    async def go(lab: Lab) -> None:
        for path in ((15, 17, 18), (15, 18)):
            for one in instances(lab):
                await pg_ctl.stop(lab.machine(NODE), one.paths, check=False)
            versions = [lab.topology.clusters[0].instance(f"v{version}") for version in path]
            await serve(lab, versions[0])
            await fill(lab, versions[0])
            for old, new in pairwise(versions):
                async with client(lab) as writer:
                    await writer.goes_on()
                assert sorted(writer.refused) == []
                before = (await state(lab, old.name), await rows(lab, old))
                await link(lab, old, new)
                assert (await state(lab, new.name), await rows(lab, new)) == before

    with servers(tmp_path, (15, 17, 18)) as lab:
        asyncio.run(go(lab))
