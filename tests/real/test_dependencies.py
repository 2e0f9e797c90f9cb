"""Databases with extensions, locales and files of their own stay usable on whichever node serves them."""

import asyncio
import json
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import UP_S, RealLab, machine, new_lab, wait_for
from tests.real.test_apply_members import BOOKS, TWO, Changing, with_patroni

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

WORDS = "/usr/share/postgresql/17/tsearch_data"
SPATIAL = """\
extensions = ["vector"]
requires.packages = ["postgresql-{version}-postgis-3", "postgresql-{version}-pgvector"]
requires.locales = ["de_DE.UTF-8"]
requires.files."/usr/share/postgresql/{version}/tsearch_data/shop.syn" = "shop.syn"
[services.vault]
address = "192.168.96.250"
site = "dc3"
runs = ["repository"]
[archive]
host = "vault"
"""
SCHEMA = """\
create extension postgis; create extension vector;
create text search dictionary words (template = synonym, synonyms = shop);
create table stores (name text, place geometry(point, 4326), taste vector(2));
create index on stores using gist (place); create index on stores using hnsw (taste vector_l2_ops);
insert into stores values ('Zug', 'point(8 47)', '[1,0]'), ('Ähre', 'point(13 52)', '[0,1]');
"""
QUERY = """\
set enable_seqscan = off;
select min(name), (select name from stores order by taste <-> '[1,0.1]' limit 1), ts_lexize('words', 'tv'),
  (select st_srid(st_transform(place, 3857)) from stores where place && st_makeenvelope(12, 51, 14, 53, 4326))
from stores
"""
ANSWER = "Ähre|Zug|{television}|3857"
LOST = {"pacemaker": "/etc/corosync/qnetd/nssdb", "patroni": "/etc/tuchanka/etcd.key"}


def start(lab: RealLab, folder: Path, stack: str, keys: str = "") -> Changing:
    (folder / "shop.syn").write_text("tv television\n")
    cluster = Changing(lab, folder / "my.toml")
    cluster.up((with_patroni(TWO) if stack == "patroni" else TWO) + keys)
    return cluster


def wipe(lab: RealLab, node: str) -> None:
    asyncio.run(machine(lab, node).power_off())
    asyncio.run(machine(lab, node).rollback("create"))
    lab.run("power-on", node, seconds=UP_S)


def apply(cluster: Changing) -> None:
    done = cluster.lab.run("--topology", str(cluster.file), "apply", "--yes", "pair", seconds=UP_S)
    assert "now matches" in done.stdout


def find_refusal(cluster: Changing, keys: str = "") -> str:
    file = cluster.file.with_name("other.toml")
    file.write_text(cluster.file.read_text() + keys)
    return str(json.loads(cluster.lab.run("--topology", str(file), "plan", "--json", status=1).stdout)["refusal"])


@pytest.mark.parametrize("stack", ["pacemaker"])
def test_postgis_and_pgvector_survive_a_failover_and_a_new_node(watched: Watched, tmp_path: Path, stack: str):
    assert watched
    with new_lab() as lab:
        cluster = start(lab, tmp_path, stack, SPATIAL)
        assert lab.sql("pgb", "select '[1]'::vector") == "[1]"
        lab.sql("pga", "create database shop template template0 locale 'de_DE.UTF-8'")
        lab.sql("pga", f"set client_encoding = utf8; {SCHEMA}", database="shop")
        lab.run("archive", "backup", "shop", seconds=UP_S)
        written = lab.sql("pga", "select pg_current_wal_flush_lsn()")
        wait_for(lambda: lab.sql("pgb", f"select pg_last_wal_replay_lsn() >= '{written}'") == "t", "replay", every=1)
        lab.run("power-off", "pga")
        wait_for(lambda: cluster.roles()["pgb"] == "primary", "the failover", every=3)
        assert lab.sql("pgb", QUERY, database="shop") == ANSWER

        wipe(lab, "pga")
        apply(cluster)
        lab.run("switchover", "shop", "--to", "pga", seconds=UP_S)
        assert lab.sql("pga", QUERY, database="shop") == ANSWER


