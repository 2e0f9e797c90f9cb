"""What a move does beside clients that keep it waiting, or change what it can't take along."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractContextManager, asynccontextmanager, nullcontext
from typing import Any

import pytest

from tests.real.conftest import Watched
from tests.real.servers import NODE, ask, instances, servers, start
from tests.users_psql import session
from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Note, Silent
from tuchanka.manage.moves import engine, hand_over, record
from tuchanka.manage.moves.copying import remove
from tuchanka.manage.moves.hand_over import compare_rows, pin_together, sessions_with
from tuchanka.manage.moves.plan import begin_move, find_request
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import side_of
from tuchanka.manage.moves.statements import OURS
from tuchanka.node.postgres import pg_ctl
from tuchanka.postgres import pg_upgrade

pytestmark = [pytest.mark.lab, pytest.mark.apart]

SHOP = """
create table keyless (a int, b text); insert into keyless select g, 'row' from generate_series(1, 1000) g;
create table kept (a int primary key); create sequence numbers; select setval('numbers', 50, false);
create unlogged table cache (a int);
"""
# What is copied into it takes a minute.
SLOW = """
create function slow() returns boolean language plpgsql as $$ begin
 if current_setting('session_replication_role') = 'replica' then perform pg_sleep(0.06); end if; return true; end $$;
