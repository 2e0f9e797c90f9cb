"""A pair goes from PostgreSQL 15 to 17 while it serves, and back; what differs between the two is found."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, DATA, INSTANCE, NODES, UP_S, RealLab, new_lab, wait_for
from tuchanka.topology.load import default_text

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

SHOP = """
create table kept as select g, 'row ' || g as text from generate_series(1, 1000) g;
create sequence numbers; select setval('numbers', 41);
"""
BESIDE = 15432
JOB = """
[[clusters.tuchanka2.instances.krogan2.jobs]]
name = "look"
schedule = "* * * * *"
database = "heartbeat"
command = "select count(*) from beat"
"""
# The row that is there on one side only is named.
FORGE = "delete from kept where g = 500;"


@pytest.fixture(scope="module")
def old(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    file: Path = tmp_path_factory.mktemp("old") / "topology.toml"
    text = default_text().replace("\npostgresql = 17", "\npostgresql = 15")
    header = f"[clusters.{CLUSTER}.instances.{INSTANCE}]\n"
    file.write_text(text.replace(header, f'{header}extensions = ["pg_cron", "pg_stat_statements"]\n') + JOB)
    with new_lab() as lab:
        lab.run("--topology", str(file), "up", CLUSTER, seconds=UP_S)
        lab.sql(lab.primary, "create database shop")
        lab.sql(lab.primary, SHOP, database="shop")
        yield lab


def job(lab: RealLab, name: str = "look") -> dict[str, Any]:
    found = json.loads(lab.run("jobs", INSTANCE, "--json", status=None).stdout)
    return next(one for one in found if one["name"] == name)


def test_it_gets_a_new_version_and_loses_nothing(old: RealLab) -> None:
    done = json.loads(old.run("upgrade", INSTANCE, "--to", "17", "--json", seconds=UP_S).stdout)
    assert (done["lost"], done["differences"]) == (0, [])
    assert done["rows"] > 1000
    assert old.version == "17"
    assert old.state()["problems"] == []
    assert old.sql(old.primary, "select nextval('numbers')", database="shop") == "42"


def test_the_old_version_retains_no_wal_for_its_standby(old: RealLab) -> None:
    for node in NODES:
        assert not list(old.on_disk(node, f"var/lib/postgresql/15/{INSTANCE}/pg_replslot").glob("copy_on_*"))
        slots = old.on_disk(node, f"{DATA}/pg_replslot")
        wait_for(lambda slots=slots: list(slots.glob("copy_on_*")), "the new version's slot")


def test_its_jobs_have_gone_along(old: RealLab) -> None:
    assert (job(old)["active"], job(old)["failed"]) == (True, 0)
    # What only the newer pg_cron knows doesn't keep the others from going back.
    old.sql(old.primary, "select cron.schedule_in_database('often', '1 seconds', 'select 1', 'shop')")
    wait_for(lambda: job(old, "often")["runs"], "a run of a job", every=0.5)
    assert beside(old, "select active from cron.job where jobname = 'look'", database="postgres") == "f"
    assert old.sql(old.primary, "select count(*) > 0 from pg_stat_statements", database="shop") == "t"


def beside(lab: RealLab, statement: str, *, database: str = "shop") -> str:
    """Ask the version that follows, which lets only the move change its structure."""
    statement = f"set session_replication_role = replica; {statement}"
    command = ("psql", "-XAtq", "-h", "/run/postgresql", "-p", str(BESIDE), "-d", database, "-c", statement)
    return lab.execute(lab.primary, "runuser", "-u", "postgres", "--", *command)


def test_a_way_back_that_would_take_too_long_is_not_gone(old: RealLab) -> None:
    beside(old, "alter subscription tuchanka_move disable")
    refused = old.refuse("move", "back", INSTANCE, "--budget", "0.5", code="cutover-over-budget")
    assert "0.5 s" in refused
    assert "krogan2@17" in refused
    assert old.version == "17"
    assert old.sql(old.primary, "insert into kept values (1002, 'open') returning g", database="shop") == "1002"
    assert beside(old, "select slot_name from pg_replication_slots") == ""
    assert old.state()["problems"] == []
    beside(old, "alter subscription tuchanka_move enable")


def test_it_goes_back_with_what_was_written_since_and_a_forged_row_is_named(old: RealLab) -> None:
    old.sql(old.primary, "insert into kept values (1001, 'new')", database="shop")
    beside(old, FORGE)
    told = old.run("move", "back", INSTANCE, status=1, seconds=UP_S).stdout
    assert 'shop: public.kept differs: only krogan2@17 has (500,"row 500")' in told
    assert old.version == "15"
    assert job(old)["active"]
    assert old.sql(old.primary, "select text from kept where g = 1001", database="shop") == "new"


def test_the_end_leaves_one_version(old: RealLab) -> None:
    old.run("move", "finish", INSTANCE, "--yes")
    left = old.execute(old.primary, "sh", "-c", "ls -d /var/lib/postgresql/*/* /etc/postgresql/*/*")
    assert left.split() == [f"/etc/postgresql/15/{INSTANCE}", f"/var/lib/postgresql/15/{INSTANCE}"]
    old.sql(old.primary, "drop table kept", database="shop")
    assert old.state()["problems"] == []
