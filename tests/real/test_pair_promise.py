"""A synchronous pair keeps its commits and its service despite what administrators do to it."""

import asyncio
import time
from collections.abc import Iterator
from functools import partial

import pytest

from tests.real.conftest import Watched
from tests.real.lab import AS_POSTGRES, CLUSTER, DATA, INSTANCE, NODES, UP_S, VIPS, RealLab, wait_for
from tests.real.pairs import RECOMMENDED, STACK, START, lose_standby, read_pair, start_pair
from tuchanka.api.call import Call
from tuchanka.api.opening import lock_lab
from tuchanka.machines.base import Machine

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

CONFIG, PROGRAMS = f"/etc/postgresql/17/{INSTANCE}", "/usr/lib/postgresql/17/bin"
MARKS = "var/lib/tuchanka/pair"
PGPASS = "/var/lib/postgresql/.pgpass"
COMMIT = "select pg_logical_emit_message(true, 'test', '')"


@pytest.fixture(scope="module")
def made(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    with start_pair(RECOMMENDED, tmp_path_factory.mktemp("pair")) as lab:
        yield lab


@pytest.fixture
def pair(made: RealLab) -> RealLab:
    made.up()
    return made


def wait_for_words(pair: RealLab, words: str) -> None:
    wait_for(lambda: words in read_pair(pair)["says"], f"a pair that says {words!r}", every=1)


def test_a_commit_that_waits_for_replay_returns_although_the_keeper_cannot_log_in(pair: RealLab) -> None:
    primary, standby = pair.primary, pair.standby
    pair.sql(standby, "select pg_wal_replay_pause()")
    pair.sql(primary, "alter database postgres allow_connections false", database="template1")
    end_session = "select pg_terminate_backend(pid) from pg_stat_activity where application_name = 'pair-keeper'"
    pair.sql(primary, f"{end_session}; set synchronous_commit = remote_apply; {COMMIT}", database="template1")
    pair.execute(primary, "test", "-e", f"/{MARKS}/{INSTANCE}.sole")
    pair.sql(primary, "alter database postgres allow_connections true", database="template1")
    wait_for_words(pair, f"{standby} is catching up")
    pair.sql(standby, "select pg_wal_replay_resume()")
    wait_for_words(pair, "is synchronous")


def test_a_replica_with_the_name_of_the_standby_ends_the_pairing(pair: RealLab) -> None:
    standby, copy = pair.standby, "/var/lib/postgresql/reporting"
    script = f"""
    {PROGRAMS}/pg_basebackup -c fast -D {copy} -d 'host={VIPS[INSTANCE]} user=replicator passfile={PGPASS}'
    grep -v -e ^data_directory -e ^external_pid_file {CONFIG}/postgresql.conf > {copy}/postgresql.conf
    touch {copy}/standby.signal"""
    pair.execute(standby, *AS_POSTGRES, "sh", "-ec", script)
    pair.execute(
        standby, "systemd-run", "--unit=copy", "--uid=postgres", f"{PROGRAMS}/postgres", f"-D{copy}", "-p5544"
    )
    wait_for_words(pair, f"uses the name {standby}")
    assert read_pair(pair)["mode"] == "alone"
    pair.execute(standby, "sh", "-ec", f"systemctl stop copy; rm -r {copy}")
    wait_for_words(pair, "is synchronous")


def test_commits_return_despite_a_rejected_reload_and_deleted_marks(pair: RealLab) -> None:
    pair.execute(pair.primary, "sh", "-c", f"echo work_men = 1 >> {CONFIG}/postgresql.conf")
    primary, _ = lose_standby(pair)
    wait_for_words(pair, f"{CONFIG}/postgresql.conf:")
    assert "CommitsBlocked" in pair.run("alarms", "--json", status=None).stdout
    pair.execute(primary, "sed", "-i", "/^work_men/d", f"{CONFIG}/postgresql.conf")
    wait_for(lambda: not read_pair(pair)["blocked"], "a reload that works", every=1)
    pair.execute(primary, "mv", f"/{MARKS}", "/root/deleted")
    wait_for(lambda: ".sole" in pair.execute(primary, "ls", f"/{MARKS}", status=None), "a new mark")
    assert "WARNING" not in pair.sql(primary, COMMIT)


def test_a_reverted_sole_copy_is_promoted_neither_by_up_nor_by_pacemaker(pair: RealLab) -> None:
    primary, standby = lose_standby(pair)
    pair.execute(primary, "pcs", "cluster", "stop", "--force")
    pair.execute(primary, "tar", "-C/", "-cf", "/root/snapshot.tar", DATA, MARKS)
    pair.up()
    pair.sql(primary, "insert into alone values (2)")
    pair.run("cluster", "stop", CLUSTER)
    pair.execute(primary, "sh", "-ec", f"cd /; rm -r {DATA} {MARKS}; tar -xf /root/snapshot.tar")
    assert f"{primary} was running alone, but {standby}" in pair.run("up", status=3, seconds=UP_S).stderr
    for node in NODES:
        pair.execute(node, *START)
    wait_for_words(pair, "is waiting for a decision")
    ask = f'require "/usr/lib/ocf/resource.d/tuchanka/pair.pl"; print Pair::ask("{INSTANCE}", "promote", 60)'
    for node in NODES:  # a keeper that is still starting gives no answer
        assert wait_for(partial(pair.execute, node, "perl", "-e", ask), "the keeper", seconds=60, every=1) == "no"
    pair.run("restore", CLUSTER, "--force", "--yes", seconds=UP_S)
    assert (pair.primary, pair.sql(standby, "select count(*) from alone")) == (standby, "2")


def test_an_orderly_stop_leaves_no_block_that_would_divide_the_next_start(pair: RealLab) -> None:
    for unit in reversed(STACK):
        for node in (pair.standby, pair.primary) if unit == "pacemaker" else NODES:
            pair.execute(node, "systemctl", "stop", unit)
    assert ["expires" in pair.execute(node, "nft", "list", "ruleset") for node in NODES] == [False, False]


@pytest.mark.parametrize(("role", "pause_s"), [("primary", 3.7), ("primary", 4.4), ("standby", 4.2)])
def test_the_peer_goes_on_if_a_node_is_reset_just_after_a_pause(pair: RealLab, role: str, pause_s: float) -> None:
    victim = getattr(pair, role)
    (survivor,) = set(NODES) - {victim}

    async def pause_and_power_off(machine: Machine) -> None:
        await machine.disable_watchdog()
        await machine.pause()
        await asyncio.sleep(pause_s)
        await machine.resume()
        await asyncio.sleep(0.5)
        await machine.power_off()
        await machine.enable_watchdog()

    with lock_lab(Call(lab=pair.folder)) as lab:
        asyncio.run(pause_and_power_off(lab.machine(victim)))
    wait_for_words(pair, "running alone")
    assert "WARNING" not in pair.sql(survivor, COMMIT)


def test_the_loss_of_a_site_can_be_practised(pair: RealLab) -> None:
    for command in ("fault inject site-power-off dc1", "fault heal dc1", "restore tuchanka2"):
        pair.run(*command.split(), seconds=UP_S)
    wait_for_words(pair, "is synchronous")


def test_a_restored_node_that_is_cut_off_at_first_does_not_fence_the_primary(pair: RealLab) -> None:
    """A primary that runs alone leaves the witness's vote to any node that asks for it."""
    primary, standby = pair.primary, pair.standby
    boot = pair.execute(primary, "cat", "/proc/1/stat").split()[21]
    for unit in reversed(STACK):
        pair.execute(standby, "systemctl", "stop", unit)

    def is_active(node: str, unit: str) -> bool:
        return pair.execute(node, "systemctl", "is-active", unit, status=None).strip() == "active"

    wait_for(lambda: not is_active(primary, "corosync-qdevice"), "the keeper's own vote", every=0.5)
    cut = "table inet cut { chain in { type filter hook input priority 0; iif != lo udp dport 5405 drop; }; }"
    pair.execute(standby, "nft", cut)
    try:
        restore = pair.start("restore", standby, "--yes")
        wait_for(lambda: is_active(standby, "corosync"), "the start of Corosync", every=0.2)
        time.sleep(6)  # Pacemaker would have begun to fence by now
        has_started_alone = is_active(standby, "pacemaker")
    finally:
        pair.execute(standby, "nft", "delete table inet cut")
    assert (restore.process.wait(UP_S), has_started_alone) == (0, False), restore.lines
    wait_for_words(pair, "is synchronous")
    assert (pair.primary, pair.execute(primary, "cat", "/proc/1/stat").split()[21]) == (primary, boot)
