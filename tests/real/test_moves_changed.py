"""What people have made, and change while it moves: it comes along, or the move says in words that it doesn't."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from tests.real.conftest import Watched
from tests.real.servers import NODE, ask, instances, servers
from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, InputError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.moves import engine, hand_over, record
from tuchanka.manage.moves.global_objects import let_follow
from tuchanka.manage.moves.plan import begin_move, examine, find_request
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.statements import OURS, drop_slots
from tuchanka.manage.upgrade.by_hand import ByHand, set_by_hand, with_changes
from tuchanka.node.postgres.psql import psql

# Not `apart`, though it has servers of its own: so the two runs of scripts/test end at about the same time.
pytestmark = pytest.mark.lab

EMPTY = """
select format('drop database %I with (force)', datname)
 from pg_database where datname !~ '^(postgres|template.)$' \\gexec
select format('drop role %I', rolname) from pg_roles where rolname !~ '^(postgres|replicator|pg_.*)$' \\gexec
"""
HOLE = """for the shop. Made with:
ALTER ROLE app SUPERUSER;
CREATE ROLE app;
\\! touch /tmp/hole
and never more."""


@pytest.fixture(scope="module")
def lab(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    assert watched
    with servers(tmp_path_factory.mktemp("lab"), (15, 17)) as made:
        yield made


@asynccontextmanager
async def world(lab: Lab, *statements: str, inside: str = "", database: str = "shop") -> AsyncIterator[None]:
    """Something on the first server; afterwards both are as empty as before."""
    await ask(lab, "v15", "".join(f"{one};\n" for one in (*statements, f"create database {database}")), "postgres")
    await ask(lab, "v15", inside, database)
    try:
        yield
    finally:
        for move in record.read_all(lab.path):
            await engine.finish(lab, await engine.settle(lab, move))
        for one in instances(lab):
            await ask(lab, one.name, EMPTY, "postgres")


async def begin(lab: Lab, what: str = "v15.shop") -> Move:
    return await engine.follow(lab, await begin_move(lab, await find_request(lab, what, "v17")), Silent())


class Killed(BaseException):
    """What nothing catches."""


class KilledAt(Silent):
    """A progress in which the command is killed as soon as a step begins."""

    def __init__(self, stage: str) -> None:
        self.stage = stage

    def step(self, stage: str, node: str = ""):  # type: ignore[no-untyped-def]
        if stage == self.stage:
            raise Killed
        return super().step(stage, node)


def test_one_side_serves_after_a_kill_also_where_a_database_was_closed_by_its_owner(lab: Lab) -> None:
    async def go() -> None:
        async with world(
            lab, "create database retired connection limit 0", inside="create table t (a int primary key);"
        ):
            move = await begin(lab, "v15")
            with pytest.raises(Killed):
                await engine.hand(lab, move, 20.0, KilledAt("turn round"))
            limits = "select datname, datconnlimit from pg_database where datname in ('shop', 'retired') order by 1;"
            assert await ask(lab, "v17", limits, "postgres") == ["retired|0", "shop|-1"]
            await ask(lab, "v17", "insert into t values (1);")
            with pytest.raises(CommandFailed, match="not currently accepting connections"):
                await ask(lab, "v15", "insert into t values (2);")  # as a superuser
            move = await engine.settle(lab, record.find(lab.path, "v15"))
            assert move.serving == "v17"
            assert await ask(lab, "v15", limits, "postgres") == ["retired|0", "shop|0"]
            await engine.finish(lab, move)
            assert await ask(lab, "v17", "table t;") == ["1"]

    asyncio.run(go())


def test_a_comparison_with_a_side_that_does_not_follow_ends_without_a_lock(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def go() -> None:
        async with world(lab, inside="create table t (a int primary key);"):
            move = await begin(lab)
            assert await engine.compare_served(lab, move, Silent()) == (0, ())
            for side in ("v17", "v15"):
                await ask(lab, side, "insert into t values (1);")
            monkeypatch.setattr(hand_over, "ANSWER_S", 1)
            monkeypatch.delattr(hand_over, "LOCK")
            with pytest.raises(DeadlineExceeded, match="the replication of shop"):
                await engine.compare_served(lab, move, Silent())

    asyncio.run(go())


def test_a_side_that_somebody_has_opened_is_not_removed(lab: Lab) -> None:
    async def go() -> None:
        async with world(lab):
            move = await begin(lab)
            await ask(lab, "v17", "alter database shop connection limit -1;", "postgres")
            with pytest.raises(DeploymentError, match="accepts clients in shop, whose writes would be lost"):
                await engine.finish(lab, move)
            node, port = lab.machine(NODE), instances(lab)[1].port
            await psql(node, port, let_follow(["shop"]))

    asyncio.run(go())


def test_the_only_copy_of_a_database_is_not_removed(lab: Lab) -> None:
    async def go() -> None:
        async with world(lab, inside="create table t (a int primary key); insert into t values (1);"):
            move = await begin(lab)
            await ask(lab, "v17", f"{OURS}alter subscription tuchanka_move disable;")
            await ask(lab, "v15", f"{drop_slots(['shop'])}drop database shop with (force);", "postgres")
            with pytest.raises(
                DeploymentError, match="no longer has shop, and v17 may have the only copy of its rows"
            ):
                await engine.finish(lab, move)
            with pytest.raises(DeploymentError, match="no longer has shop"):
                await engine.follow(lab, move, Silent())
            assert await ask(lab, "v17", "table t;") == ["1"]
            await ask(lab, "v15", "create database shop;", "postgres")

    asyncio.run(go())


def test_a_database_is_in_one_move_at_a_time(lab: Lab) -> None:
    async def go() -> None:
        async with world(lab):
            await begin_move(lab, await find_request(lab, "v15.shop", "v17"))
            with pytest.raises(InputError, match=r"v15\.shop is still being moved from v15 to v17"):
                await find_request(lab, "v15", "v17")

    asyncio.run(go())


def test_what_was_made_since_an_upgrade_began_is_not_left_behind(lab: Lab) -> None:
    async def go() -> None:
        async with world(lab):
            request = await find_request(lab, "v15", "v17@17")
            move = await engine.follow(lab, await begin_move(lab, request), Silent())
            await ask(lab, "v15", "create database late;\ncreate table notes (a int);", "postgres")
            try:
                with pytest.raises(
                    DeploymentError, match=r"has the database late, the table public\.notes in postgres, which"
                ):
                    await engine.hand(lab, move, 20.0, Silent())
            finally:
                await ask(lab, "v15", "drop table notes;\ndrop database late;", "postgres")
            move, _ = await engine.hand(lab, move, 20.0, Silent())
            assert move.serving == "v17@17"

    asyncio.run(go())


def test_the_name_of_a_database_is_no_connection_string(lab: Lab) -> None:
    async def go() -> None:
        async with world(lab, 'create database "dbname=shop"'):
            await ask(lab, "v15", "create table t as select current_database()::text;", "dbname=shop")
            await engine.hand(lab, await begin(lab, "v15.dbname=shop"), 20.0, Silent())
            assert await ask(lab, "v17", "table t;", "dbname=shop") == ["dbname=shop"]

    asyncio.run(go())


def test_roles_and_settings_come_along_as_they_are_at_the_cut(lab: Lab) -> None:
    made = ("create role app login password 'old'", "create role staff", f"comment on role app is $${HOLE}$$")
    changes = """
