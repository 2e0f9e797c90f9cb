"""The three clusters made by hand, with ``managed = true``. Each test leaves its cluster healthy, with all rows."""

import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.patience import until
from tests.real.test_adopt import BED, Bed, bed
from tuchanka.topology.load import load
from tuchanka.topology.types import Instance

__all__ = ["bed"]  # a fixture
pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

DRILLS = '\n[drills]\nallow = ["switchover", "kill-postgres"]\n'


def primaries(bed: Bed) -> dict[str, str]:
    (state,) = bed.json("status")
    return {
        own["name"]: copy["node"] for own in state["instances"] for copy in own["copies"] if copy["role"] == "primary"
    }


def wait_for_failovers(bed: Bed, before: dict[str, str], lost: str) -> None:
    """Wait until each instance that had a primary has it on another node than ``lost``."""
    until(lambda: len(now := primaries(bed)) == len(before) and lost not in now.values(), "the failover")


def sql(bed: Bed, node: str, instance: Instance, statements: str) -> str:
    psql = f"runuser -u postgres -- psql -qAt -h {instance.paths.sockets} -p {instance.port}"
    return bed.on(node, f'{psql} -c "{statements}"').strip()


def operate(bed: Bed, *words: str) -> str:
    began, done = time.monotonic(), bed.tuchanka(*words)
    sys.stdout.write(f"$ {' '.join(words)} ({time.monotonic() - began:.0f} s)\n{done.stdout}{done.stderr}")
    return done.stdout


@pytest.fixture
def managed(bed: Bed, tmp_path: Path) -> Iterator[Bed]:
    own = Bed(bed.name, tmp_path / "managed.toml")
    own.file.write_text(f"managed = true\n{bed.file.read_text()}{DRILLS}")
    cluster, table = load(own.file).clusters[0], f"rows_{time.monotonic_ns()}"
    for name, node in primaries(own).items():
        sql(own, node, cluster.instance(name), f"create table {table} as select generate_series(1, 1000)")
    yield own
    (state,) = own.json("status")
    assert not state["problems"]
    count = f"select count(*) from {table}"  # noqa: S608 - our own name
    for instance in cluster.instances:
        assert {sql(own, node, instance, count) for node in instance.nodes} == {"1000"}


def test_standby_and_maintenance(managed: Bed) -> None:
    node, name = managed.nodes[0], load(managed.file).clusters[0].name
    assert node not in json.loads(operate(managed, "--json", "standby", node))["primaries"].values()
    operate(managed, "unstandby", node)
    operate(managed, "maintenance", "on", name)
    assert "maintenance" in managed.tuchanka("switchover", next(iter(primaries(managed))), check=False).stderr
    operate(managed, "maintenance", "off", name)


def test_restore_after_a_power_loss(managed: Bed) -> None:
    before = primaries(managed)
    name, node = [*before.items()][-1]
    if managed.name == "pair" and node == "srv1":  # no node would take over from the tie breaker
        node = json.loads(operate(managed, "--json", "switchover", name))["to"]
    instance = load(managed.file).clusters[0].instance(name)
    if managed.name == "pat":  # WAL that no standby has; the cluster's pg_hba.conf doesn't let pg_rewind in
        managed.on(node, "pkill -STOP -f '^postgres: .*walsender'")
        sql(managed, node, instance, "create table unsent as select generate_series(1, 1000)")
    managed.run(*BED, "off", node)
    wait_for_failovers(managed, before, node)
    managed.run(*BED, "on", node)
    operate(managed, "restore", node)
    until(lambda: managed.json("status")[0]["healthy"], "a healthy cluster")
    assert managed.on(node, f"cat {instance.paths.data}.before-*/PG_VERSION")


def test_drills(managed: Bed, tmp_path: Path) -> None:
    cluster = load(managed.file).clusters[0]
    for node in managed.nodes:
        for instance in cluster.instances:
            managed.on(
                node, f"echo host heartbeat heartbeat samenet scram-sha-256 >> {instance.paths.config}/pg_hba.conf"
            )
            sql(managed, node, instance, "select pg_reload_conf()")
        if managed.name == "pat":  # Patroni writes pg_hba.conf anew at each start
            rule = "/^ *- local  *all /{p;s/- .*/- host heartbeat heartbeat samenet scram-sha-256/}"
            managed.on(node, f"sed -i '{rule}' /etc/patroni/17-main.yml; systemctl reload patroni@17-main")
    if managed.name == "pair":  # check has an error about its tie breaker
        assert "auto_tie_breaker" in managed.tuchanka("test", "--yes", cluster.name, check=False).stderr
        return
    faults = ("--fault", "switchover", "--fault", "kill-postgres")
    operate(managed, "test", *faults, "--rounds", "1", "--yes", cluster.name, "--out", str(tmp_path / "run"))


def test_switchover(managed: Bed) -> None:
    name, source = next(iter(primaries(managed).items()))
    target = next(node for node in reversed(managed.nodes) if node != source)
    operate(managed, "switchover", name, "--to", target)
    assert primaries(managed)[name] == target
