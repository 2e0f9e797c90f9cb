"""The slot of a standby that is away never fills the disk, and raises an alarm first."""

from unittest.mock import Mock

import pytest

from tests.measure.heartbeat.server import binaries, created
from tests.stacks.patroni.clusters import changed
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.node import slot_guard
from tuchanka.postgres.readiness import Facts
from tuchanka.stacks.common.readiness import Inspected, check_machine, read_inspected
from tuchanka.topology.load import load

PROGRAMS = binaries()
GB = 1 << 30
UNIT = "/etc/systemd/system/slot-guard.service"


@pytest.mark.slow
@pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's server programs and a user to run them")
def test_only_a_slot_of_the_cluster_that_keeps_much_wal_is_dropped(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    assert PROGRAMS
    with created(PROGRAMS) as server:
        create = "SELECT pg_create_physical_replication_slot('{}', true)".format
        small = [f"ALTER SYSTEM SET {name}_wal_size = '32MB'" for name in ("min", "max")]
        server.sql(*small, "SELECT pg_reload_conf()", create("away"), create("foreign"))
        server.sql(*5 * ["SELECT pg_logical_emit_message(true, '', '')", "SELECT pg_switch_wal()"], "CHECKPOINT")
        server.sql(create("present"))

        def run_guard(reserve: int) -> str:
            """Run until the second pause, which ends the program."""
            monkeypatch.setattr(
                "sys.argv", ["guard", str(reserve), str(server.folder), f"{server.port}:present,away"]
            )
            monkeypatch.setattr(slot_guard, "time", Mock(sleep=Mock(side_effect=[None, SystemExit])))
            with pytest.raises(SystemExit):
                slot_guard.main()
            return "".join(capfd.readouterr())

        assert run_guard(0) == ""
        assert (
            run_guard(101)
            == f"dropped the slot away on port {server.port}: the WAL disk is nearly full [event: discarded]\n"
        )
        assert server.sql("SELECT slot_name FROM pg_replication_slots ORDER BY 1") == [("foreign",), ("present",)]


def test_each_stack_names_the_slots_of_the_other_nodes() -> None:
    assert machine_files(load(None), "tuchanka2a")[UNIT].content.count(" 5432:copy_on_tuchanka2b ") == 1
    assert machine_files(changed(("tuchanka2b", "far-away")), "tuchanka2a")[UNIT].content.count(":far_away\n") == 1


@pytest.mark.parametrize(("free", "alarms"), [(60, 0), (12, 1)])
def test_a_crowded_disk_raises_the_alarm_before_half_of_the_limit(free: int, alarms: int) -> None:
    disks = f"{50 * GB} {100 * GB} 0 0 /data\n{free * GB} {100 * GB} 0 0 /wal"
    room = read_inspected({"disk shop": disks})["shop"].wal_room
    slot = {"name": "pg2", "status": "extended", "kept": 3 * GB, "safe": 22 * GB}
    reasons = list(check_machine(Inspected(Facts(17, in_recovery=False, slots=[slot]), wal_room=room), "a"))
    assert [reason.code for reason in reasons] == alarms * ["slot"]
