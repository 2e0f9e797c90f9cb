"""A detach that is interrupted, a replica that misses the last WAL, and an old pair that was only isolated."""

from collections.abc import Iterator

import pytest

from tests.real.bed.driver import BED, Bed
from tests.real.bed.story import (
    APPLY,
    add_far_servers,
    edit,
    open_story,
    play_chapters,
    query,
    wait_for_answer,
    wait_for_health,
)
from tests.real.lab import wait_for
from tests.real.runbooks import fill_in, read_commands
from tests.real.test_replicas import CUT, RECONNECT
from tests.real.test_second_life import ADDRESSES, FAR, VIP, add_replica, read_written
from tests.real.test_single_server import holds, kill_when, writing

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

DETACH, NODES = ("detach", FAR, "--yes", "prod"), ("pg1", "pg2")
MARK = "/var/lib/tuchanka/superseded"
STARTS = "systemctl start pacemaker patroni@17-shop; systemctl is-active pacemaker patroni@17-shop; true"


@pytest.fixture
def bed(request: pytest.FixtureRequest) -> Iterator[Bed]:
    with open_story(request.function.__name__.split("_")[2], request.param) as made:
        yield made


def deploy(bed: Bed) -> None:
    add_far_servers(bed, FAR)
    add_replica(bed, FAR)
    edit(bed, "[archive]\n", '[archive]\narchive_timeout = "10s"\n')
    bed.tuchanka(*APPLY)
    query(bed, "pg1", "create role clerk superuser login password 'clerk'")


def interrupt_detach(bed: Bed) -> None:
    kill_when(bed, holds(bed, "pg2", f"test -e {MARK}"), *DETACH)


def cancel_detach(bed: Bed) -> None:
    wait_for_health(bed)
    interrupt_detach(bed)
    bed.tuchanka("up")
    assert [bed.on(node, f"ls {MARK}; true") for node in NODES] == ["", ""]
    wait_for(lambda: not bed.tuchanka("replicas", check=False).returncode, "a following replica", every=2)


def miss_last_wal(bed: Bed) -> None:
    """From the moment of the detach, the replica reaches neither a primary nor the archive."""
    wait_for_health(bed)
    bed.on(FAR, CUT % "10.77.0.13")
    deafen = (
        "until test -e /var/lib/tuchanka-replica/detaching; do sleep 0.05; done; runuser -u postgres -- psql -p5432"
    )
    deafen += " -c \"alter system set primary_conninfo = ''\" -c 'select pg_reload_conf()'"
    bed.run(*BED, "console", FAR, "systemd-run", "sh", "-c", deafen)
    with writing(bed, VIP, ADDRESSES[FAR], dbname="postgres") as written:
        kill_when(bed, holds(bed, FAR, "test -e /var/lib/detached-replica/superseded.pem"), *DETACH)
        bed.refuse("up", code="superseded")
        bed.tuchanka(*DETACH)
    assert "target_session_attrs=standby" in bed.on(FAR, "journalctl -t postgres-shop")
    assert written.acknowledged <= read_written(bed, FAR)
    assert bed.json(*DETACH)["detached"]


def boot_everything(bed: Bed) -> None:
    bed.run(*BED, "off", FAR, *NODES)
    bed.run(*BED, "up")
    wait_for_answer(bed, FAR, "select not pg_is_in_recovery()")
    for node in NODES:
        assert "active" not in bed.on(node, STARTS).split()


def abandon_isolated_pair(bed: Bed) -> None:
    (detach,) = read_commands("emergencies.md", "Both nodes are lost")
    wait_for_health(bed)
    with writing(bed, VIP, dbname="postgres", every_s="0.5"):
        for node in NODES:
            bed.on(node, CUT % f"{{ 10.77.0.10, {ADDRESSES[FAR]} }}")
        assert "archive of shop grows" in bed.refuse(*DETACH, "--disaster", code="primary-running")
        bed.run(*BED, "console", "qw", "systemctl", "stop", "archive-repository")
        assert "are lost" in bed.tuchanka(*fill_in(detach, far=FAR), "--yes", "prod").stdout
    for node in NODES:
        bed.on(node, RECONNECT)
    for node in NODES:
        wait_for(holds(bed, node, f"test -e {MARK} && ! pgrep -x postgres > /dev/null"), f"the stop of {node}")


def start_abandoned_pair(bed: Bed) -> None:
    """The replica has not told the nodes yet, and Patroni's leader key has outlasted the blackout."""
    wait_for_health(bed)
    bed.run(*BED, "off", *NODES)
    bed.tuchanka(*DETACH, "--disaster")
    bed.on(FAR, "systemctl stop detached-replica")
    bed.run(*BED, "on", *NODES)
    wait_for(lambda: bed.json("status")[0]["quorum"]["quorate"], "etcd's quorum", every=1)
    bed.refuse("up", code="superseded")
    assert [query(bed, node, "select 1", check=False) for node in NODES] == ["", ""]


@pytest.mark.parametrize("bed", ["patroni"], indirect=True)
def test_a_planned_detach_can_be_cancelled_and_resumed_and_loses_nothing(bed: Bed) -> None:
    play_chapters(bed, [deploy, cancel_detach, miss_last_wal, boot_everything])


@pytest.mark.parametrize("bed", ["pacemaker"], indirect=True)
def test_an_isolated_pair_stops_when_its_detached_replica_reaches_it(bed: Bed) -> None:
    play_chapters(bed, [deploy, abandon_isolated_pair, boot_everything])


@pytest.mark.parametrize("bed", ["patroni"], indirect=True)
def test_a_stale_leader_is_not_started_beside_its_detached_replica(bed: Bed) -> None:
    play_chapters(bed, [deploy, start_abandoned_pair])
