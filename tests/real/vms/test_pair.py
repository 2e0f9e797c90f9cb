"""The recommended pair on virtual machines, with a kernel's watchdog. Each event heals without a command."""

from collections.abc import Iterator

import pytest

from tests.real.conftest import Watched
from tests.real.lab import INSTANCE, NODES, RealLab, new_lab, wait_for
from tests.real.vms.lab import EXAMPLE, UP_S
from tests.topologies import ASYNCHRONOUS, NO_HEALING
from tuchanka.node.pair.settings import PairFiles

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long, pytest.mark.alone]

# Emulation needs the example's timeouts, and leaves no CPU time for an archive or for notifications.
TOPOLOGY = EXAMPLE.read_text().replace(NO_HEALING, "").replace(ASYNCHRONOUS, "").partition("standby_vips")[0]
# A withdrawal starts dozens of processes before it disarms the watchdog.
TOPOLOGY = TOPOLOGY.replace("[timing]\n", "[timing]\nwatchdog_s = 60\nstonith_watchdog_timeout_ms = 130000\n")
STRICT = NODES[0]
"""This node's watchdog has ``nowayout`` from its second boot on."""
PSQL = ("setpriv", "--reuid=postgres", "/usr/lib/postgresql/17/bin/psql", "-XAtqc")
IS_PROTECTED = "select count(*) from pg_stat_replication where sync_state <> 'async'"
KEEPER = PairFiles(INSTANCE)
IS_READY = f"""test -e /run/tuchanka/{INSTANCE}.permit && test ! -e {KEEPER.sole} &&
    grep -q '"complete": true, "ticket": true' {KEEPER.report} && echo ready"""
"""Pacemaker monitors the copy, and its keeper could take over."""
NOWAYOUT = "echo options i6300esb nowayout=1 > /etc/modprobe.d/nowayout.conf; sync"
SYSRQ = "/proc/sysrq-trigger"
HOLD_SYSRQ = f"mkfifo /run/sysrq && mount --bind /run/sysrq {SYSRQ}"
"""sbd's processes look for their parent every second, and an emulated systemd needs much of that to end them. They
block until it has. After a failed withdrawal, systemd still reboots the node."""


def run_on(lab: RealLab, node: str, *command: str) -> str:
    return lab.run("exec", node, "--", *command, status=None).stdout.strip()


def wait_for_protection(lab: RealLab) -> str:
    """Return the primary of a pair that could fail over. ``status`` would take the nodes' processors for a minute."""

    def find_primaries() -> list[str]:
        are_ready = all(run_on(lab, node, "sh", "-c", IS_READY) == "ready" for node in NODES)
        return [node for node in NODES if are_ready and run_on(lab, node, *PSQL, IS_PROTECTED) == "1"]

    (primary,) = wait_for(find_primaries, "a synchronous pair", seconds=UP_S, every=15)
    return primary


def commit(lab: RealLab, table: str) -> tuple[str, str]:
    """Create a table, and return the primary and the standby."""
    created = {node: run_on(lab, node, *PSQL, f"create table {table} as select 1; table {table}") for node in NODES}
    assert sorted(created.values()) == ["", "1"]
    return NODES if created[NODES[0]] else NODES[::-1]


def assert_healed(lab: RealLab, table: str) -> str:
    primary = wait_for_protection(lab)
    assert [run_on(lab, node, *PSQL, f"table {table}") for node in NODES] == ["1", "1"]
    return primary


def wait_for_promotion(lab: RealLab, node: str) -> None:
    wait_for(lambda: run_on(lab, node, *PSQL, "select pg_is_in_recovery()") == "f", "the failover", every=5)


@pytest.fixture(scope="module")
def pair(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    file = tmp_path_factory.mktemp("pair") / "pair.toml"
    file.write_text(TOPOLOGY)
    with new_lab() as lab:
        lab.run("--topology", str(file), "up", seconds=2 * UP_S)
        lab.run("exec", STRICT, "--", "sh", "-ec", NOWAYOUT)
        wait_for_protection(lab)
        yield lab


def test_a_blackout(pair: RealLab):
    commit(pair, "before_blackout")
    pair.run("power-off")
    pair.run("power-on")
    assert_healed(pair, "before_blackout")


def test_a_withdrawal_resets_only_the_node_with_nowayout(pair: RealLab):
    def read(path: str) -> list[str]:
        return [run_on(pair, node, "cat", path) for node in NODES]

    def has_logged(node: str, words: str) -> bool:
        return words in run_on(pair, node, "journalctl", "--output=cat", "--unit=pair-withdraw")

    assert read("/sys/class/watchdog/watchdog0/nowayout") == ["1", "0"]
    commit(pair, "before_outage")
    boots = read("/proc/sys/kernel/random/boot_id")
    pair.run("exec", NODES[1], "--", "sh", "-c", HOLD_SYSRQ)
    pair.inside("sh", "-c", "ip link set br0 down; sleep 30; ip link set br0 up")
    assert_healed(pair, "before_outage")
    assert [boot in boots for boot in read("/proc/sys/kernel/random/boot_id")] == [False, True]
    assert [has_logged(node, "in place of a reset") for node in NODES] == [False, True]
    pair.run("exec", NODES[1], "--", "umount", "--lazy", SYSRQ)


def test_a_kernel_panic(pair: RealLab):
    primary, standby = commit(pair, "before_panic")
    crash = f"echo 0 > /proc/sys/kernel/panic; sleep 2; echo c > {SYSRQ}"  # only the watchdog reboots
    pair.run("exec", primary, "--", "systemd-run", "sh", "-c", crash)
    wait_for_promotion(pair, standby)
    assert assert_healed(pair, "before_panic") == standby
