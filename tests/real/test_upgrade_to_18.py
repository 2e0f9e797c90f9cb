"""A pair goes from PostgreSQL 17 to 18, which is the next Debian's, with its rows or its data files; and back."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, INSTANCE, UP_S, RealLab, new_lab
from tuchanka.topology.load import default_text

pytestmark = [pytest.mark.lab, pytest.mark.long]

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
# The machines have every version that the topology asks for; this cluster is not brought up.
ASKS_FOR_18 = ("[clusters.tuchanka1]\n", "[clusters.tuchanka1]\npostgresql = 18\n")


@pytest.fixture(scope="module")
def now(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    file: Path = tmp_path_factory.mktemp("now") / "topology.toml"
    text = default_text()
    assert ASKS_FOR_18[0] in text
    file.write_text(text.replace(*ASKS_FOR_18))
    with new_lab() as lab:
        lab.run("--topology", str(file), "up", CLUSTER, seconds=UP_S)
        lab.sql(lab.primary, "create database shop")
        lab.sql(lab.primary, SHOP, database="shop")
        yield lab


def upgrade_and_go_back(lab: RealLab, method: str) -> None:
    done = json.loads(lab.run("upgrade", INSTANCE, "--to", "18", "--method", method, "--json", seconds=UP_S).stdout)
    assert (done["lost"], done["differences"]) == (0, [])
    assert done["rows"] > 100_000
    assert lab.version == "18"
    assert lab.state()["problems"] == []
    assert lab.sql(lab.primary, "select nextval('numbers')", database="shop") != "1"
    lab.sql(lab.primary, "insert into kept select min(g) - 1, 'new' from kept", database="shop")
    rows = lab.sql(lab.primary, COUNT, database="shop")
    lab.run("move", "back", INSTANCE, seconds=UP_S)
    assert lab.version == "17"
    assert lab.sql(lab.primary, COUNT, database="shop") == rows
    lab.run("move", "finish", INSTANCE, "--yes")
    left = lab.execute(lab.primary, "sh", "-c", "ls -d /var/lib/postgresql/*/*")
    assert left.split() == [f"/var/lib/postgresql/17/{INSTANCE}"]
    assert lab.sql(lab.primary, "select count(*) from pg_publication", database="shop") == "0"
    assert lab.state()["problems"] == []


def test_its_rows_go_to_the_new_version_and_come_back(now: RealLab) -> None:
    upgrade_and_go_back(now, "logical")


def test_its_data_files_become_the_new_version_and_it_goes_back(now: RealLab) -> None:
    if now.execute(now.primary, "grep", "-c", "pg_attver", PG_DUMP_18, status=None) == "0":
        for method in ("physical", "link"):
            refused = now.run("upgrade", INSTANCE, "--to", "18", "--method", method, "--yes", status=3)
            assert "its PostgreSQL 18 is an older release than krogan2's 17" in refused.stderr
        assert now.state()["problems"] == []
        for database in now.sql(now.primary, "select datname from pg_database where datallowconn").split():
            now.sql(now.primary, AS_OLDER_RELEASES, database=database)
    upgrade_and_go_back(now, "physical")
