"""The primary moves while ``apply`` changes the five limits of standbys; the advised command ends the change."""

import asyncio
import json
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.real.lab import CLUSTER, DATA, INSTANCE, NODES, UP_S, RealLab, machine, wait_for
from tests.real.pairs import PATRONI, RECOMMENDED, start_pair
from tuchanka.manage.apply.planning.server import AT_LEAST
from tuchanka.postgres.readiness import OF_SERVER

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

TEXTS = {"pacemaker": RECOMMENDED, "patroni": PATRONI}
FIRST = dict.fromkeys(AT_LEAST, 20) | {"max_connections": 100, "max_locks_per_transaction": 100}
COROSYNC, SBD = "/etc/corosync/corosync.conf", "/etc/default/sbd"
RESUME, REVERT = "--resume", "--revert --prune"
WRITE = "insert into kept select repeat('x', 1000) from generate_series(1, 30000)"
"""A standby that lacks this WAL is catching up."""
STREAMS = "select count(*) from pg_stat_replication where state = 'streaming'"


def render(stack: str, limits: dict[str, int]) -> str:
    return TEXTS[stack] + "".join(f"settings.{name} = {value}\n" for name, value in sorted(limits.items()))


def read_limits(lab: RealLab, node: str) -> dict[str, int]:
    return dict(json.loads(lab.sql(node, f"select {OF_SERVER['settings']}")))


def fail_over(lab: RealLab, old: str, new: str) -> None:
    asyncio.run(machine(lab, old).power_off())
    wait_for(lambda: lab.sql(new, "select pg_is_in_recovery()") == "f", "the promotion", every=1)
    lab.run("power-on", old)
    wait_for(lambda: lab.sql(new, STREAMS) == "1", "the rejoin", seconds=UP_S, every=2)


def reinstall(lab: RealLab, old: str, new: str) -> None:
    asyncio.run(machine(lab, old).power_off())
    wait_for(lambda: lab.sql(new, "select pg_is_in_recovery()") == "f", "the promotion", seconds=UP_S, every=1)
    asyncio.run(machine(lab, old).rollback("create"))
    lab.run("power-on", old, seconds=UP_S)


def switch_over(lab: RealLab, old: str, new: str) -> None:
    """Patroni rewinds a crashed primary, which gives it the new primary's limits; this one needs no rewind."""
    wait_for(lambda: lab.sql(old, STREAMS + " and sync_state <> 'async'") == "1", "the standby", every=1)
    lab.run("switchover", INSTANCE, "--to", new)
    wait_for(lambda: lab.sql(new, STREAMS) == "1", "the new standby", every=1)


def interrupt_and_end(
    pair: RealLab, stack: str, change: int, after: str, move: Callable[[RealLab, str, str], None], way: str
) -> bool:
    """Change each limit, move the primary ``after`` the first node's step, and say whether the replay has paused."""
    old, new = pair.primary, pair.standby
    before, rows = read_limits(pair, old), int(pair.sql(old, "select count(*) from kept"))
    wanted, file = {name: value + change for name, value in before.items()}, pair.folder / "wanted.toml"
    file.write_text(render(stack, wanted))
    running = pair.start("--topology", str(file), "apply", "--yes", CLUSTER)
    running.wait_for(lambda: running.says("✓", after, new if change > 0 else old), f"the end of '{after}'")
    running.kill()
    move(pair, old, new)
    pair.sql(new, WRITE)
    wait_for(lambda: f"'tuchanka apply {way}'" in str(pair.state()["problems"]), "the advice", every=2)
    was_paused = move is not reinstall and pair.sql(old, "select pg_is_wal_replay_paused()") == "t"

    done = pair.run("apply", *way.split(), "--yes", CLUSTER, seconds=UP_S)
    sys.stdout.write(done.stderr + done.stdout)

    assert [read_limits(pair, node) for node in NODES] == 2 * [wanted if way == RESUME else before]
    assert [int(pair.sql(node, "select count(*) from kept")) for node in NODES] == 2 * [rows + 30000]
    assert [node for node in NODES if "max_" in pair.execute(node, "cat", f"/{DATA}/postgresql.auto.conf")] == []
    assert "nothing differs" in pair.run("plan").stdout
    assert pair.state()["problems"] == []
    return was_paused


