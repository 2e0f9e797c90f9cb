"""An instance with its own data and WAL directories keeps them through restores and upgrades."""

import json
from collections.abc import Iterator

import pytest

from tests.conftest import ROOT
from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, INSTANCE, UP_S, RealLab, new_lab, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

NODES = ("tuchanka2a", "tuchanka2b")
DATA = {"15": "/srv/data/shop", "17": "/srv/data/shop-17"}
KEYS = f"""
postgresql = 15
data_directory = {{ 15 = "{DATA["15"]}", 17 = "{DATA["17"]}" }}
wal_directory = "/srv/wal/{{version}}/shop"
"""
COUNT = "select count(*) from kept"


@pytest.fixture(scope="module")
def lab(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    file = tmp_path_factory.mktemp("directories") / "topology.toml"
    text = (ROOT / "tests/asynchronous/archive.toml").read_text().partition("[clusters.tuchanka4]")[0]
    file.write_text(text + KEYS)
    with new_lab() as made:
        made.run("--topology", str(file), "up", CLUSTER, seconds=UP_S)
        made.sql(made.primary, "create database shop")
        rows = "create table kept (id int primary key); insert into kept select generate_series(1, 1000)"
        made.sql(made.primary, rows, database="shop")
        wait_for(lambda: not made.run("archive", "status", status=None).returncode, "the first backup", every=3)
        yield made


def assert_in_place(lab: RealLab, version: str) -> None:
    assert lab.state()["problems"] == []
    for node in NODES:
        assert lab.sql(node, "show data_directory") == DATA[version]
        assert lab.execute(node, "readlink", f"{DATA[version]}/pg_wal") == f"/srv/wal/{version}/shop"
        assert lab.execute(node, "find", "/var/lib/postgresql", "-name", "PG_VERSION") == ""
    assert lab.sql(lab.primary, COUNT, database="shop") == "1000"


def test_a_former_primary_is_restored(lab: RealLab) -> None:
    lost = lab.primary
    lab.run("power-off", lost)
    (other,) = set(NODES) - {lost}
    wait_for(lambda: lab.sql(other, "select pg_is_in_recovery()") == "f", "the failover", every=1)
    lab.run("restore", lost, seconds=UP_S)
    assert_in_place(lab, "15")


def test_an_earlier_state_comes_from_the_archive(lab: RealLab) -> None:
    lab.run("archive", "backup", INSTANCE, seconds=UP_S)
    lab.sql(lab.primary, "create table later (id int primary key)", database="shop")
    position = lab.sql(lab.primary, "select pg_current_wal_lsn()")
    lab.sql(lab.primary, "delete from kept", database="shop")
    lab.run("archive", "restore", INSTANCE, "--lsn", position, "--aside", f"{NODES[1]}:5499", "--yes", seconds=UP_S)
    assert lab.execute(NODES[1], "stat", "-c", "%F", f"{DATA['15']}.aside/pg_wal") == "directory"
    lab.run("archive", "discard", INSTANCE, NODES[1])
    assert lab.execute(NODES[1], "find", "/srv/data", "-name", "*.aside*") == ""
    lab.run("archive", "restore", INSTANCE, "--lsn", position, "--yes", seconds=UP_S)
    assert_in_place(lab, "15")


def test_an_upgrade_by_replication_leaves_nothing_when_it_is_taken_back(lab: RealLab) -> None:
    assert json.loads(lab.run("upgrade", INSTANCE, "--to", "17", "--json", seconds=UP_S).stdout)["lost"] == 0
    assert_in_place(lab, "17")
    lab.run("move", "back", INSTANCE, seconds=UP_S)
    lab.run("move", "finish", INSTANCE, "--yes")
    assert_in_place(lab, "15")
    assert lab.execute(lab.primary, "find", "/srv/data", "/srv/wal", "-path", "*17/*") == ""


def test_pg_upgrade_links_into_the_directories_of_the_new_version(lab: RealLab) -> None:
    lab.run("upgrade", INSTANCE, "--to", "17", "--method", "link", "--yes", seconds=UP_S)
    assert_in_place(lab, "17")
    for node in NODES:
        assert lab.execute(node, "find", "/srv/wal/15", "-type", "f") == ""