alter table keyless add constraint slow check (public.slow());
"""
SLOTS = "select slot_name from pg_replication_slots;\n"


class Told:
    """A progress that keeps what it is told."""

    def __init__(self) -> None:
        self.notes = list[str]()

    def step(self, stage: str, node: str = "") -> AbstractContextManager[Note]:
        assert stage or node
        return nullcontext(self.notes.append)

    async def says(self, words: str) -> None:
        async def said() -> bool:
            return any(words in note for note in self.notes)

        await wait_until(said, deadline_s=120, what=words, why_not=lambda: "; ".join(self.notes[-3:]))


@pytest.fixture(scope="module")
def lab(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    assert watched
    with servers(tmp_path_factory.mktemp("lab"), (15, 17)) as made:
        yield made


def at(lab: Lab, name: str, database: str) -> Any:
    """A session with the server of an instance."""
    return session(lab.machine(NODE), lab.topology.clusters[0].instance(name).port, database)


@asynccontextmanager
async def shop(lab: Lab) -> AsyncIterator[Move]:
    """A move of a small database that was begun; whatever is left of it and its database goes afterwards."""
    await ask(lab, "v15", "create database shop;\n", "postgres")
    await ask(lab, "v15", SHOP)
    move = await begin_move(lab, await find_request(lab, "v15.shop", "v17"))
    try:
        yield move
    finally:
        if kept := record.known(lab.path, move.name):
            await engine.finish(lab, kept)
        for one in instances(lab):
            await ask(lab, one.name, "drop database if exists shop with (force);\n", "postgres")
            assert await ask(lab, one.name, SLOTS, "postgres") == []


def test_nobody_queues_behind_a_table_that_is_read_for_long(lab: Lab) -> None:
    async def go() -> None:
        async with shop(lab) as move, at(lab, "v15", "shop") as reader:
            await reader.ask("begin; select count(*) from keyless;")
            told = Told()
            copying = asyncio.create_task(engine.follow(lab, move, told))
            await told.says("identity of public.keyless")
            # Each writes although the lock that the move needs is wanted again and again.
            for _ in range(5):
                await ask(lab, "v15", "set statement_timeout = '10s'; update keyless set b = 'written' where a = 1;")
            assert not copying.done()
            await reader.ask("commit;")
            await copying

    asyncio.run(go())


def test_it_says_whose_transaction_it_waits_for_whichever_database_that_is_in(lab: Lab) -> None:
    async def go() -> None:
        async with shop(lab) as move, at(lab, "v15", "postgres") as writer:
            await writer.ask("begin; select pg_current_xact_id();")
            told = Told()
            copying = asyncio.create_task(engine.follow(lab, move, told))
            await told.says("waits for postgres in postgres, whose transaction is open")
            await writer.ask("commit;")
            standing = await engine.standing(lab, await copying)
            # The tables of its owner, and none of the move's.
            assert (standing.left, standing.tables) == (0, 2)

    asyncio.run(go())


def test_a_writer_at_the_target_does_not_make_the_cut_longer(lab: Lab) -> None:
    async def go() -> None:
        async with shop(lab) as move, at(lab, "v17", "postgres") as writer:
            following = await engine.follow(lab, move, Silent())
            await writer.ask("begin; select pg_current_xact_id();")
            told = Told()
            cutting = asyncio.create_task(engine.hand(lab, following, 20.0, told))
            await told.says("waits for postgres in postgres, whose transaction is open")
            # Meanwhile clients are served as before.
            await ask(lab, "v15", "insert into kept values (1);")
            await writer.ask("commit;")
            _, handed = await cutting
            assert handed.differences == ()
            assert await ask(lab, "v17", "select nextval('numbers');") == ["50"]

    asyncio.run(go())


def test_a_table_that_is_emptied_after_the_cut_does_not_count_as_a_difference(lab: Lab) -> None:
    async def go() -> None:
        async with shop(lab) as move:
            following = await engine.follow(lab, move, Silent())
            old, new = await engine.sides(lab, following)
            async with sessions_with(old, ["shop"]) as there, sessions_with(new, ["shop"]) as here:
                await pin_together(old, "shop", there.databases["shop"], here.databases["shop"])
                sessions = {"v15": there.databases["shop"], "v17": here.databases["shop"]}
                assert await compare_rows("shop", sessions) == (1000, ())
                # Neither waits for the comparison, nor is it taken for a loss.
                await ask(lab, "v17", f"{OURS}set statement_timeout = '20s'; truncate public.keyless;")
                assert await compare_rows("shop", sessions) == (1000, ())

    asyncio.run(go())


@pytest.mark.parametrize(
    ("made", "removed", "words"),
    [
        ("select lo_create(5);", "select lo_unlink(5);", "large objects"),
        ("insert into cache values (1);", "delete from cache;", "rows in public.cache"),
    ],
)
def test_what_would_be_lost_with_the_cut_keeps_the_source_serving(
    lab: Lab, made: str, removed: str, words: str
) -> None:
    async def go() -> None:
        async with shop(lab) as move:
            following = await engine.follow(lab, move, Silent())
            await ask(lab, "v15", made)
            with pytest.raises(DeploymentError, match=words):
                await engine.hand(lab, following, 20.0, Silent())
            assert await ask(lab, "v15", "select datconnlimit from pg_database where datname = 'shop';") == ["-1"]
            await ask(lab, "v15", removed)
            moved, _ = await engine.hand(lab, record.find(lab.path, move.name), 20.0, Silent())
            assert moved.serving == "v17"

    asyncio.run(go())


def test_the_slots_of_a_copy_that_is_given_up_go_with_it(lab: Lab) -> None:
    async def go() -> None:
        node, (_, target) = lab.machine(NODE), instances(lab)
        async with shop(lab) as move:
            await ask(lab, "v15", SLOW)
            copying = asyncio.create_task(engine.follow(lab, move, Silent()))

            async def copies() -> bool:
                return any("_sync_" in slot for slot in await ask(lab, "v15", SLOTS, "postgres"))

            await wait_until(copies, deadline_s=120, what="the copy of a table")
            copying.cancel()
            await asyncio.gather(copying, return_exceptions=True)
            # As the end of an upgrade does: first the new servers go, then all that was made for them.
            await pg_ctl.stop(node, target.paths)
            await engine.strip(lab, move)
            record.forget(lab.path, move)
            assert await ask(lab, "v15", SLOTS, "postgres") == []
            await start(lab, target)
            await remove(await side_of(lab, "v17"), ["shop"])

    asyncio.run(go())


def test_a_job_of_the_target_stays_and_one_that_comes_back_is_the_same(lab: Lab) -> None:
    async def go() -> None:
        sides = []
        for one in instances(lab):
            await pg_ctl.stop(lab.machine(NODE), one.paths)
            await start(lab, one, settings="-c shared_preload_libraries=pg_cron")
            await ask(lab, one.name, "create extension pg_cron;", "postgres")
            sides.append(await side_of(lab, one.name))
        old, new = sides
        await ask(lab, "v15", "create database shop;", "postgres")
        await ask(lab, "v17", "create database shop;\ncreate database own;", "postgres")
        await ask(lab, "v15", "select cron.schedule_in_database('look', '@hourly', 'select 1', 'shop');", "postgres")
        await ask(lab, "v17", "select cron.schedule_in_database('look', '@daily', 'select 2', 'own');", "postgres")
        for source, target in ((old, new), (new, old)):
            going = await hand_over.active_jobs(source, ["shop"])
            await ask(lab, source.name, hand_over.let_jobs_rest(["shop"]), "postgres")
            await hand_over.wake_jobs(target, going)
        names = "select jobname, database, command, active from cron.job order by 2, 1;"
        assert await ask(lab, "v15", names, "postgres") == ["look|shop|select 1|t"]
        assert await ask(lab, "v17", names, "postgres") == ["look|own|select 2|t", "look of shop|shop|select 1|f"]
        for name in ("v15", "v17"):
            await ask(lab, name, "drop extension pg_cron;\ndrop database shop with (force);", "postgres")

    asyncio.run(go())


def test_what_an_upgrade_with_pg_upgrade_leaves_behind_is_known(lab: Lab) -> None:
    async def go() -> None:
        node, (old, new) = lab.machine(NODE), instances(lab)
        for one in (old, new):
            await ask(lab, one.name, "select pg_create_logical_replication_slot('feed', 'pgoutput');", "postgres")
        try:
            assert await pg_upgrade.lost(node, old.paths, old.port) == ("slot feed",)
            assert await pg_upgrade.lost(node, new.paths, new.port) == ()
        finally:
            for one in (old, new):
                await ask(lab, one.name, "select pg_drop_replication_slot('feed');", "postgres")

    asyncio.run(go())
