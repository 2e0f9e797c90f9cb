"""A pair that the release has made is brought up to date by one ``apply``, while a client writes."""

import json
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.patience import until
from tests.real import client
from tests.real import test_deploy_upgrade as servers
from tests.real.bed.driver import BED, Bed
from tests.real.bed.story import add_far_servers
from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, VIPS, RealLab, new_lab, wait_for
from tests.real.pairs import CRASH_FAILOVER, EXAMPLE, HEALING, MAX_WAIT, lose_standby, read_pair, remove_keys
from tests.real.test_deploy_pair import is_synchronous, new_pair_bed
from tests.real.test_old_labs import install
from tests.real.test_pair_runbooks import power_on
from tuchanka.services.node_package import HOME

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

RELEASED = "445110cf"
TOO_NEW = "that release lacks the key"
LIST_PACKAGES = f"echo {HOME}/*/tuchanka"
RUNS_SINCE = "select pg_postmaster_start_time()"


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return install(RELEASED, tmp_path_factory.mktemp("released"))


@pytest.fixture
def pair(watched: Watched, released: Path, tmp_path: Path) -> Iterator[RealLab]:
    assert watched
    topology = tmp_path / "pair.toml"
    topology.write_text(remove_keys(EXAMPLE, HEALING, MAX_WAIT, CRASH_FAILOVER, reason=TOO_NEW))
    with new_lab() as lab:
        RealLab(lab.folder, released).run("--topology", str(topology), "up", seconds=UP_S)
        client.make_database(lab, lab.primary, "select")
        yield lab


def lose_primary(pair: RealLab) -> None:
    lost, successor = pair.primary, pair.standby
    pair.run("power-off", lost)
    wait_for(lambda: pair.sql(successor, "select pg_is_in_recovery()") == "f", "the failover", every=0.5)
    pair.run("restore", lost, seconds=UP_S)
    # The mode is unknown when a node answers too late for one 'status'.
    assert until(lambda: read_pair(pair)["mode"], "the nodes' answers") == "synchronous"


def test_a_node_that_is_running_alone_is_updated_and_pairs_with_its_old_peer(pair: RealLab) -> None:
    primary, standby = lose_standby(pair)
    wait_for(lambda: "own-vote" in pair.execute(primary, "ls", "/run/tuchanka-pair"), "the keeper's vote", every=1)
    since = pair.sql(primary, RUNS_SINCE)
    with client.client(pair, [VIPS[INSTANCE]]) as writer:
        said = pair.run("apply", "--yes", CLUSTER, seconds=UP_S, status=1).stdout  # new settings need both nodes
        assert f"applied, except on {standby}" in said
        assert "--take-over" not in said
        assert '"blocked": ""' in pair.execute(primary, "cat", f"/run/tuchanka-pair/{INSTANCE}/report")
        pair.run("restore", standby, seconds=UP_S)
        assert pair.sql(primary, RUNS_SINCE) == since
        lose_primary(pair)
        pair.run("apply", "--yes", CLUSTER, seconds=UP_S)
        assert not writer.lost(pair.primary)
    pair.run("plan")


def test_each_node_of_a_half_updated_lab_survives_the_power_loss_of_the_other(pair: RealLab) -> None:
    old, new = pair.primary, pair.standby
    with client.client(pair, [VIPS[INSTANCE]]) as writer:
        applying = pair.start("apply", "--yes", CLUSTER)
        applying.wait_for(lambda: applying.says("✓ update", new), "the standby's update")
        applying.kill()
        assert ["versions" in pair.execute(node, "ls", HOME) for node in (old, new)] == [False, True]
        versions = json.loads(pair.run("plan", "--json", status=None).stdout)["versions"]
        assert versions[old]["revision"] < versions[new]["revision"]
        lose_primary(pair)
        lose_primary(pair)
        pair.run("apply", "--yes", CLUSTER, seconds=UP_S)
        assert not writer.lost(pair.primary)
    pair.run("plan")
    assert {pair.execute(node, "sh", "-c", LIST_PACKAGES).strip() for node in NODES} == {f"{HOME}/node/tuchanka"}


@pytest.fixture
def bed(released: Path, tmp_path: Path) -> Iterator[Bed]:
    with new_pair_bed("old-pair", tmp_path) as made:
        made.file.write_text(remove_keys(made.file.read_text(), HEALING, MAX_WAIT, CRASH_FAILOVER, reason=TOO_NEW))
        servers.deploy_release(made, released)
        yield made


def test_servers_start_by_their_old_marks_and_are_updated_by_one_apply(bed: Bed) -> None:
    sql = servers.as_lab(bed).sql
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    bed.run(*BED, "off", "pg2")
    sql("pg1", "create table alone as select 1")
    bed.run(*BED, "off", "pg1")
    power_on(bed, "pg1", "pg2")
    assert "running alone" in " ".join(bed.tuchanka("restore", "prod", "--dry-run").stdout.split())
    bed.tuchanka("up")

    since = sql("pg1", RUNS_SINCE)
    with servers.writing(bed):
        bed.tuchanka(*servers.APPLY)
        servers.assert_up_to_date(bed)
        assert sql("pg1", RUNS_SINCE) == since
        bed.run(*BED, "off", "pg1")
        wait_for(lambda: sql("pg2", "select pg_is_in_recovery()") == "f", "the failover", every=1)
        power_on(bed, "pg1")
        bed.tuchanka("restore", "pg1")
    assert (is_synchronous(bed), sql("pg2", "table alone")) == (True, "1")
    (epoch,) = {bed.on(node, "cat /var/lib/tuchanka/pair/shop.epoch") for node in ("pg1", "pg2")}
    assert int(epoch) > 0


