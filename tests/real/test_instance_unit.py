"""PostgreSQL has a systemd unit of its own, and copes with a flood of log lines, of connections and of writes."""

import subprocess

import pytest

from tests.patience import HANGS_S
from tests.real.lab import AS_POSTGRES, INSTANCE, NODES, RealLab, wait_for
from tuchanka.machines.providers import cgroups
from tuchanka.machines.providers.layers import upper

pytestmark = pytest.mark.lab

UNIT = f"postgres-instance@{INSTANCE}.service"
UNITS = "ps -o unit= -C postgres | sort -u"
STARTED = "select pg_postmaster_start_time()"
LINES = 80_000


def wait_for_unit(lab: RealLab, node: str) -> None:
    wait_for(lambda: lab.execute(node, "sh", "-c", UNITS) == UNIT, f"every process in {UNIT}", every=0.3)


def test_every_server_is_in_its_unit_also_after_first_aid(disturbed: RealLab) -> None:
    for node in NODES:
        wait_for_unit(disturbed, node)
    standby = disturbed.standby
    first = disturbed.execute(standby, "pgrep", "-o", "-x", "postgres")
    disturbed.execute(standby, "kill", "-KILL", first)
    wait_for(lambda: disturbed.execute(standby, "pgrep", "-o", "-x", "postgres", status=None) != first, "its end")
    wait_for_unit(disturbed, standby)
    shown = disturbed.execute(standby, "systemctl", "show", "-p", "Conflicts,OOMPolicy,KillMode", UNIT)
    assert sorted(shown.split()) == ["Conflicts=", "KillMode=process", "OOMPolicy=continue"]


@pytest.mark.long
def test_the_journal_drops_no_line(disturbed: RealLab) -> None:
    node = disturbed.standby
    wait_for_unit(disturbed, node)
    terse = "set log_error_verbosity = terse; set log_min_error_statement = panic"
    disturbed.sql(node, f"{terse}; do $$ begin for n in 1..{LINES} loop raise log 'flood %', n; end loop; end $$")
    count = f"journalctl --sync; journalctl -o cat -t postgres-{INSTANCE} | grep -c 'LOG: *flood'"
    assert disturbed.execute(node, "sh", "-c", count) == str(LINES)


@pytest.mark.long
def test_a_reboot_stops_the_primary_through_pacemaker(disturbed: RealLab) -> None:
    lab = disturbed
    primary, standby = lab.primary, lab.standby
    wait_for_unit(lab, primary)
    first = lab.leader(primary)
    lab.execute(primary, "systemctl", "reboot", status=None)
    wait_for(lambda: lab.leader(primary) != first and lab.is_booted(primary), "the reboot", every=0.5)
    journal = lab.execute(primary, "journalctl", "--boot=-1", "--output=cat").rpartition("Stopping pacemaker.s")[2]
    order = ("received fast shutdown request", "database system is shut down", "Stopped pacemaker.service")
    assert sorted(order, key=journal.index) == list(order)
    wait_for(lambda: lab.sql(standby, "select pg_is_in_recovery()") == "f", "the promotion", every=0.5)


@pytest.mark.long
def test_a_primary_that_outlives_pacemaker_is_fenced_before_the_promotion(disturbed: RealLab) -> None:
    lab = disturbed
    primary, standby = lab.primary, lab.standby
    wait_for_unit(lab, primary)
    first, drop_in = lab.leader(primary), "/run/systemd/system/pacemaker.service.d"
    stay_dead = (
        f"mkdir -p {drop_in}; printf '[Service]\\nRestart=no\\n' > {drop_in}/dead.conf; systemctl daemon-reload"
    )
    lab.execute(primary, "sh", "-ec", f"{stay_dead}; systemctl kill --signal=KILL pacemaker; pgrep -x postgres")
    wait_for(lambda: lab.sql(standby, "select pg_is_in_recovery()") == "f", "the promotion", every=0.1)
    assert first not in lab.leaders(primary)


@pytest.mark.long
def test_clients_that_connect_all_at_once_get_in_and_restart_nothing(disturbed: RealLab) -> None:
    lab, primary, clients = disturbed, disturbed.primary, "80"
    started = lab.sql(primary, STARTED)
    storm = f"echo 'select 1' | pgbench -n -c {clients} -j {clients} -t 1 -f - postgres"
    for _ in range(3):
        assert f"processed: {clients}/{clients}" in lab.execute(primary, *AS_POSTGRES, "sh", "-c", storm)
    assert (lab.primary, lab.sql(primary, STARTED)) == (primary, started)


@pytest.mark.long
def test_a_checkpoint_that_keeps_the_disk_busy_is_no_hang(disturbed: RealLab) -> None:
    """The data is on an overlay, which /proc/diskstats doesn't list."""
    lab, primary = disturbed, disturbed.primary
    started = lab.sql(primary, STARTED)
    image = upper(lab.paths.machine(primary).disk) / "data.img"
    device = subprocess.check_output(["losetup", "-nO", "MAJ:MIN", "-j", image], text=True).strip()
    lab.sql(primary, "create table busy as select n, repeat('x', 1000) from generate_series(1, 200000) n")
    group = f"{lab.paths.group}/{primary}/machine"
    cgroups.slow_down(group, device, 5)
    try:
        lab.execute(primary, *AS_POSTGRES, "psql", "-Xc", "checkpoint", seconds=5 * HANGS_S)
    finally:
        cgroups.free(group)
    assert (lab.primary, lab.sql(primary, STARTED)) == (primary, started)
    lab.sql(primary, "drop table busy")
