"""The load's habits on plain servers: their invariants hold through a failover, and fail on damaged data."""

import asyncio
from collections.abc import Iterator
from dataclasses import replace

import pytest

from tests.cluster.archive.plain import NEEDS_PGBACKREST, STANZA, archived
from tests.measure.heartbeat.server import USER
from tests.patience import HANGS_S
from tests.refusals import raises_code
from tests.trials.campaign.plain_site import NEEDS_SERVERS, PlainSite, list_findings, plain_site
from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import truth, wait_until
from tuchanka.measure.events.habits import InvariantChecked
from tuchanka.measure.load.habits import DATABASE, HABITS
from tuchanka.trials.campaign import habits as module
from tuchanka.trials.campaign.habit_servers import LoadSite, Server, refuse_taken_names, remove_load
from tuchanka.trials.campaign.habits import HabitRunner

pytestmark = [pytest.mark.slow, NEEDS_SERVERS]

WITHOUT_ARCHIVE = [habit for habit in HABITS.values() if habit.needs != "archive"]
DAMAGE = {
    "transfers": "update teller set balance = balance + 1 where id = 7",
    "bulk-update": "update item set amount = amount + 1 where id = 7",
    "copy": "delete from staged where id = 7",
    "create-index": "update pg_index set indisvalid = false where indexrelid = 'item_wide'::regclass",
    "vacuum-full": "update item set filler = '' where id = 7",
    "migration": "alter table customer add v0 int",
    "create-database": "\\connect tuchanka_habits_copy\ndelete from seed where id = 7",
    "batch": "insert into batched values (1, -7)",
    "idle-transaction": "insert into idled values (7)",
    "prepared-transaction": "delete from paid",
    "report": "update ledger set amount = amount + 1 where id = 7",
    "sequence": "select setval('numbered_number_seq', 7)",
    "unlogged-table": "delete from cached where id = 7",
    "temporary-table": "delete from computed",
    "large-object": "select lo_put(object, 7, 'damage') from document",
    "tablespace": "delete from spaced where id = 7",
    "connections": "delete from visit where amount = 1 and client = 0",
    "cdc": "insert into feed values (-7)",
    "subscription": "delete from event where id = 7",
}
INVENTORY = """
select datname from pg_database union all select spcname from pg_tablespace union all select rolname from pg_roles
 union all select gid from pg_prepared_xacts union all select slot_name from pg_replication_slots
 union all select subname from pg_subscription union all select roname from pg_replication_origin order by 1
"""


@pytest.fixture
def plain(monkeypatch: pytest.MonkeyPatch) -> Iterator[PlainSite]:
    monkeypatch.setattr(module, "REST_S", 0.1)
    with plain_site() as site:
        yield site


async def wait_for_rounds(runner: HabitRunner, *, light_only: bool = False) -> None:
    habits = [habit for habit in runner.habits if habit.work and not (light_only and habit.is_heavy)]
    before = {habit.name: runner.tallies[habit.name].rounds for habit in habits}

    def list_idle() -> list[str]:
        return [name for name, rounds in before.items() if runner.tallies[name].rounds == rounds]

    await wait_until(
        truth(lambda: not list_idle()), deadline_s=HANGS_S, what="the rounds", why_not=lambda: str(list_idle())
    )


def test_every_habit_has_a_damage():
    assert {*DAMAGE, "backup"} == set(HABITS)


@pytest.mark.long
def test_each_invariant_holds_until_its_data_is_damaged(plain: PlainSite):
    async def play() -> None:
        runner = await plain.set_up(WITHOUT_ARCHIVE)
        try:
            assert list_findings(await runner.check("pg1", 1)) == {}
            # Without further rounds, which would replace some of the damaged data.
            for habit in WITHOUT_ARCHIVE:
                checker = HabitRunner(plain.site, [replace(habit, work="")], 1 << 20)
                assert (await checker._check_invariant(habit, "pg1", {}, 1)).violations == [], habit.name
                await plain.site.servers["pg1"].ask(
                    f"set search_path = public; {DAMAGE[habit.name]};", habit.database, HANGS_S
                )
                await checker._wait_for_replay("pg1", "pg2")
                found = await checker._check_invariant(habit, "pg1", {}, 1)
                nodes = {line.rpartition(" on ")[2] for line in found.violations}
                assert nodes == ({"pg1", "pg2"} if habit.checks_standbys else {"pg1"}), (habit.name, found)
        finally:
            await runner.close()

    asyncio.run(play())