alter role app password 'new'; alter role app set statement_timeout = '7s'; grant staff to app;
create role colleague login password 'c' in role staff; alter database shop set search_path = "$user", shop;
alter database shop connection limit 42; revoke connect on database shop from public;
grant connect on database shop to staff; alter role app in database shop set work_mem = '9MB';
"""
    said = """
select rolname, rolsuper, rolpassword, shobj_description(oid, 'pg_authid'),
  array(select roleid::regrole::text from pg_auth_members where member = a.oid)
 from pg_authid a where rolname in ('app', 'staff', 'colleague') order by 1;
select datconnlimit, array(select one::text from unnest(datacl) one where one::text !~ '^replicator=' order by 1)
 from pg_database where datname = 'shop';
select setrole::regrole, setconfig from pg_db_role_setting where setrole <> 'replicator'::regrole order by 1, 2;
"""

    async def go() -> None:
        async with world(lab, *made, inside="create table t (a int primary key); grant select on t to staff;"):
            move = await begin(lab)
            await ask(lab, "v15", changes)
            before = await ask(lab, "v15", said, "postgres")
            move, _ = await engine.hand(lab, move, 20.0, Silent())
            assert await ask(lab, "v17", said, "postgres") == before
            assert move.kept == ()
            # And what is changed from now on comes back.
            await ask(
                lab, "v17", "alter role app password 'newer'; revoke staff from app; drop role colleague;", "postgres"
            )
            await ask(lab, "v17", "alter database shop reset search_path;", "postgres")
            before = await ask(lab, "v17", said, "postgres")
            await engine.hand(lab, move, 20.0, Silent())
            assert await ask(lab, "v15", said, "postgres") == before

    asyncio.run(go())


@pytest.mark.long
def test_a_role_of_both_sides_gets_what_it_lacks_and_keeps_its_password(lab: Lab) -> None:
    roles = ["create role app login password 'x'", "create role staff"]

    async def go() -> None:
        async with world(lab, *roles, "alter role app set search_path = shop", "grant staff to app"):
            await ask(lab, "v17", "".join(f"{one};\n" for one in roles), "postgres")
            told = [point.what for point in await examine(await find_request(lab, "v15.shop", "v17"))]
            assert 'has roles that the move grants additional privileges: "staff" to "app"' in told
            move, _ = await engine.hand(lab, await begin(lab), 20.0, Silent())
            assert move.kept == ("role app keeps its own password",)
            assert await ask(lab, "v17", "select pg_has_role('app', 'staff', 'member');") == ["t"]
            settings = "select setrole::regrole, setconfig from pg_db_role_setting where setdatabase <> 0;"
            assert await ask(lab, "v17", settings) == ["app|{search_path=shop}"]

    asyncio.run(go())


def test_definitions_in_another_encoding_arrive_as_they_are(lab: Lab) -> None:
    async def go() -> None:
        async with world(lab):
            await ask(lab, "v15", "create database alt encoding 'LATIN1' locale 'C' template template0;", "postgres")
            made = """
