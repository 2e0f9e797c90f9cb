"""What a year brings to four synchronous nodes, one change after the other, under the heartbeat."""

import asyncio
import json
from collections.abc import Iterator

import pytest

from tests.real.conftest import Watched
from tests.real.lab import UP_S, machine, new_lab
from tests.real.test_apply_members import SYNCHRONOUS, THREE, Changing

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

FOURTH = 'nodes.pgd = { address = "192.168.96.14", site = "dc2" }\n[clusters.pair.i'
FOUR = THREE.replace("witness = false", "witness = true").replace("[clusters.pair.i", FOURTH)
BY_PRIORITY = 'synchronous = { method = "FIRST", count = 1, other_site_first = true }\n'
RAISED = 'settings = { shared_buffers = "48MB", max_connections = 150 }\n'
RELOADED = 'settings.work_mem = "8MB"\nhba = ["host all clerk 10.1.0.0/16 scram-sha-256"]\n'
FAST = THREE.replace('profile = "steady"', 'profile = "fast"')
FEWER = FOUR.replace('home = "pga"', 'home = "pgb"\nnodes = ["pgb", "pgc", "pgd"]')
WITH_VIP = FOUR.replace("standby_vips = [", 'standby_vips = [{ name = "reports", address = "192.168.96.120" }, ')
FIFTH = 'nodes.pge = { address = "192.168.96.15", site = "dc1" }\n[clusters.pair.i'
FIVE = WITH_VIP.replace("witness = true", "witness = false").replace("[clusters.pair.i", FIFTH)


@pytest.fixture(scope="module")
def cluster(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Changing]:
    assert watched
    with new_lab() as lab:
        four = Changing(lab, tmp_path_factory.mktemp("year") / "my.toml")
        four.up(FOUR + BY_PRIORITY + RAISED)
        lab.sql("pga", "create table kept as select 42 as n")
        yield four


def test_a_dead_node_goes(cluster: Changing) -> None:
    cluster.lab.run("power-off", "pgd")
    cluster.apply(THREE + BY_PRIORITY + RAISED, "--prune")
    cluster.lab.run("forget", "--yes")


def test_settings_that_need_a_restart_are_lowered(cluster: Changing) -> None:
    """test_apply.py raises such a setting."""
    nodes = cluster.roles()
    assert {cluster.lab.sql(node, "show max_connections") for node in nodes} == {"150"}
    cluster.apply(THREE + BY_PRIORITY)
    assert {cluster.lab.sql(node, "show max_connections") for node in nodes} == {"100"}


def test_timeouts_and_replication_change_without_a_witness(cluster: Changing) -> None:
    cluster.apply(FAST)
    cluster.wait_for_replication(is_synchronous=False)
    cluster.apply(THREE + SYNCHRONOUS)
    cluster.wait_for_replication(is_synchronous=True)


def test_a_node_comes_and_the_primarys_copy_goes_and_comes(cluster: Changing) -> None:
    cluster.lab.run("switchover", "shop", "--to", "pga")
    cluster.apply(FOUR + SYNCHRONOUS)
    cluster.apply(FEWER + SYNCHRONOUS, "--prune")
    assert sorted(cluster.roles()) == ["pgb", "pgc", "pgd"]
    cluster.apply(FOUR + SYNCHRONOUS)
    assert sorted(cluster.roles().values()) == ["primary", "standby", "standby", "standby"]


def test_a_vip_a_setting_and_a_rule_come(cluster: Changing) -> None:
    cluster.apply(WITH_VIP + SYNCHRONOUS + RELOADED)


def test_a_fifth_node_replaces_the_witness(cluster: Changing) -> None:
    cluster.apply(FIVE + SYNCHRONOUS + RELOADED)
    assert cluster.roles()["pge"] == "standby"


def test_an_emptied_machine_is_installed_again(cluster: Changing) -> None:
    lab = cluster.lab
    emptied = machine(lab, "pga")
    asyncio.run(emptied.power_off())
    asyncio.run(emptied.rollback("create"))
    lab.run("power-on", emptied.name, seconds=UP_S)
    lab.run("apply", "--yes", cluster.cluster, seconds=UP_S)
    assert json.loads(lab.run("plan", "--json").stdout)["differences"] == []
    assert lab.sql(emptied.name, "select n from kept") == lab.sql("pge", "select n from kept") == "42"
    cluster.survives_the_primarys_loss()