@pytest.mark.long
def test_the_habits_follow_a_failover_and_leave_nothing(plain: PlainSite):
    primary, standby = plain.servers.values()
    before = primary.sql(INVENTORY, database="postgres")

    async def play() -> None:
        runner = await plain.set_up(WITHOUT_ARCHIVE, hold_s=2)
        try:
            primary.sql("alter system set synchronous_standby_names = '*'", "select pg_reload_conf()")
            await runner.start()
            await wait_for_rounds(runner)
            await asyncio.to_thread(primary.crash)
            await asyncio.to_thread(standby.sql, "select pg_promote()")
            await wait_for_rounds(runner, light_only=True)  # heavy habits wait for the standby
            await runner.stop()
            runner.site = replace(plain.site, servers={"pg2": plain.site.servers["pg2"]})
            assert list_findings(await runner.check("pg2", 1)) == {}
            assert all(runner.tallies[name].acknowledged for name in ("batch", "copy", "prepared-transaction"))
            await remove_load(runner.site, "pg2")
        finally:
            await runner.close()

    asyncio.run(play())
    assert standby.sql(INVENTORY, database="postgres") == before


def test_the_leftovers_of_a_killed_load_are_removed(plain: PlainSite):
    primary = plain.servers["pg1"]
    before = primary.sql(INVENTORY, database="postgres")
    assert plain.site.publisher

    async def play() -> None:
        runner = await plain.set_up(WITHOUT_ARCHIVE, hold_s=3600)
        try:
            await runner.start()

            async def is_prepared() -> bool:
                return bool(await plain.site.servers["pg1"].ask("select gid from pg_prepared_xacts;"))

            await wait_until(is_prepared, deadline_s=HANGS_S, what="a prepared transaction")
        finally:
            await runner.close()
        for _ in range(2):
            await remove_load(plain.site, "pg1")

    asyncio.run(play())
    assert primary.sql(INVENTORY, database="postgres") == before
    assert not list(plain.servers["pg2"].folder.glob("publisher"))


@pytest.mark.parametrize("name", ["load", DATABASE])
def test_a_users_database_of_the_same_name_is_refused_and_kept(plain: PlainSite, name: str):
    primary = plain.servers["pg1"]
    primary.sql(f"create database {name}", database="postgres")
    with raises_code(DeploymentError, "load-name-taken"):
        asyncio.run(refuse_taken_names(plain.site, "pg1"))
    asyncio.run(remove_load(plain.site, "pg1"))
    assert primary.sql("select 1", database=name)


def test_corruption_a_lost_round_and_a_missing_table_are_told_apart(plain: PlainSite):
    primary, standby = plain.servers.values()

    async def play() -> dict[str, list[str]]:
        runner = await plain.set_up([HABITS["sequence"], HABITS["temporary-table"]])
        assert list_findings(await runner.check("pg1", 1)) == {}
        primary.sql("delete from done where habit = 'sequence'", "drop table computed", database=DATABASE)
        ((path,),) = primary.sql("select pg_relation_filepath('item_pkey')", database=DATABASE)
        standby.stop()
        with (standby.data / path).open("r+b") as file:
            file.seek(2 * 8192 - 1000)
            file.write(bytes(range(200)))
        standby.start()
        return list_findings(await runner.check("pg1", 1))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(module, "AGAIN_S", 0.1)
        found = asyncio.run(play())
    assert set(found) == {"sequence", "temporary-table", "pg2"}
    assert found["sequence"] == ["lost"]
    assert all('"computed" does not exist' in line for line in found["temporary-table"])
    assert found["pg2"][0].startswith('btree index "tuchanka_habits.public.item_pkey"')


@NEEDS_PGBACKREST
def test_a_damaged_backup_is_found_and_only_the_habits_backups_are_removed():
    habit = HABITS["backup"]
    with archived() as node:
        server = Server(node, node.server.port, str(node.server.programs), str(node.folder))
        site = LoadSite(STANZA, {"pg1": server}, USER, "", has_archive=True)
        node.sql(f"create role {USER}", f"create database {DATABASE} owner {USER}")
        node.environment["PGBACKREST_BACKUP_STANDBY"] = "n"  # older versions lack "prefer"
        node.pgbackrest("--type=full", "backup")
        node.pgbackrest("--type=diff", "backup")
        theirs = set(node.path.glob("backup/shop/2*"))
        runner = HabitRunner(site, [habit], 0)

        def check() -> InvariantChecked:
            return asyncio.run(runner._check_invariant(habit, "pg1", {}, 1))

        asyncio.run(runner._run_last_round(habit, "pg1"))
        assert (list_findings([check()]), check().rounds) == ({}, 1)
        (ours,) = set(node.path.glob("backup/shop/2*")) - theirs
        max((file for file in ours.rglob("*") if file.is_file() and "manifest" not in file.name), key=str).unlink()
        assert check().violations == [f"the backup {ours.name} is damaged on pg1"]
        asyncio.run(remove_load(site, "pg1"))
        assert set(node.path.glob("backup/shop/2*")) == theirs
