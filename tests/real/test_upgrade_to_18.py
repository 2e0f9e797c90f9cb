"""A synchronous pair with failover slots goes from PostgreSQL 17 to 18 by each method."""

import re
from collections.abc import Iterator

import pytest

from tests.real import client
from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, INSTANCE, UP_S, RealLab, new_lab, wait_for
from tests.real.pairs import EXAMPLE
from tests.real.test_failover_slots import KEY, is_protected, read_consumers, start_consumers, wait_for_consumers
from tests.real.upgrades import ASKS_FOR_VERSIONS
from tests.topologies import NO_HEALING, add_keys

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

SHOP = """
create table kept (g int primary key, text text);
insert into kept select g, 'row ' || g from generate_series(1, 100000) g;
create sequence numbers; select setval('numbers', 41);
"""
COUNT = "select count(*) from kept"
PG_DUMP_18 = "/usr/lib/postgresql/18/bin/pg_dump"
# Debian may have an 18 from before November 2026 beside a newer 17. It reads a catalogue as releases of its own age
# write it: without the versions of columns. A move silences event triggers, except those that are named like its own.
AS_OLDER_RELEASES = """
create function forget_versions() returns event_trigger language plpgsql set allow_system_table_mods = on as $$
begin
    update pg_attribute set attoptions = null where array_to_string(attoptions, ' ') ~ '^pg_attver=[0-9]+$';
end $$;
create event trigger tuchanka_move_versions on ddl_command_end execute function forget_versions();
alter event trigger tuchanka_move_versions enable always;
comment on function forget_versions() is 'Fires it for what is there.';
"""
UPGRADE = ("upgrade", INSTANCE, "--to", "18", "--budget", "30", "--yes", "--method")


@pytest.fixture(scope="module")
def pair(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    topology = tmp_path_factory.mktemp("slots") / "pair.toml"
    manual = add_keys(EXAMPLE, cluster=NO_HEALING)  # an upgrade pauses the rejoin, and no node fails
    topology.write_text(manual.replace('"steady"', '"fast"') + KEY + ASKS_FOR_VERSIONS)
    with new_lab() as lab:
        lab.run("--topology", str(topology), "up", CLUSTER, seconds=UP_S)
        start_consumers(lab)
        lab.sql(lab.primary, SHOP, database=client.DATABASE)
        yield lab


@pytest.fixture(scope="module")
def readable(pair: RealLab) -> RealLab:
    """The pair with a catalogue that pg_upgrade can read; until then, the methods that use pg_upgrade are refused."""
    primary = pair.primary
    if pair.execute(primary, "grep", "-c", "pg_attver", PG_DUMP_18, status=None) == "0":
        for method in ("physical", "link"):
            assert "18 is an older release" in pair.refuse(*UPGRADE, method, code="deployment-error")
        assert pair.state()["problems"] == []
        for database in pair.sql(primary, "select datname from pg_database where datallowconn").split():
            pair.sql(primary, AS_OLDER_RELEASES, database=database)
    return pair


def upgrade_and_go_back(pair: RealLab, method: str, marker: int) -> None:
    """Check that no row is lost, that the upgrade names the slots, and that the way back finds them."""

    def ask(statement: str) -> str:
        return pair.sql(pair.primary, statement, database=client.DATABASE)

    printed = " ".join(pair.run(*UPGRADE, method, seconds=UP_S).stdout.split())
    assert "the logical slot stream is not migrated" in printed
    assert ", 0 of them lost" in printed
    (compared,) = re.findall(r"(\d+) rows compared, no tables differ", printed)
    assert int(compared) > 100_000
    assert (pair.version, pair.state()["problems"]) == ("18", [])
    assert int(ask("select nextval('numbers')")) > 41
    ask(f"insert into written values ({marker}); insert into kept values (-{marker}, 'new')")  # noqa: S608
    rows = ask(COUNT)
    pair.run("move", "back", INSTANCE, "--budget", "30", seconds=UP_S)
    assert (pair.version, ask(COUNT)) == ("17", rows)
    pair.run("move", "finish", INSTANCE, "--yes")
    left = pair.execute(pair.primary, "sh", "-c", "ls -d /var/lib/postgresql/*/*")
    assert left.split() == [f"/var/lib/postgresql/17/{INSTANCE}"]
    assert ask("select pubname from pg_publication") == "feed"
    wait_for_consumers(pair, pair.primary, marker + 1)
    assert [marker in received for received in read_consumers(pair)] == [True, True]
    wait_for(lambda: is_protected(pair), "the synchronization", every=2)
    assert pair.state()["problems"] == []


def test_a_logical_upgrade_and_its_way_back_lose_nothing(pair: RealLab) -> None:
    upgrade_and_go_back(pair, "logical", 10)


def test_a_physical_upgrade_and_its_way_back_lose_nothing(readable: RealLab) -> None:
    upgrade_and_go_back(readable, "physical", 20)


@pytest.mark.usefixtures("readable")
def test_pg_upgrade_keeps_the_slots_and_they_survive_a_switchover(pair: RealLab) -> None:
    standby = pair.standby
    wait_for_consumers(pair, pair.primary, 30)
    pair.run(*UPGRADE, "link", seconds=UP_S)
    assert pair.version == "18"
    wait_for(lambda: is_protected(pair), "the synchronization", every=2)
    pair.run("switchover", INSTANCE, "--to", standby)
    wait_for_consumers(pair, standby, 31)
