"""Backups and checks at a time of day."""

import json
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from tests.conftest import ROOT
from tuchanka.base.errors import TopologyError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.node.archive.keeper import find_due_backup
from tuchanka.node.archive.outcomes import Outcome
from tuchanka.node.archive.paths import KEPT, KeptInstance
from tuchanka.node.archive.pgbackrest import Backup, Info
from tuchanka.node.archive.schedule import DAY_S, Schedule
from tuchanka.topology.load import parse

NIGHT, ZONE = Schedule("02:30", "Europe/Berlin"), ZoneInfo("Europe/Berlin")
PAIR = f'timezone = "Europe/Berlin"\n{(ROOT / "examples/pair.toml").read_text()}[archive]\nhost = "witness"\n'


def read_time(text: str) -> int:
    return int(datetime.fromisoformat(text).replace(tzinfo=ZONE).timestamp())


@pytest.mark.parametrize(
    ("first", "days", "runs"),
    [
        ("2027-03-26 09:00", 1, ["27 02:30", "28 03:00", "29 02:30"]),
        ("2027-10-29 09:00", 1, ["30 02:30", "31 02:30", "01 02:30"]),
        ("2027-10-20 02:30", 7, ["27 02:30", "03 02:30", "10 02:30"]),
    ],
)
@pytest.mark.parametrize("duration_s", [60, 15 * 3600])
def test_neither_long_work_nor_a_change_of_the_clocks_moves_the_time(
    first: str, days: int, runs: list, duration_s: int
):
    began, found = read_time(first), []
    for now in range(began, began + 3 * days * DAY_S + 7200, 600):
        if Outcome(began + duration_s, began).is_due(days * DAY_S, now, NIGHT):
            began = now
            found.append(f"{datetime.fromtimestamp(now, ZONE):%d %H:%M}")
    assert found == runs


@pytest.mark.parametrize(
    ("now", "differential_s", "kind"),
    [("02 02:29", DAY_S, None), ("02 02:30", DAY_S, "diff"), ("08 02:30", DAY_S, "full"), ("01 18:00", 3600, "diff")],
)
def test_backups_wait_for_the_night(now: str, differential_s: int, kind: str | None):
    noon = read_time("2027-02-01 12:00")
    info = Info(
        exists=True,
        archive_id="",
        newest="",
        backups=(Backup("F", "full", noon, noon + 60, "", "", "", "", 0, 0, failed=False),),
    )
    due = find_due_backup(
        info, read_time(f"2027-02-{now}"), full_s=7 * DAY_S, differential_s=differential_s, schedule=NIGHT
    )
    assert (due and due.kind) == kind


@pytest.mark.parametrize(("key", "work"), [("backup", "backup"), ("verify", "verify"), ("test_restore", "restore")])
def test_the_nodes_get_each_time_with_the_zone(key: str, work: str):
    files = machine_files(parse(f'{PAIR}test_restore = "7d"\n{key}_at = "02:30"', "pair.toml"), "tuchanka2a")
    assert KeptInstance(**json.loads(files[KEPT].content)["krogan2"]).find_schedule(work) == NIGHT


@pytest.mark.parametrize(
    "keys", ['backup_at = "24:00"', 'test_restore_at = "01:00"', 'full = "12h"\nbackup_at = "01:00"']
)
def test_a_time_without_a_meaning_is_refused(keys: str):
    with pytest.raises(TopologyError, match=r"archive\.\w+_at"):
        parse(PAIR + keys, "pair.toml")
