"""The keys data_directory and wal_directory, and what follows from them."""

from dataclasses import replace

import pytest

from tests.conftest import ROOT
from tuchanka.base.errors import InputError, TopologyError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.manage.apply.planning.scope import find_refused_keys
from tuchanka.manage.apply.planning.wanted import find_impact
from tuchanka.manage.upgrade.new_version import refuse_shared_directories
from tuchanka.node.restore.node_state import read_settings
from tuchanka.node.restore_cli import SETTINGS
from tuchanka.topology.instance import Instance
from tuchanka.topology.load import default_text, parse
from tuchanka.topology.types import Topology

SERVERS = (ROOT / "tests/servers.toml").read_text()
PATRONI = SERVERS.replace("witness = true\n", 'witness = true\nstack = "patroni"\n').partition("standby_vips")[0]
BOTH = 'data_directory = "/srv/data/{version}/shop/"\nwal_directory = "/srv/wal/{version}/shop"'


def topology(keys: str, text: str = SERVERS) -> Topology:
    return parse(f"{text}{keys}\n", "servers.toml")


def shop(servers: Topology) -> Instance:
    return servers.clusters[0].instances[0]


@pytest.mark.parametrize(
    ("keys", "what"),
    [
        ('data_directory = "srv/shop"', "isn't an absolute path"),
        ('data_directory = "/shop"', "isn't an absolute path"),
        ('data_directory = "/srv/../etc"', "isn't an absolute path"),
        ('data_directory = "/srv/$(id)"', "isn't an absolute path"),
        ("data_directory = 17", "isn't an absolute path"),
        ('data_directory = "/etc/shop"', "system directory"),
        ('data_directory = "/var/lib/postgresql"', "system directory"),
        ("data_directory = {}", "isn't a table of major versions"),
        ('data_directory = { 15 = "/srv/a" }', "has no path for PostgreSQL 17"),
        ('wal_directory = "/var/lib/postgresql/17/shop/wal"', "wal_directory: .* overlaps"),
        ('wal_directory = "/var/lib/postgresql/17"', "overlaps"),
        ('data_directory = "/srv/a"\nwal_directory = "/srv/a.old"', "overlaps"),
    ],
)
def test_a_directory_that_cannot_work_is_refused(keys: str, what: str) -> None:
    with pytest.raises(TopologyError, match=what):
        topology(keys)


@pytest.mark.parametrize(("text", "unit"), [(SERVERS, "pacemaker.service"), (PATRONI, "patroni@17-shop.service")])
def test_the_stack_starts_after_the_mounts(text: str, unit: str) -> None:
    servers = topology(BOTH, text)
    path = f"/etc/systemd/system/{unit}.d/10-storage-shop.conf"
    assert "RequiresMountsFor=/srv/data/17/shop /srv/wal/17/shop\n" in machine_files(servers, "pg1")[path].content
    assert find_impact(servers, "pg1", path).activation == "systemctl daemon-reload"
    assert not any("/var/lib/postgresql/17/" in file.content for file in machine_files(servers, "pg1").values())


def test_the_restore_of_a_node_knows_the_directories() -> None:
    named, usual = (machine_files(topology(keys), "pg1")[SETTINGS].content for keys in (BOTH, ""))
    assert read_settings(named).instance("shop").paths.storage == ("/srv/data/17/shop", "/srv/wal/17/shop")
    assert read_settings(usual).instance("shop").paths.storage == ("/var/lib/postgresql/17/shop",)


def test_an_upgrade_needs_a_directory_for_each_version_and_says_how_to_get_one() -> None:
    fixed = topology('data_directory = "/srv/pg/shop"')
    with pytest.raises(InputError) as refused:
        refuse_shared_directories(fixed, replace(shop(fixed), postgresql=18))
    advised = topology(refused.value.hint.removeprefix("set ").partition(", and run")[0])
    assert find_refused_keys(fixed, advised) == []
    for servers, data in ((advised, "/srv/pg/shop-18"), (topology(BOTH), "/srv/data/18/shop")):
        upgraded = replace(shop(servers), postgresql=18)
        refuse_shared_directories(servers, upgraded)
        assert upgraded.paths.data == data


def test_apply_moves_no_data() -> None:
    assert [key.rpartition(".")[2] for key, _ in find_refused_keys(topology(""), topology(BOTH))] == [
        *("data_directory", "wal_directory")
    ]


def test_the_size_of_the_data_disk_changes_in_place_on_servers_and_has_a_limit_in_labs() -> None:
    sized = topology("", SERVERS.replace("[network]", 'machine.data_disk = "40TiB"\n[network]'))
    assert find_refused_keys(topology(""), sized) == []
    with pytest.raises(TopologyError, match=r"machine\.data_disk: is too big"):
        parse(default_text().replace('data_disk = "2GiB"', 'data_disk = "2TiB"'), "lab.toml")