create type größe as enum ('groß'); create table "Straßen" (id int primary key, s größe default 'groß');
insert into "Straßen" values (1);
"""
            # Said here: with a psql that doesn't say it, the bytes of UTF-8 would go there and back unharmed.
            in_utf8 = "set client_encoding = 'UTF8';"
            await ask(lab, "v15", in_utf8 + made, "alt")
            _, handed = await engine.hand(lab, await begin(lab, "v15.alt"), 20.0, Silent())
            assert (handed.rows, handed.differences) == (1, ())
            assert await ask(lab, "v17", f'{in_utf8} table "Straßen";', "alt") == ["1|groß"]

    asyncio.run(go())


@pytest.mark.long
def test_the_columns_of_a_child_keep_their_order(lab: Lab) -> None:
    inside = """
create table parent (a int, b text default 'x' check (b <> 'q'), c int generated always as (a * 2) stored);
create table one (own int primary key, a int, b text check (b <> 'q'), c int generated always as (a * 2) stored);
alter table one alter column b set default 'x', add constraint parent_b_check check (b <> 'q');
alter table one inherit parent;
create table two (own int) inherits (parent); alter table parent add column later int default 3 not null;
insert into one values (1, 2, 'three', default, 4); insert into two values (1, 'two', default, 4, 5);
"""
    said = """
select attrelid::regclass, attname, attislocal, attinhcount, attnotnull, pg_get_expr(adbin, adrelid)
 from pg_attribute left join pg_attrdef on adrelid = attrelid and adnum = attnum
 where attrelid in ('one'::regclass, 'two'::regclass) and attnum > 0 order by attrelid::regclass::text, attnum;
select conrelid::regclass, conname, conislocal, coninhcount from pg_constraint where contype = 'c' order by 1, 2;
"""

    async def go() -> None:
        async with world(lab, inside=inside):
            before = await ask(lab, "v15", said)
            _, handed = await engine.hand(lab, await begin(lab), 20.0, Silent())
            assert (handed.rows, handed.differences) == (2, ())
            assert await ask(lab, "v17", said) == before

    asyncio.run(go())


@pytest.mark.parametrize(
    "statement",
    [
        pytest.param("create unique index concurrently made on t (a)", marks=pytest.mark.long),
        pytest.param("drop index concurrently old", marks=pytest.mark.long),
        "alter table p detach partition p1 concurrently",
    ],
)
def test_what_is_done_in_several_steps_is_refused_before_the_first(lab: Lab, statement: str) -> None:
    inside = """
create table t (id int primary key, a int); create index old on t (a);
create table p (a int) partition by list (a); create table p1 partition of p for values in (1);
"""
    state = "select indexrelid::regclass, indisvalid from pg_index where indrelid = 't'::regclass order by 1;"
    state += "select inhrelid::regclass, inhdetachpending from pg_inherits where inhparent = 'p'::regclass;"

    async def go() -> None:
        async with world(lab, inside=inside):
            before = await ask(lab, "v15", state)
            await begin(lab)
            with pytest.raises(CommandFailed, match="is being moved"):
                await ask(lab, "v15", f"{statement};")
            assert await ask(lab, "v15", state) == before

    asyncio.run(go())


@pytest.mark.long
def test_an_audit_of_changes_notes_nothing_of_a_move(lab: Lab) -> None:
    inside = """
