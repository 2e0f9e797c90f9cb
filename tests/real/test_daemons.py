"""Each unit of a node and of the witness is stopped, restarted and killed, and the cluster recovers."""

from collections.abc import Iterator

import pytest

from tests.real.conftest import Watched
from tests.real.lab import INSTANCE, NODES, RealLab, wait_for
from tests.real.pairs import PATRONI, RECOMMENDED, start_pair
from tests.real.test_healing import ask, wait_for_redundancy

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

QDEVICE = "corosync-qdevice.service"
OF_BOTH_STACKS = (
    *("slot-guard.service", "tuchanka-monitor.service", "tuchanka-events.service", "tuchanka-report.socket"),
    *(f"archive-keeper-{INSTANCE}.timer", f"archive-check-{INSTANCE}.timer"),
)
OF_PACEMAKER = (
    *("tuchanka-daemons.service", QDEVICE, f"pair-keeper@{INSTANCE}.service", "pacemaker-watch.service"),
    *("postgres-watch.service", "vips-elsewhere.service", "tuchanka-rejoin.timer", *OF_BOTH_STACKS),
)
OF_WITNESS = ("corosync-qnetd.service", "archive-repository.service")
KILL = """\
pid=$(systemctl show --value --property=MainPID "$0")
[ "${{pid:-0}}" != 0 ] || exit 0
kill -{} "$pid" || exit 0
while [ "$(systemctl show --value --property=MainPID "$0")" = "$pid" ]; do sleep 0.1; done
"""
ACTS = {
    "stop": 'systemctl stop "$0"',
    "restart": 'systemctl restart "$0"',
    "terminate": KILL.format("TERM"),
    "kill": KILL.format("KILL"),
}
STARTED = "select pg_postmaster_start_time()"


def find_roles(lab: RealLab) -> tuple[str, str]:
    """Return the primary and the standby."""
    nodes = {lab.sql(node, "select pg_is_in_recovery()"): node for node in NODES}
    return nodes["f"], nodes["t"]


def wait_for_units(lab: RealLab, machine: str, *units: str) -> None:
    def are_active() -> bool:
        return set(lab.execute(machine, "systemctl", "is-active", *units, status=None).split()) == {"active"}

    try:
        wait_for(are_active, f"{', '.join(units)} on {machine}", every=1)
    except AssertionError as error:
        error.add_note(lab.execute(machine, "systemctl", "status", "tuchanka-daemons*", *units, status=None))
        raise


def disturb_units(lab: RealLab, act: str, machines: tuple[str, ...], units: tuple[str, ...]) -> None:
    """Disturb one unit after the other; each must run again, and the primary must stay."""
    primary, _ = find_roles(lab)
    started = lab.sql(primary, STARTED)
    for unit in units:
        for machine in machines:
            lab.execute(machine, "sh", "-ec", ACTS[act], unit)
        for machine in machines:
            wait_for_units(lab, machine, *units)
    assert wait_for_redundancy(lab) == primary
    assert lab.sql(primary, STARTED) == started


def wait_until_idle(lab: RealLab, node: str) -> None:
    """Wait until the node has decided that no daemon is missing."""
    show = ("systemctl", "show", "--value", "--property=SubState", "tuchanka-daemons*")
    wait_for(lambda: lab.execute(node, *show) == "exited", "the end of start-daemons", every=1)


def read_state(lab: RealLab, node: str, unit: str) -> str:
    return lab.execute(node, "systemctl", "is-active", unit, status=None)


