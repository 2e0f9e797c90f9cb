"""A cluster that Patroni keeps comes up healthy from unmodified packages, and never has two primaries."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, UP_S, RealLab, new_lab, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.apart]

EXAMPLE = Path(__file__).parents[2] / "tests/asynchronous/patroni.toml"
FILL = """
. /etc/tuchanka/etcdctl.env
echo 'ETCD_QUOTA_BACKEND_BYTES="16777216"' >> /etc/default/etcd
systemctl restart etcd
head -c 900000 /dev/urandom | base64 -w0 > /var/tmp/value
while etcdctl put "/other/$((number = number + 1))" < /var/tmp/value; do :; done
"""
# The argument is the number of bytes that stay free.
FILL_DISK = """
cd /var/lib/postgresql
fallocate --length $(($(df --output=avail --block-size=1 . | tail -n 1) - $1)) filler
[ "$1" != 0 ] || dd if=/dev/zero bs=4k >> filler
"""
LIST_FIT = ". /etc/tuchanka/etcdctl.env; etcdctl get --prefix /tuchanka/fit/"
VIP = "192.168.98.103"
LOSE = "systemctl kill --signal=KILL etcd; systemctl stop etcd; rm -rf /var/lib/etcd/*"
# What a restore does first, before it is killed.
BEGIN = """
. /etc/tuchanka/etcdctl.env
member=$(etcdctl member list | grep ", $1, ")
etcdctl member remove "${member%%,*}"
etcdctl member add "$1" --peer-urls="$(echo "$member" | cut -d, -f4 | tr -d ' ')"
"""


@pytest.fixture(scope="module")
def patroni(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    topology = tmp_path_factory.mktemp("patroni") / "patroni.toml"
    default, tight = 'profile = "default"\nwatchdog = "automatic"', 'profile = "tight"\nwatchdog = "required"'
    topology.write_text(EXAMPLE.read_text(encoding="utf-8").replace(default, tight))
    with new_lab() as lab:
        lab.run("--topology", str(topology), "up", seconds=UP_S)
        yield lab


def until_healthy(lab: RealLab) -> None:
    """On a busy host etcd may not say in time how it is."""
    wait_for(lab.is_healthy, "a healthy cluster")


def test_it_comes_up_healthy_and_survives_a_power_loss_and_a_frozen_patroni(patroni: RealLab, tmp_path: Path) -> None:
    until_healthy(patroni)
    faults = ("--fault", "power-off", "--fault", "freeze-patroni")
    patroni.run("test", CLUSTER, *faults, "--out", str(tmp_path / "report"))
    trials = json.loads((tmp_path / "report" / "summary.json").read_text(encoding="utf-8"))["trials"]
    assert [(trial["recovered"], trial["dual_primary_s"]) for trial in trials] == 2 * [(True, 0)]
    assert "watchdog expired" in [*patroni.supervisor_said("tuchanka2a"), *patroni.supervisor_said("tuchanka2b")]
    until_healthy(patroni)


def test_a_full_etcd_is_seen_before_the_primary_is_lost_and_gets_room(patroni: RealLab) -> None:
    standby = patroni.standby
    patroni.execute(standby, "sh", "-c", FILL, status=None)
    told = "can't be promoted: etcd rejects writes"

    def seen() -> bool:
        (standby,) = patroni.state()["readiness"]
        return told in [reason["says"] for reason in standby["reasons"]]

    wait_for(seen, told)
    patroni.run("restore", CLUSTER)
    until_healthy(patroni)


def test_the_restore_of_a_member_of_etcd_can_be_repeated(patroni: RealLab) -> None:
    primary, standby = patroni.primary, patroni.standby
    patroni.execute(standby, "sh", "-c", LOSE)
    patroni.execute(primary, "sh", "-ec", BEGIN, "begin", standby)
    patroni.run("restore", standby)
    until_healthy(patroni)


def test_a_primary_with_a_full_disk_is_replaced_only_by_a_standby_with_room(patroni: RealLab) -> None:
    primary, standby = patroni.primary, patroni.standby
    patroni.sql(primary, "create table orders as select generate_series(1, 1000)")
    patroni.execute(standby, "sh", "-c", FILL_DISK, "fill", "40000000")
    wait_for(lambda: not patroni.execute(standby, "sh", "-c", LIST_FIT).strip(), "the guard's report", every=0.2)
    patroni.execute(primary, "sh", "-c", FILL_DISK, "fill", "0", status=None)
    stays = f"but stays: {standby} lacks free space"
    wait_for(lambda: stays in patroni.execute(primary, "journalctl", "-t", "patroni-guard"), stays, every=0.5)
    assert patroni.sql(primary, "select pg_is_in_recovery()") == "f"
    patroni.execute(standby, "rm", "/var/lib/postgresql/filler")

    def has_only_standby_the_vip() -> bool:
        return [VIP in patroni.execute(node, "ip", "address") for node in (primary, standby)] == [False, True]

    wait_for(has_only_standby_the_vip, "the move of the VIP", every=0.5)
    wait_for(lambda: patroni.sql(standby, "select pg_is_in_recovery()") == "f", "the promotion", every=0.2)
    assert patroni.sql(standby, "select count(*) from orders") == "1000"
