"""Up to where a restore goes, and what is refused before anything is touched."""

from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from tests.refusals import raises_code
from tuchanka.base.errors import InputError
from tuchanka.base.times import parse_time
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.archive.pgbackrest import NOTHING, parse_info
from tuchanka.node.archive.target import (
    LATEST,
    Commit,
    RecoveryPoint,
    Target,
    check_target,
    find_deviation,
    make_target,
)
from tuchanka.node.postgres.wal import SEGMENT_BYTES, Segment

INFO = parse_info(Path(__file__).with_name("info.json").read_text(encoding="utf-8"))
FIRST = INFO.backups[0].ended


def target(at: str | None = None, position: str | None = None, *, latest: bool = False) -> Target:
    moment = None if at is None else parse_time(at, 0, ZoneInfo("Europe/Berlin"))
    return make_target(at=moment, position=position, latest=latest)


def test_a_time_without_a_zone_is_the_topology_s():
    assert target("2026-11-27 14:05:00").at == datetime(2026, 11, 27, 13, 5, tzinfo=UTC)
    assert target("2026-11-27T14:05:00+00:00").at == datetime(2026, 11, 27, 14, 5, tzinfo=UTC)
    assert str(target("2026-11-27 14:05:00.250")) == "2026-11-27 13:05:00.25 UTC"


def test_positions_and_the_end():
    assert target(position="0/3000abc").position == "0/3000ABC"
    assert target(latest=True) == LATEST
    assert str(LATEST) == "the end of the archive"


@pytest.mark.parametrize(
    ("at", "position", "latest", "what"),
    [
        (None, None, False, "no recovery target"),
        ("2026-11-27", "0/1", False, "no recovery target"),
        (None, "0/1", True, "no recovery target"),
        (None, "0/1; drop", False, "is not an LSN"),
        (None, "0/123456789", False, "is not an LSN"),
    ],
)
def test_what_can_not_be_read(at: str | None, position: str | None, latest: bool, what: str):
    with pytest.raises(InputError, match=what) as caught:
        target(at, position, latest=latest)
    assert "\n" not in str(caught.value)


def refused(wanted: Target, now: float = FIRST + 100.0) -> str:
    with pytest.raises(InputError) as caught:
        check_target(wanted, INFO, now, "krogan2")
    return str(caught.value)


def test_what_the_archive_can_not_have():
    before = Target("time", at=datetime.fromtimestamp(FIRST - 1, UTC))
    assert "is before the end of the first backup; the earliest possible time is " in refused(before)
    assert "is in the future; pass --latest" in refused(Target("time", at=datetime.fromtimestamp(FIRST + 101, UTC)))
    assert refused(Target("lsn", position="0/1")) == (
        "0/1 is before the end of the first backup; the earliest possible LSN is 0/2000120"
    )
    with raises_code(InputError, "no-backup", "krogan2"):
        check_target(LATEST, NOTHING, 0, "krogan2")


def test_what_it_can_have():
    for wanted in (
        LATEST,
        Target("time", at=datetime.fromtimestamp(FIRST + 1, UTC)),
        Target("lsn", position="0/2000120"),
    ):
        check_target(wanted, INFO, FIRST + 1, "krogan2")
    # A backup of before positions were recorded says nothing of them.
    old = replace(INFO, backups=(replace(INFO.backups[0], stop=""),))
    check_target(Target("lsn", position="0/1"), old, FIRST, "krogan2")


COMMIT = Commit("COMMIT", 740, 0x4000100, 34, "2026-11-27 19:11:00.250000")
POINT = RecoveryPoint(LATEST, INFO.backups[1], (Segment(1, 3), Segment(2, 4)), SEGMENT_BYTES, COMMIT, None, 3)
IDLE = replace(POINT, kept=replace(COMMIT, begin=0x3000100))


def test_a_recovery_stops_after_its_last_commit_but_not_before_the_end_of_its_backup():
    assert POINT.options[1:] == ["--target-timeline=2", "--type=lsn", "--target=0/4000100", "--target-action=promote"]
    for idle in (IDLE, replace(POINT, kept=None)):
        assert (idle.options[1], idle.position) == ("--type=immediate", "0/4000050")