class TestPacemaker:
    @pytest.fixture(scope="class")
    @staticmethod
    def pair(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
        assert watched
        with start_pair(RECOMMENDED, tmp_path_factory.mktemp("daemons")) as lab:
            yield lab

    @pytest.mark.parametrize("act", ["stop", "restart", "kill"])
    def test_a_daemon_runs_again(self, pair: RealLab, act: str) -> None:
        """After SIGTERM, a unit either restarts as after a kill, or is inactive as after a stop."""
        disturb_units(pair, act, NODES, OF_PACEMAKER)

    @pytest.mark.parametrize("act", [act for act in ACTS if act != "stop"])
    def test_a_server_of_the_witness_runs_again(self, pair: RealLab, act: str) -> None:
        disturb_units(pair, act, ("witness",), OF_WITNESS)

    @pytest.mark.parametrize("unit", OF_WITNESS)
    def test_a_stopped_server_of_the_witness_is_reported(self, pair: RealLab, unit: str) -> None:
        pair.execute("witness", "systemctl", "stop", unit)
        words = "quorum device" if "qnetd" in unit else "repository"
        try:
            wait_for(lambda: pair.run("status", status=None).returncode, "a problem", every=2)
            assert words in " ".join(pair.run("status", status=None).stdout.split())
        finally:
            pair.execute("witness", "systemctl", "start", unit)
        wait_for_redundancy(pair)

    def test_a_disabled_timer_stays_stopped(self, pair: RealLab) -> None:
        node, timer = NODES[0], OF_BOTH_STACKS[-1]
        pair.execute(node, "systemctl", "disable", "--now", timer)
        wait_until_idle(pair, node)
        assert read_state(pair, node, timer) == "inactive"
        pair.execute(node, "systemctl", "enable", "--now", timer)

    def test_a_standby_whose_stack_was_started_by_hand_takes_over(self, pair: RealLab) -> None:
        primary, standby = find_roles(pair)
        pair.execute(standby, "systemctl", "stop", "pacemaker", "corosync")
        wait_for(lambda: read_state(pair, primary, QDEVICE) == "inactive", "the keeper's own vote", every=1)
        wait_until_idle(pair, primary)
        assert [read_state(pair, node, QDEVICE) for node in NODES] == ["inactive", "inactive"]
        pair.execute(standby, "systemctl", "start", "corosync", "pacemaker")
        assert wait_for_redundancy(pair) == primary
        pair.run("power-off", primary)
        wait_for(lambda: ask(pair, standby, "select pg_is_in_recovery()") == "f", "a failover", every=1)
        pair.run("power-on", primary)
        assert wait_for_redundancy(pair) == standby

    @pytest.mark.parametrize(
        ("unit", "act"),
        [
            *(("sbd", act) for act in ("terminate", "kill")),  # systemctl refuses to stop or to start sbd
            *(("corosync", act) for act in ("restart", "terminate")),  # test_every_fault kills Corosync
            # The kill of pacemakerd comes last, because the next stop of Pacemaker then resets the node.
            *(("pacemaker", act) for act in ("restart", "terminate", "kill")),
        ],
    )
    def test_the_stack_of_a_standby_runs_again(self, pair: RealLab, unit: str, act: str) -> None:
        primary, standby = find_roles(pair)
        started = pair.sql(primary, STARTED)
        pair.execute(standby, "sh", "-ec", ACTS[act], unit, status=None)  # the node may be reset
        wait_for_units(pair, standby, "corosync", "sbd", "pacemaker", *OF_PACEMAKER)
        assert wait_for_redundancy(pair) == primary
        assert pair.sql(primary, STARTED) == started


def test_the_daemons_of_patroni_run_again(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> None:
    assert watched
    with start_pair(PATRONI, tmp_path_factory.mktemp("daemons")) as lab:
        (_, standby), scope = find_roles(lab), f"17-{INSTANCE}"
        own = (f"vip-manager@{scope}", f"patroni-guard@{scope}")
        units = (*own, *OF_BOTH_STACKS)
        disturb_units(lab, "stop", (standby,), units)
        for act in ("restart", "kill"):
            disturb_units(lab, act, (standby,), own)
        lab.execute(standby, "systemctl", "stop", f"patroni@{scope}", *units)
        lab.execute(standby, "systemctl", "start", f"patroni@{scope}")
        wait_for_units(lab, standby, *units)
        wait_until_idle(lab, standby)
        wait_for_redundancy(lab)