create table noted (id serial primary key, tag text); create table t (id int primary key, p int references t);
create function note() returns event_trigger language plpgsql
 as 'begin insert into public.noted (tag) values (tg_tag); end';
create event trigger audit on ddl_command_end execute function note(); alter event trigger audit enable always;
create table t2 (id int primary key);
"""
    audit = "select tag from noted; select evtname, evtenabled from pg_event_trigger;"

    async def go() -> None:
        async with world(lab, inside=inside):
            move, handed = await engine.hand(lab, await begin(lab), 20.0, Silent())
            assert handed.differences == ()
            await engine.finish(lab, move)
            assert await ask(lab, "v17", audit) == ["CREATE TABLE", "audit|A"]

    asyncio.run(go())


@pytest.mark.long
def test_a_read_only_database_moves_and_stays_so(lab: Lab) -> None:
    async def go() -> None:
        async with world(lab, inside="create table t (id int primary key); insert into t values (1);"):
            await ask(lab, "v15", "alter database shop set default_transaction_read_only = on;", "postgres")
            move, _ = await engine.hand(lab, await begin(lab), 20.0, Silent())
            assert await ask(lab, "v17", "show default_transaction_read_only; table t;") == ["on", "1"]
            await engine.hand(lab, move, 20.0, Silent())
            assert await ask(lab, "v15", "show default_transaction_read_only; table t;") == ["on", "1"]

    asyncio.run(go())


@pytest.mark.long
def test_a_time_limit_for_clients_does_not_end_the_copy_of_a_table(lab: Lab) -> None:
    async def go() -> None:
        async with world(
            lab, inside="create table t as select g, repeat('x', 99) from generate_series(1, 300000) g;"
        ):
            await ask(
                lab, "v15", "alter table t add primary key (g); alter database shop set statement_timeout = '20ms';"
            )
            assert (await begin(lab)).state == "following"

    asyncio.run(go())


@pytest.mark.long
def test_a_materialized_view_is_filled_before_clients_come(lab: Lab) -> None:
    """It can't be filled while its database is open; on the old server it can."""
    view = """
create materialized view v as
 select 1 / case when datconnlimit = 0 or version() like 'PostgreSQL 15%' then 1 else 0 end
 from pg_database where datname = current_database();
"""

    async def go() -> None:
        async with world(lab, inside=view):
            await engine.hand(lab, await begin(lab), 20.0, Silent())
            assert await ask(lab, "v17", "table v;") == ["1"]

    asyncio.run(go())


def test_materialized_views_are_filled_in_the_order_in_which_they_read_each_other(lab: Lab) -> None:
    views = """
create view between_them as select 0 as n;
create function public.of_newest() returns int language plpgsql as $$ begin return 0; end $$;
create materialized view "Old one" as select n + public.of_newest() as n from between_them;
create materialized view newer as select 1 as n;
create materialized view newest as select 10 as n;
create or replace view between_them as select n from newer;
create or replace function public.of_newest() returns int language plpgsql
 as $$ begin return (select n from public.newest); end $$;
refresh materialized view "Old one";
refresh materialized view newest with no data;
"""

    async def go() -> None:
        async with world(lab, inside=views):
            await engine.hand(lab, await begin(lab), 20.0, Silent())
            empty = "select matviewname from pg_matviews where not ispopulated;"
            assert await ask(lab, "v17", f'table "Old one"; {empty}') == ["11", "newest"]

    asyncio.run(go())


def test_what_can_not_move_is_refused_by_the_plan(lab: Lab) -> None:
    inside = """
create table p (id int primary key); create table c (id int primary key, p int references p);
set session_replication_role = replica; insert into c values (2, 99);
"""

    async def go() -> None:
        async with world(lab, "create database shelved allow_connections false", inside=inside):
            refused = [one for one in await examine(await find_request(lab, "v15", "v17")) if one.weight == "no"]
            assert [(one.where, one.what.partition(":")[0]) for one in refused] == [
                ("shelved", "allows no connections, so it cannot be copied"),
                ("shop", "has rows that violate foreign keys"),
            ]

    asyncio.run(go())


