"""Clusters with ``rejoin = "automatic"`` regain their redundancy without a command, or say why they wait."""

import json
from collections.abc import Iterator

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, DATA, INSTANCE, NODES, UP_S, RealLab, wait_for
from tests.real.pairs import ARCHIVE, RECOMMENDED, remove_keys, run_with, start_pair
from tests.real.runbooks import read_commands
from tests.real.test_long_work import recycle_wal
from tests.topologies import NO_HEALING, add_keys
from tuchanka.node.common import files
from tuchanka.node.pair.settings import PairFiles
from tuchanka.node.rejoin.report import parse_report
from tuchanka.stacks.pacemaker.render.helpers import SETTINGS

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

AUTOMATIC = remove_keys(RECOMMENDED, ARCHIVE, reason="a standby would fetch the WAL whose loss is tested")
MANUAL = add_keys(AUTOMATIC, cluster=NO_HEALING)  # apply switches the rejoin on and off
STREAMING = "select count(*) from pg_stat_replication where state = 'streaming' and sync_state <> 'async'"


def read_journal(lab: RealLab, node: str) -> str:
    return lab.execute(node, "journalctl", "--boot", "--output=short-precise", f"--unit={files.UNIT}", status=None)


def ask(lab: RealLab, node: str, query: str) -> str:
    return lab.execute(node, "runuser", "-u", "postgres", "--", "psql", "-p5432", "-XAtqc", query, status=None)


def wait_for_redundancy(lab: RealLab, nodes: tuple[str, ...] = NODES, *, despite: str = "") -> str:
    """Return the primary once all other nodes follow it, and there is no finding other than ``despite``."""

    def is_healthy() -> bool:
        state = json.loads(lab.run("status", "--json", status=None).stdout)[0]
        return state["healthy"] or [finding["code"] for finding in state["findings"]] == [despite]

    def find_primaries() -> list[str]:
        return [node for node in nodes if ask(lab, node, STREAMING) == str(len(nodes) - 1)]

    try:
        (primary,) = wait_for(find_primaries, "the rejoin", every=2)
        wait_for(is_healthy, "health", every=2)
    except AssertionError as error:
        error.add_note("\n".join([lab.output[-2], *(read_journal(lab, node) for node in nodes)]))
        raise
    return primary


def wait_for_report(lab: RealLab, node: str, words: str) -> None:
    """Wait until the node waits for an administrator with these words; the timer's minute is skipped."""

    def is_reported() -> bool:
        report = lab.execute(node, "sh", "-c", f"cat {files.REPORT}; systemctl start {files.UNIT}", status=None)
        return (parsed := parse_report(report)).needs_administrator and words in parsed.text

    try:
        wait_for(is_reported, f"{words!r} on {node}", every=2)
    except AssertionError as error:
        error.add_note(read_journal(lab, node))
        raise


def wait_for_state(lab: RealLab, node: str, state: str) -> None:
    wait_for(lambda: parse_report(lab.execute(node, "cat", files.REPORT, status=None)).state == state, state, every=1)


def lose_primary_with_unconfirmed_commit(lab: RealLab, primary: str, nodes: tuple[str, ...] = NODES) -> None:
    lab.sql(primary, "drop table if exists kept; create table kept as select 1")
    commit = "pkill -STOP -f '^postgres: .*walsender'; psql -p5432 -c 'insert into kept values (2)' >/dev/null 2>&1 &"
    waits = "until pgrep -f 'INSERT waiting fo[r]'; do sleep 0.02; done"
    lab.execute(primary, "sh", "-c", "pkill -STOP -f 'tuchanka/pai[r]'", status=None)
    lab.execute(primary, "runuser", "-u", "postgres", "--", "sh", "-c", f"{commit} {waits}")
    lab.run("power-off", primary)
    peers = [node for node in nodes if node != primary]
    wait_for(
        lambda: any(ask(lab, node, "select pg_is_in_recovery()") == "f" for node in peers), "a failover", every=1
    )


