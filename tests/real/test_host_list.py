"""Three routed nodes without a VIP: the standbys, the archive, a move and an upgrade find the primary."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import UP_S, RealLab, new_lab, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long]

NODES = {"pg1": "192.168.71.11", "pg2": "192.168.72.12", "pg3": "192.168.73.13"}
TOPOLOGY = """
name = "listed"
provider = "nspawn"
profile = "steady"
network = { subnet = "192.168.71.0/24", host = "192.168.71.254", round_trip_ms = 4 }
sites = { dc1 = {}, dc2 = { subnet = "192.168.72.0/24" }, dc3 = { subnet = "192.168.73.0/24" } }
services.depot = { address = "192.168.73.250", site = "dc3", runs = ["store"] }
services.proxy2 = { address = "192.168.72.22", site = "dc2", runs = ["proxy"] }
archive.store = "depot"

[clusters.main]
rejoin = "manual"
nodes.pg1 = { address = "192.168.71.11", site = "dc1" }
nodes.pg2 = { address = "192.168.72.12", site = "dc2" }
nodes.pg3 = { address = "192.168.73.13", site = "dc3" }

[clusters.main.instances.shop]
port = 5432
home = "pg1"
postgresql = 15
failover_slots = false

[clusters.main.instances.other]
port = 5433
home = "pg2"
nodes = ["pg2", "pg3"]
archive = false
synchronous = false
failover_slots = false
proxy.machines = ["proxy2"]
"""
PROXIED = f"""{TOPOLOGY}
[services.proxy1]
address = "192.168.71.21"
site = "dc1"
runs = ["proxy"]

[clusters.main.instances.shop.proxy]
machines = ["proxy1"]
pooling = "transaction"
"""


def ask(lab: RealLab, query: str, instance: str = "shop", database: str = "app") -> str:
    return lab.run("psql", instance, "--", "-Atq", "-d", database, "-c", query).stdout.strip()


def wait_for_followers(lab: RealLab, nodes: set[str]) -> str:
    """Return the primary once it is the only host in the connection string of each streaming standby."""
    following = "select current_setting('primary_conninfo') from pg_stat_wal_receiver where status = 'streaming'"

    def find_followed() -> str:
        hosts = {node: lab.sql(node, following).partition(" ")[0] for node in nodes}
        return next((node for node in nodes if {hosts[own] for own in nodes - {node}} == {f"host={NODES[node]}"}), "")

    return wait_for(find_followed, "the standbys", every=1)


@pytest.fixture(scope="module")
def lab(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    file = tmp_path_factory.mktemp("listed") / "listed.toml"
    file.write_text(TOPOLOGY)
    with new_lab() as made:
        made.run("--topology", str(file), "up", seconds=UP_S)
        ask(made, "create database app", database="postgres")
        ask(made, "create table kept (id int primary key); insert into kept select generate_series(1, 1000)")
        yield made


def test_the_standbys_follow_a_switchover_and_a_failover(lab: RealLab) -> None:
    for target in ("pg3", "pg1"):
        assert json.loads(lab.run("--json", "switchover", "shop", "--to", target).stdout)["lost"] == 0
        assert wait_for_followers(lab, {*NODES}) == target
    lab.run("power-off", "pg1")
    primary = wait_for_followers(lab, {"pg2", "pg3"})
    lab.run("restore", "pg1", seconds=UP_S)
    assert wait_for_followers(lab, {*NODES}) == primary


def test_the_standbys_and_a_later_proxy_find_a_primary_from_the_archive(lab: RealLab, tmp_path: Path) -> None:
    lab.run("archive", "backup", "shop", seconds=UP_S)
    ask(lab, "create user clerk password 'clerk'; grant select on kept to clerk")
    position = ask(lab, "select pg_current_wal_lsn()")
    ask(lab, "delete from kept")
    (tmp_path / "proxied.toml").write_text(PROXIED)
    lab.run("--topology", str(tmp_path / "proxied.toml"), "apply", "--yes", "main", seconds=UP_S)
    lab.run("archive", "restore", "shop", "--lsn", position, "--yes", seconds=UP_S)
    wait_for_followers(lab, {*NODES})
    psql = ("env", "PGPASSWORD=clerk", "psql", "-XAtq", "host=192.168.71.21 user=clerk dbname=app")
    assert lab.inside(*psql, "-c", "select count(*) from kept").stdout == "1000\n"


@pytest.mark.parametrize(("other", "recovered"), [("pg3", "pg3"), ("pg2", "pg1")])
def test_a_recovery_leaves_the_other_instance_alone(lab: RealLab, other: str, recovered: str) -> None:
    def list_other_servers() -> list[str]:
        return [
            lab.execute(node, "head", "-n3", "/var/lib/postgresql/17/other/postmaster.pid") for node in ("pg2", "pg3")
        ]

    if ask(lab, "select pg_read_file('/etc/hostname')", "other", "postgres") != other:
        lab.run("switchover", "other", "--to", other)
    lab.run("archive", "backup", "shop", seconds=UP_S)
    ask(lab, "update kept set id = id where id = 1")
    servers, restore = list_other_servers(), ("archive", "restore", "shop", "--yes", "--at", ask(lab, "select now()"))
    ask(lab, "delete from kept")
    if recovered != "pg1":
        lab.run(*restore, "--aside", f"{recovered}:5499", seconds=UP_S)
    lab.run(*restore, seconds=UP_S)
    assert (wait_for_followers(lab, {*NODES}), list_other_servers()) == (recovered, servers)
    assert {lab.sql(node, "select count(*) from kept", database="app") for node in NODES} == {"1000"}
    lab.run("status")


def test_a_database_moves_and_comes_back(lab: RealLab) -> None:
    lab.run("move", "start", "shop.app", "--to", "other", seconds=UP_S)
    lab.run("move", "cut", "shop.app", seconds=UP_S)
    ask(lab, "update kept set id = 0 where id = 1", "other")
    lab.run("move", "back", "shop.app", seconds=UP_S)
    lab.run("move", "finish", "shop.app", "--yes", seconds=UP_S)
    assert ask(lab, "select min(id), count(*) from kept") == "0|1000"


def test_an_upgraded_instance_survives_the_loss_of_its_primary(lab: RealLab) -> None:
    before = ("archive", "restore", "shop", "--yes", "--at", ask(lab, "select now()"))
    assert json.loads(lab.run("--json", "upgrade", "shop", "--to", "17", seconds=UP_S).stdout)["lost"] == 0
    lab.run("move", "finish", "shop", "--yes", seconds=UP_S)
    lab.refuse(*before, code="target-before-backup", status=2)
    lab.run(*before, "--aside", "pg2:5499", seconds=UP_S)
    question = "select count(*), left(version(), 13) from kept"
    assert (
        lab.execute("pg2", "runuser", "-u", "postgres", "--", "psql", "-Atp5499", "-c", question, "app")
        == "1000|PostgreSQL 15"
    )
    lab.run("archive", "discard", "shop", "pg2")
    lost = wait_for_followers(lab, {*NODES})
    lab.run("power-off", lost)
    primary = wait_for_followers(lab, {*NODES} - {lost})
    assert lab.sql(primary, "select count(*) from kept", database="app") == "1000"