@pytest.fixture
def healing_bed(tmp_path: Path) -> Iterator[Bed]:
    with new_pair_bed("mixed-pair", tmp_path) as made:
        text = made.file.read_text() + '[notify]\ncommand = "true"\n'
        made.file.write_text(remove_keys(text, MAX_WAIT, CRASH_FAILOVER, reason=TOO_NEW))
        servers.deploy_release(made, install("8425ae85", tmp_path))
        (tmp_path / "recommended.toml").write_text(text)
        yield made


def test_nodes_of_two_releases_start_after_a_blackout_and_are_updated(healing_bed: Bed) -> None:
    bed, sql = healing_bed, servers.as_lab(healing_bed).sql
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
    bed.run(*BED, "off", "pg2")
    assert "except on pg2" in bed.tuchanka(*servers.APPLY, check=False).stdout
    power_on(bed, "pg2")
    for number, order in enumerate((("pg1", "pg2"), ("pg2", "pg1"))):
        wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
        sql(servers.primary(bed), f"create table before_{number} as select 1")
        bed.run(*BED, "off", *order)
        for node in order:
            power_on(bed, node)
            wait_for(lambda node=node: "rejoin[" in bed.on(node, "journalctl -qb -u tuchanka-rejoin"), "the rejoin")
        wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=1)
        assert "state: showing" in bed.on("pg1", "journalctl -b -u tuchanka-rejoin")
        assert sql(servers.primary(bed), f"table before_{number}") == "1"
    bed.file.with_name("recommended.toml").replace(bed.file)
    with servers.writing(bed):
        bed.tuchanka(*servers.APPLY)
        servers.assert_up_to_date(bed)
    for node in ("pg1", "pg2"):
        assert bed.on(node, f"{LIST_PACKAGES}; systemctl is-active tuchanka-monitor").split() == [
            f"{HOME}/node/tuchanka",
            "active",
        ]
        assert bed.on(node, "systemctl is-active tuchanka-events").strip() == "active"
    assert "node-down" in bed.tuchanka("events", "--json").stdout


def reboot_switch(bed: Bed) -> None:
    def has_withdrawn(node: str) -> bool:
        return "inactive" in bed.run(*BED, "console", node, "systemctl", "show", "-pActiveState", "pacemaker").stdout

    bed.run(*BED, "unplug", "pg1", "pg2")
    wait_for(lambda: has_withdrawn("pg1") and has_withdrawn("pg2"), "the withdrawals", every=3)
    bed.run(*BED, "plug", "pg1", "pg2")
    wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=3)


def test_a_node_of_0_3_0_outlasts_network_faults_beside_a_new_node_and_is_updated(tmp_path: Path) -> None:
    with new_pair_bed("last-release", tmp_path) as bed:
        add_far_servers(bed, "pg4")
        replica = 'replicas.pg4 = { address = "10.77.1.14", site = "dc3" }\n'
        text = bed.file.read_text().replace("nodes.pg1 =", f"{replica}nodes.pg1 =")
        text += '[archive]\nhost = "qw"\npassphrase_file = "passphrase"\n[notify]\ncommand = "true"\n'
        (tmp_path / "passphrase").touch(0o600)
        (tmp_path / "passphrase").write_text(secrets.token_hex())
        bed.file.write_text(remove_keys(text, CRASH_FAILOVER, reason=TOO_NEW))
        servers.deploy_release(bed, install("68c5ec60", tmp_path))
        sql = servers.as_lab(bed).sql
        with servers.writing(bed):
            bed.run(*BED, "off", "pg2")
            assert "except on pg2" in bed.tuchanka(*servers.APPLY, check=False).stdout
            power_on(bed, "pg2")
            wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=3)
            wait_for(lambda: ".permit" in bed.on("pg1", "ls /run/tuchanka"), "the monitor", every=1)
            since = sql("pg1", RUNS_SINCE)
            reboot_switch(bed)
            assert sql("pg1", RUNS_SINCE) == since
            bed.run(*BED, "unplug", "pg1")
            wait_for(lambda: sql("pg2", "select pg_is_in_recovery()") == "f", "the failover", every=1)
            bed.run(*BED, "plug", "pg1")
            wait_for(lambda: is_synchronous(bed), "a synchronous pair", every=3)
            reboot_switch(bed)
            bed.file.write_text(text)
            bed.tuchanka(*servers.APPLY)
        plan = bed.tuchanka("plan").stdout
        assert ("nothing differs" in plan, "would take the port" in plan) == (True, False)
        assert [bed.on(name, "systemctl is-active tuchanka-observer").strip() for name in ("qw", "pg4")] == [
            "active"
        ] * 2
        wait_for(lambda: not bed.tuchanka("status", check=False).returncode, "a healthy cluster", every=3)