@pytest.mark.long
def test_two_databases_with_the_same_roles_go_to_one_server_at_the_same_time(lab: Lab) -> None:
    async def go() -> None:
        async with world(lab, "create role app", "create role staff"):
            await ask(lab, "v15", "create database two owner app;\nalter database shop owner to app;", "postgres")
            moves = await asyncio.gather(begin(lab, "v15.shop"), begin(lab, "v15.two"))
            assert {move.state for move in moves} == {"following"}

    asyncio.run(go())


def test_a_move_that_an_older_version_has_begun_goes_on(lab: Lab) -> None:
    async def go() -> None:
        async with world(lab, inside="create table t (id int primary key); insert into t values (1);"):
            move = await begin(lab)
            await ask(lab, "v17", "alter database shop reset all;", "postgres")
            record.write(lab.path, replace(move, known=None))
            move, _ = await engine.hand(
                lab, await engine.settle(lab, record.find(lab.path, move.name)), 20.0, Silent()
            )
            await engine.finish(lab, move)
            assert await ask(lab, "v17", "table t;") == ["1"]

    asyncio.run(go())


def test_what_was_set_by_hand_goes_along_with_the_next_version(lab: Lab) -> None:
    """But for what that doesn't know: the limit of PostgreSQL 15 is none of 17."""

    async def go() -> None:
        node, old = lab.machine(NODE), instances(lab)[0]
        new = replace(old, postgresql=17)
        by_hand = f"""
echo 'max_connections = 222 # for the shop' >> {old.paths.config}/postgresql.conf
echo 'vacuum_defer_cleanup_age = 5' >> {old.paths.config}/postgresql.conf
sed -i 's/^host    all .*/host shop app 10.9.8.0\\/24 scram-sha-256\\n&/' {old.paths.config}/pg_hba.conf
"""
        await node.run(["sh", "-ec", by_hand])
        await ask(lab, "v15", "alter system set log_min_duration_statement = '250ms';", "postgres")
        assert await set_by_hand(lab, old, new.paths) == ByHand(
            (
                "postgresql.conf: max_connections = 222 # for the shop",
                "pg_hba.conf: host shop app 10.9.8.0/24 scram-sha-256",
                "ALTER SYSTEM: log_min_duration_statement = '250ms'",
            ),
            ('vacuum_defer_cleanup_age = 5: unrecognized configuration parameter "vacuum_defer_cleanup_age"',),
        )
        cluster = replace(lab.topology.clusters[0], instances=(new, instances(lab)[1]))
        after = machine_files(replace(lab.topology, clusters=(cluster,)), NODE)
        files = await with_changes(node, old, new, machine_files(lab.topology, NODE), after)
        conf = files[f"{new.paths.config}/postgresql.conf"].content
        assert "max_connections = 222" in conf
        assert f"data_directory = '{new.paths.data}'" in conf
        assert "vacuum_defer" not in conf
        lines = files[f"{new.paths.config}/pg_hba.conf"].content.splitlines()
        everybody = next(line for line in lines if line.startswith("host    all"))
        assert lines.index("host shop app 10.9.8.0/24 scram-sha-256") < lines.index(everybody)

    asyncio.run(go())


def test_the_plan_names_the_definitions_that_fail_on_the_target(lab: Lab) -> None:
    schema = """
create table docs (body tsvector primary key);
insert into docs values ('word');
create policy mine on docs to app using (true);
grant select on docs to replicator;
create materialized view words as select * from ts_stat('select body from docs');
alter materialized view words owner to app;
create materialized view needs_rows as select 1 / count(*) from docs;
create view checkpoints as select checkpoints_timed from pg_stat_bgwriter;
"""

    async def go() -> None:
        async with world(lab, "create role app", inside=schema):
            request = await find_request(lab, "v15.shop", "v17")
            first, *others, last = (point.what for point in await examine(request) if point.weight == "no")
            assert "CREATE VIEW public.checkpoints: column" in first
            assert all("public.checkpoints" in error for error in others)
            assert 'public.words cannot be refreshed: relation "docs" does not exist' in last
            await ask(lab, "v15", "drop view checkpoints;")
            with pytest.raises(DeploymentError, match="words cannot be refreshed"):
                await begin_move(lab, request)
            assert await ask(lab, "v17", "select count(*) from pg_roles where rolname = 'app';", "postgres") == ["0"]
            assert "rehearsal" not in (await lab.machine(NODE).run(["ls", "/var/tmp"])).stdout  # noqa: S108

    asyncio.run(go())