CHAPTERS = {
    "pacemaker": (
        (1, "restart", fail_over, REVERT),
        (-1, "restart", fail_over, REVERT),
        (-1, "configure", fail_over, RESUME),
    ),
    "patroni": (
        (-1, "restart", switch_over, RESUME),
        (-1, "restart", fail_over, RESUME),
        (1, "restart", reinstall, REVERT),
    ),
}


@pytest.mark.usefixtures("watched")
@pytest.mark.parametrize("stack", CHAPTERS)
def test_the_advised_command_ends_a_change_of_limits_after_a_failover(stack: str, tmp_path: Path) -> None:
    with start_pair(render(stack, FIRST), tmp_path) as pair:
        pair.sql(pair.primary, "create table kept (filler text)")
        paused = [interrupt_and_end(pair, stack, *chapter) for chapter in CHAPTERS[stack]]
    if stack == "pacemaker":  # Patroni itself restarts a standby that pauses
        assert any(paused), "the old primary was rewound each time, so no standby needed a higher limit"


def rebuild_and_end(pair: RealLab, lost: str, survivor: str, way: str) -> tuple[str, str]:
    """Reinstall a node, and end the change. Return the token and the watchdog's timeout with which the node joins."""
    reinstall(pair, lost, survivor)
    running = pair.start("apply", *way.split(), "--yes", CLUSTER)
    running.wait_for(lambda: running.says("✓", "admit", lost), "the node's admission")
    assert pair.execute(lost, "cat", COROSYNC) == pair.execute(survivor, "cat", COROSYNC)
    joined = read_timeouts(pair, lost)
    assert running.end() == 0, running.output
    sys.stdout.write(running.output)
    assert "nothing differs" in pair.run("plan").stdout
    assert pair.state()["problems"] == []
    assert [pair.sql(node, "select count(*) from kept") for node in NODES] == ["1", "1"]
    return joined


def read_timeouts(lab: RealLab, node: str) -> tuple[str, str]:
    script = r"s/^ *token: \([0-9]*\).*/\1/p; s/^SBD_WATCHDOG_TIMEOUT=\([0-9]*\).*/\1/p"
    token, watchdog = lab.execute(node, "sed", "-n", script, COROSYNC, SBD).split()
    return token, watchdog


@pytest.mark.usefixtures("watched")
def test_a_node_that_is_lost_during_a_change_of_timeouts_joins_with_the_token_of_its_peer(tmp_path: Path) -> None:
    slow = "timing = { token_ms = 3500, consensus_ms = 4200, qdevice_sync_timeout_ms = 6000, watchdog_s = 8, "
    slow += "stonith_watchdog_timeout_ms = 15000 }\n"
    file, higher = tmp_path / "wanted.toml", {name: value + 1 for name, value in FIRST.items()}
    with start_pair(slow + render("pacemaker", FIRST), tmp_path) as pair:
        old, new = pair.primary, pair.standby
        pair.sql(old, "create table kept as select 1")
        before = read_timeouts(pair, old)

        file.write_text(render("pacemaker", higher))
        running = pair.start("--topology", str(file), "apply", "--yes", CLUSTER)
        running.wait_for(lambda: running.says("✓", "restart", new), "the standby's restart")
        running.kill()
        shorter_token, _ = read_timeouts(pair, new)
        assert shorter_token != before[0]
        assert rebuild_and_end(pair, old, new, REVERT) == (shorter_token, before[1])
        assert [(read_timeouts(pair, node), read_limits(pair, node)) for node in NODES] == 2 * [(before, FIRST)]

        file.write_text(render("pacemaker", FIRST))
        primary, standby = pair.primary, pair.standby
        running = pair.start("--topology", str(file), "apply", "--yes", CLUSTER)
        running.wait_for(lambda: running.says("✓", "standby", standby), "the standby's absence")
        running.kill()
        after = rebuild_and_end(pair, standby, primary, RESUME)
        assert (after[0], after[1] != before[1]) == (shorter_token, True)
        assert [read_timeouts(pair, node) for node in NODES] == [after, after]