@pytest.fixture(scope="module")
def switched_on(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    with start_pair(MANUAL, tmp_path_factory.mktemp("healing")) as lab:
        started = lab.sql(NODES[0], "select pg_postmaster_start_time()")
        run_with(lab, AUTOMATIC, "apply", "--yes", CLUSTER)
        assert lab.sql(NODES[0], "select pg_postmaster_start_time()") == started
        yield lab


@pytest.fixture
def pair(switched_on: RealLab) -> RealLab:
    if not switched_on.is_healthy():
        switched_on.up()
    return switched_on


def test_a_former_primary_saves_its_unconfirmed_commit_and_is_rewound(pair: RealLab) -> None:
    old = pair.primary
    lose_primary_with_unconfirmed_commit(pair, old)
    pair.run("power-on", old)
    assert wait_for_redundancy(pair) != old
    journal = read_journal(pair, old)
    assert "pg_rewind" in journal
    assert "copy the data" not in journal
    assert pair.sql(old, "table kept") == "1"
    assert pair.execute(old, "sh", "-c", f"ls /var/lib/postgresql/discarded-wal/{INSTANCE}/*/0*")


def test_a_primary_that_is_lost_before_its_first_checkpoint_is_rewound(pair: RealLab) -> None:
    first, old = pair.primary, pair.standby
    pair.sql(first, "create table dirty as select generate_series(1, 500000)")  # the checkpoint takes minutes
    pair.sql(first, "select pg_switch_wal()")
    pair.execute(old, "sed", "-i", "1i CHECKPOINT_AFTER_S=3600", SETTINGS)  # as if there were gigabytes to write
    lose_primary_with_unconfirmed_commit(pair, first)
    pair.execute(old, "sh", "-c", f"sed -i 1d {SETTINGS}; sync -f {SETTINGS}")
    pair.run("power-on", first)
    assert wait_for_redundancy(pair) == old
    timeline = int(pair.sql(old, "select pg_walfile_name(pg_current_wal_lsn())")[:8], 16)
    assert int(pair.sql(old, "select timeline_id from pg_control_checkpoint()")) < timeline
    lose_primary_with_unconfirmed_commit(pair, old)
    pair.run("power-on", old)
    assert wait_for_redundancy(pair) == first
    journal = read_journal(pair, old)
    assert "pg_rewind" in journal
    assert "copy the data" not in journal
    assert pair.sql(old, "select count(*) from dirty") == "500000"


def test_the_pair_starts_after_a_blackout(pair: RealLab) -> None:
    pair.sql(pair.primary, "create table before_blackout as select 1")
    pair.run("power-off")
    pair.run("power-on")
    assert pair.sql(wait_for_redundancy(pair), "table before_blackout") == "1"


def start_batch_job(pair: RealLab) -> None:
    """Leave a transaction open whose subtransactions keep a standby that starts from accepting logins."""
    loop = "for i in 1..200 loop begin insert into batch values (i); exception when others then null; end; end loop"
    job = f"do $$ begin {loop}; perform pg_sleep(600); end $$"
    primary, standby = pair.primary, pair.standby
    pair.sql(primary, "drop table if exists batch; create table batch as select 0 as n")
    pair.execute(primary, "systemd-run", "--uid=postgres", "psql", "-p5432", "-c", job.replace("$", "$$"))
    sleeps = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
    wait_for(lambda: pair.sql(primary, sleeps) == "1", "the batch job")
    pair.sql(primary, "checkpoint")
    position = pair.sql(primary, "select pg_current_wal_lsn()")
    wait_for(lambda: pair.sql(standby, f"select pg_last_wal_replay_lsn() >= '{position}'") == "t", "the replay")
    pair.sql(standby, "checkpoint")


@pytest.mark.parametrize("fault", ["network-outage", "blackout"])
def test_the_pair_starts_after_an_outage_during_a_batch_job(pair: RealLab, fault: str) -> None:
    start_batch_job(pair)
    pair.run("fault", "inject", fault, CLUSTER)
    for node in NODES if fault == "network-outage" else ():
        wait_for_state(pair, node, "awaiting-peers")
        assert "no response" in pair.execute(node, "pg_isready", status=2)
    pair.run("fault", "heal", seconds=UP_S)
    assert pair.sql(wait_for_redundancy(pair), "table batch") == "0"


def test_a_standby_rejoins_and_takes_over_during_a_batch_job(pair: RealLab, request: pytest.FixtureRequest) -> None:
    primary, node = pair.primary, pair.standby
    request.addfinalizer(lambda: pair.execute(primary, "pkill", "-f", "^postgres: .* DO$", status=None))
    start_batch_job(pair)
    pair.run("power-off", node)
    pair.run("power-on", node)
    wait_for(lambda: "has rejoined its cluster" in read_journal(pair, node), "the rejoin", every=1)
    assert "not yet accepting connections" in ask(pair, node, "select 1")
    wait_for(lambda: '"ticket": true' in pair.execute(node, "cat", PairFiles(INSTANCE).report), "a ticket", every=1)
    pair.run("power-off", primary)
    wait_for(lambda: ask(pair, node, "select pg_is_in_recovery()") == "f", "a failover", every=1)
    pair.run("power-on", primary)
    assert wait_for_redundancy(pair) == node


def test_the_primary_serves_when_its_standby_shuts_down_without_the_witness(pair: RealLab) -> None:
    primary, node = pair.primary, pair.standby
    started = pair.sql(primary, "select pg_postmaster_start_time()")
    pair.run("power-off", "witness")
    wait_for(lambda: ",NV," in pair.execute(primary, "corosync-quorumtool", "-l", status=None), "the vote", every=1)
    # The primary's keeper notices the shutdown only when the standby's Pacemaker has ended.
    pair.execute(primary, "systemctl", "mask", "--now", f"pair-keeper@{INSTANCE}")
    pair.execute(node, "systemd-run", "--on-active=1", "--timer-property=AccuracySec=1ms", "systemctl", "poweroff")
    controllers = "corosync-cpgtool -d , | grep -c ^crmd"
    pair.execute(primary, "sh", "-c", f"until [ $({controllers}) -lt 2 ]; do sleep 0.1; done; sleep 1")
    pair.execute(primary, "systemctl", "unmask", f"pair-keeper@{INSTANCE}")
    pair.execute(primary, "systemctl", "start", f"pair-keeper@{INSTANCE}")
    wait_for(lambda: node not in pair.execute(primary, "corosync-quorumtool", "-l", status=None), "the end", every=1)
    pair.sql(primary, "select pg_sleep(10); create table without_witness (); drop table without_witness")
    pair.run("power-on", "witness", node)
    assert wait_for_redundancy(pair) == primary
    assert pair.sql(primary, "select pg_postmaster_start_time()") == started


def test_a_local_consumer_that_hangs_does_not_hold_up_a_switchover(pair: RealLab) -> None:
    primary, standby = pair.primary, pair.standby
    receive = ("pg_recvlogical", "-p5432", "-dpostgres", "-Shung", "--create-slot", "--start", "--file=/dev/null")
    pair.execute(primary, "systemd-run", "--uid=postgres", "--unit=hung", *receive)
    streams = "select 1 from pg_stat_replication where application_name = 'pg_recvlogical' and state = 'streaming'"
    wait_for(lambda: pair.sql(primary, streams), "the consumer", every=1)
    pair.execute(primary, "systemctl", "kill", "--signal=STOP", "hung")
    pair.run("switchover", INSTANCE, "--yes")
    pair.execute(primary, "systemctl", "kill", "--signal=KILL", "hung")
    assert wait_for_redundancy(pair) == standby


def test_a_standby_waits_out_a_full_disk_and_keeps_its_data(pair: RealLab) -> None:
    node, ballast = pair.standby, "/var/lib/postgresql/ballast"
    fill = f"fallocate -l $(($(df -B1 --output=avail /{DATA} | tail -n 1) - 1000000)) {ballast}; sync {ballast}"
    pair.execute(node, "sh", "-c", fill)
    pair.run("power-off", node)
    pair.run("power-on", node)
    wait_for_report(pair, node, "is full")
    assert any("state: disk-full" in line for line in pair.state()["problems"])
    pair.execute(node, "rm", ballast)
    wait_for_redundancy(pair)
    assert "copy the data" not in read_journal(pair, node)


def test_the_last_node_runs_standalone_until_up(pair: RealLab) -> None:
    node = pair.primary
    start_batch_job(pair)
    assert "has a primary" in pair.run("restore", pair.standby, "--standalone", "--yes", status=3).stderr
    pair.run("power-off")
    pair.run("power-on", node)
    wait_for_state(pair, node, "awaiting-peers")
    for _ in range(2):
        pair.run("restore", node, "--standalone", "--yes", seconds=UP_S)
    pair.sql(node, "update batch set n = 1")
    pair.up()
    assert (pair.primary, pair.sql(pair.standby, "table batch")) == (node, "1")


def test_a_standby_takes_over_although_its_pacemaker_had_not_joined_yet(pair: RealLab) -> None:
    old, node, drop_in = pair.primary, pair.standby, "/etc/systemd/system/pacemaker.service.d/held.conf"
    hold = "[Service]\nExecStartPre=/bin/sh -c 'until test -e /run/go; do sleep 0.1; done'"
    pair.execute(node, "sh", "-c", f'echo "$0" > {drop_in}; sync -f {drop_in}', hold)
    pair.run("power-off", node)
    pair.sql(old, "create table head_start as select 1 as n")
    pair.run("power-on", node)
    report = PairFiles(INSTANCE).report
    wait_for(lambda: '"ticket": true' in pair.execute(node, "cat", report, status=None), "a ticket", every=1)
    pair.sql(old, "update head_start set n = 2")
    pair.run("power-off", old)
    pair.execute(node, "sh", "-c", f"touch /run/go; rm {drop_in}; sync -f /etc")
    wait_for(lambda: ask(pair, node, "select pg_is_in_recovery()") == "f", "a failover", every=1)
    assert pair.sql(node, "table head_start") == "2"
    pair.run("power-on", old)
    assert wait_for_redundancy(pair) == node


def test_a_cut_that_ends_during_the_vote_lets_the_primary_go_on(pair: RealLab) -> None:
    primary = pair.primary
    started = pair.sql(primary, "select pg_postmaster_start_time()")
    chains = (
        f"chain {way} {{ type filter hook {way} priority 0; udp dport 5405 drop; }};" for way in ("input", "output")
    )
    # The journal may deliver both lines at once. Unlike grep, an unbuffered sed does not read beyond its line.
    reconnect = "sed -u '/Members left/q'; nft delete table inet cut; grep -m1 'running alone' && pkill -x journalctl"
    script = f'nft "$0"; timeout 60 journalctl -fn0 -t corosync -t pair-keeper | {{ {reconnect}; }}'
    pair.execute(primary, "sh", "-c", script, f"table inet cut {{ {' '.join(chains)} }}")
    pair.sql(primary, "create table after_the_vote ()")
    assert wait_for_redundancy(pair) == primary
    assert pair.sql(primary, "select pg_postmaster_start_time()") == started


def test_a_power_cut_during_a_rewind_leads_to_a_new_copy(pair: RealLab) -> None:
    old = pair.primary
    lose_primary_with_unconfirmed_commit(pair, old)
    pair.run("power-on", old)
    pair.execute(old, "sh", "-c", "until pkill -STOP -f '^[^ ]*/pg_rewind --target'; do sleep 0.02; done")
    pair.run("power-off", old)
    pair.run("power-on", old)
    wait_for_redundancy(pair)
    assert "copy the data" in read_journal(pair, old)
    assert pair.sql(old, "table kept") == "1"


def test_a_node_that_was_stopped_with_pcs_stays_out_even_after_a_reboot(pair: RealLab) -> None:
    node = pair.standby
    stop, _ = read_commands("emergencies.md", "The lost node returns after all")
    pair.execute(node, *stop)
    pair.run("power-off", node)
    pair.run("power-on", node)
    wait_for_report(pair, node, "stopped there")
    assert any(line.startswith(f"{node} waits for an administrator") for line in pair.state()["problems"])
    assert "NeedsAdministrator" in pair.run("alarms", "--json", status=None).stdout
    assert pair.execute(node, "systemctl", "is-active", "corosync", status=None) == "inactive"
    pair.execute(node, "restore")
    wait_for_redundancy(pair)


def test_a_running_standby_whose_wal_is_gone_gets_a_new_copy(pair: RealLab) -> None:
    primary, node = pair.primary, pair.standby
    rule = "chain out { type filter hook output priority 0; tcp dport 5432 reject with tcp reset; };"
    pair.execute(node, "nft", f"table inet cut {{ {rule} }}")
    pair.sql(primary, "alter system set max_slot_wal_keep_size = 0")
    recycle_wal(pair, primary)
    pair.sql(primary, "alter system reset max_slot_wal_keep_size")
    pair.sql(primary, "select pg_reload_conf()")
    pair.execute(node, "nft", "delete table inet cut")
    pair.execute(node, "systemctl", "start", files.UNIT)
    wait_for(lambda: "copy the data" in read_journal(pair, node), "the copy", every=2)
    assert wait_for_redundancy(pair) == primary


def test_a_node_without_its_data_directory_waits(pair: RealLab) -> None:
    node = pair.standby
    pair.execute(node, "sh", "-c", f"pkill -STOP -x pacemaker-execd; mv /{DATA} /{DATA}.away; sync /{DATA}.away/..")
    pair.run("power-off", node)
    pair.run("power-on", node)
    wait_for_report(pair, node, "no readable data directory")
    pair.execute(node, "sh", "-c", f"mv /{DATA}.away /{DATA}; systemctl start {files.UNIT}")
    wait_for_redundancy(pair)


def test_a_primary_without_room_for_a_wal_segment_is_not_promoted_again(pair: RealLab) -> None:
    primary, standby, ballast = pair.primary, pair.standby, "/var/lib/postgresql/ballast"
    fill = f"fallocate -l $(($(df -B1 --output=avail {DATA} | tail -n 1) - (8 << 20))) {ballast}"
    write = "create table if not exists full_disk (n int); insert into full_disk values (1); select pg_switch_wal()"
    pair.execute(primary, "sh", "-ec", f"{fill}; while runuser -u postgres -- psql -qc '{write}'; do :; done")
    wait_for(
        lambda: pair.state()["instances"][0]["copies"][NODES.index(standby)]["in_recovery"] is False,
        "a failover",
        every=1,
    )
    assert "disk-full" in pair.run("events", "--since", "5m", "--json").stdout
    pair.execute(primary, "rm", ballast)
    wait_for(pair.is_healthy, "the rejoin", seconds=UP_S, every=2)


def test_a_primary_whose_disk_was_full_rejoins_when_there_is_space(pair: RealLab) -> None:
    old = pair.primary
    pair.run("fault", "inject", "data-disk-full", old)
    wait_for_state(pair, old, "disk-full")
    pair.run("fault", "heal", seconds=UP_S)
    assert wait_for_redundancy(pair) != old


def test_a_primary_whose_storage_has_failed_waits(pair: RealLab) -> None:
    old = pair.primary
    pair.run("fault", "inject", "pgdata-read-only", old)
    wait_for(lambda: not pair.execute(old, "find", files.STORAGE_FAILED, "-false", status=None), "the note", every=1)
    wait_for_report(pair, old, "storage")
    pair.run("fault", "heal", seconds=UP_S)
    pair.run("restore", old, seconds=UP_S)
    assert "No such file" in pair.execute(old, "ls", files.STORAGE_FAILED, status=None)


def test_apply_switches_the_rejoin_off(pair: RealLab) -> None:
    run_with(pair, MANUAL, "apply", "--yes", CLUSTER)
    for node in NODES:
        assert pair.execute(node, "systemctl", "is-active", files.TIMER, status=None) == "inactive"
        assert "rejoin" not in pair.execute(node, "systemctl", "cat", "pacemaker", "timers.target")