@pytest.mark.parametrize("stack", ["patroni"])
def test_what_a_machine_lacks_is_reported_and_supplied(watched: Watched, tmp_path: Path, stack: str):
    assert watched
    with new_lab() as lab:
        cluster = start(lab, tmp_path, stack)
        assert "the extension ip4r" in find_refusal(cluster, 'extensions = ["ip4r"]')
        lab.execute("pgb", "install", "-D", "/dev/null", "/var/lib/postgresql/17/books/theirs")
        assert "is not empty" in find_refusal(cluster, BOOKS)
        plain = cluster.file.read_text()
        cluster.file.write_text(f'{plain}extensions = ["ip4r"]\nrequires.packages = ["postgresql-17-ip4r"]\n')
        apply(cluster)
        cluster.file.write_text(f'{plain}extensions = ["ip4r"]\n')
        lab.execute("witness", "rm", "-r", LOST[stack])
        lab.run("plan", status=1)
        assert "now matches" in lab.run("apply", "--yes", "pair", seconds=UP_S).stdout
        lab.execute("witness", "test", "-e", LOST[stack])
        apply(cluster)

        lab.execute("pgb", "dpkg", "--remove", "postgresql-17-ip4r")
        lab.execute("pga", "localedef", "--no-archive", "-i", "de_DE", "-f", "UTF-8", "de_DE.UTF-8")
        lab.execute("pga", "sh", "-c", f"echo tv television > {WORDS}/shop.syn; echo 1 > /srv/rates")
        lab.sql("pga", "create database german template template0 locale 'de_DE.UTF-8'")
        lab.sql(
            "pga",
            "create text search dictionary words (template = synonym, synonyms = shop); create extension file_fdw;"
            "create server files foreign data wrapper file_fdw;"
            "create foreign table rates (n int) server files options (filename '/srv/rates')",
        )
        wait_for(lambda: "/srv/rates" in str(cluster.state()["problems"]), "the report", every=2)
        problems = str(cluster.state()["problems"])
        assert all(name in problems for name in ("de_DE.UTF-8", "ip4r", "shop.syn"))
        assert 'copy="shop on pgb"} 0' in "".join(
            line for line in lab.run("metrics").stdout.splitlines() if line.startswith("tuchanka_copy_ready")
        )
        assert "lacks the" in lab.refuse("switchover", "shop", "--to", "pgb", code="no-promotable-standby")

        wipe(lab, "pgb")
        assert "/srv/rates" in lab.refuse("apply", "--yes", "pair", code="dependency-missing")
        lab.execute("pgb", "sh", "-c", "echo 1 > /srv/rates")
        apply(cluster)
        query = "select '1.2.3.4'::ip4, ts_lexize('words', 'tv'), n from rates"
        assert lab.sql("pgb", query) == "1.2.3.4|{television}|1"

        lab.execute("pgb", "systemctl", "stop", "pacemaker*", "corosync*", "patroni*")
        lab.execute("pgb", "rm", "-r", "/var/lib/postgresql/17/shop")
        assert "the data of shop" in lab.run("plan", status=1).stdout
        apply(cluster)
        assert lab.sql("pgb", "select 1", database="german") == "1"


def test_an_upgrade_needs_the_extensions_for_the_new_version(watched: Watched, tmp_path: Path):
    assert watched
    with new_lab() as lab:
        start(lab, tmp_path, "pacemaker", 'postgresql = 15\nextensions = ["earthdistance"]\n')
        control, upgrade = "/usr/share/postgresql/17/extension/cube.control", ("upgrade", "shop", "--to", "17")
        lab.execute("pgb", "mv", control, "/root/")
        assert "the extension cube" in lab.refuse(*upgrade, "--dry-run", code="dependency-missing")
        lab.execute("pgb", "mv", "/root/cube.control", control)
        lab.run(*upgrade, "--dry-run", seconds=UP_S)