def test_a_point_names_the_commits_on_both_sides():
    point = replace(POINT, discarded=Commit("COMMIT_PREPARED", 741, 0x4000200, 34, "2026-11-27 19:11:02.000000"))
    assert point.describe().splitlines() == [
        "the recovery will end on timeline 2 at LSN 0/4000100",
        "  last commit kept:      2026-11-27 19:11:00.250000 UTC, transaction 740",
        "  first commit not kept: 2026-11-27 19:11:02.000000 UTC, transaction 741 (COMMIT PREPARED)",
    ]
    assert datetime.fromisoformat(point.summarize()["last_kept"]["time"]).timestamp() == 1795806660.25


@pytest.mark.parametrize(
    ("before_end", "length", "segments"),
    [(40, 40, 0), (32, 34, 1), (8192 + 8, 8 + 8168, 0), (8192 + 8, 8 + 8169, 1), (8, 2048 * 8168 - 7, 2)],
)
def test_page_headers_can_push_a_record_into_the_next_segment(before_end: int, length: int, segments: int):
    commit = replace(COMMIT, begin=SEGMENT_BYTES - before_end, length=length)
    assert commit.find_last_segment(SEGMENT_BYTES) == segments


@pytest.mark.parametrize(
    ("point", "timeline", "entry", "is_exact"),
    [
        (POINT, 4, "2\t0/4000128\tafter LSN 0/4000100\n", True),
        (POINT, 4, "2\t0/04000128\tafter LSN 0/04000100\n", True),
        (POINT, 4, "2\t0/4000228\tafter LSN 0/4000200\n", False),
        (POINT, 4, "2\t0/4000100\tbefore LSN 0/4000100\n", False),
        (POINT, 4, "2\t0/4000128\tno recovery target specified\n", False),
        (POINT, 4, "1\t0/4000128\tafter LSN 0/4000100\n", False),
        (POINT, 3, "2\t0/4000128\tafter LSN 0/4000100\n", False),
        (IDLE, 4, "2\t0/4000050\treached consistency\n", True),
        (IDLE, 4, "2\t0/3000120\treached consistency\n", False),
        (IDLE, 4, "2\t0/4000050\tno recovery target specified\n", False),
    ],
)
def test_only_a_stop_at_the_point_on_a_new_timeline_is_a_success(
    point: RecoveryPoint, timeline: int, entry: str, is_exact: bool
):
    history = f"1\t0/3000000\tno recovery target specified\n\n{entry}"
    assert (find_deviation(point, timeline, history) == "") == is_exact


@pytest.mark.parametrize(("name", "size"), [("000000010000000000000002", 16), ("000000010000000000000020", 1)])
def test_the_segment_size_follows_from_a_backup(name: str, size: int):
    assert replace(INFO, backups=(replace(INFO.backups[0], first=name),)).segment_bytes == size << 20


def test_a_timeline_that_no_backup_leads_to_is_refused():
    with raises_code(InputError, "timeline-unreachable", "timeline 7"):
        check_target(LATEST, INFO, 0, "krogan2", Lineage(7))
    assert str(replace(LATEST, timeline=7)) == "the end of the archive on timeline 7"


def test_a_point_without_a_commit_on_one_side_has_none_in_its_summary():
    assert POINT.summarize()["first_discarded"] is None


@pytest.mark.parametrize("time", ["2026-11-27 14:05:07 UTC", "2026-10-25 02:30:07.10165 UTC"])
def test_a_time_is_accepted_as_tuchanka_prints_it(time: str):
    assert str(target(time)) == time


@pytest.mark.parametrize(
    ("named", "options"),
    [
        (LATEST, "--latest"),
        (replace(target(position="0/4000100"), timeline=2), "--lsn 0/4000100 --timeline 2"),
        (replace(target("2026-11-27 20:11"), backup="b"), "--at 2026-11-27T19:11:00+00:00 --backup b"),
    ],
)
def test_a_hint_names_the_target_by_its_options(named: Target, options: str):
    assert named.format_options() == options.split()
