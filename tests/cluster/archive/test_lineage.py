"""Timelines after restores to earlier moments: which backups lead to the present, and what was given up."""

from dataclasses import replace
from pathlib import Path

from tuchanka.node.archive.lineage import Lineage, read_lineage, way_at
from tuchanka.node.archive.pgbackrest import parse_info
from tuchanka.node.archive.restore import LATEST, Start, Target, check_target, way_through
from tuchanka.node.postgres.wal import Segment

INFO = parse_info(Path(__file__).with_name("info.json").read_text(encoding="utf-8"))
FULL, DIFF = INFO.backups
AFTER = replace(
    DIFF, label="new", first="000000030000000000000009", last="000000030000000000000009", stop="0/9000050"
)
# Timeline 1 was left by a restore to before the second backup's end, timeline 2 by a failover.
HISTORY = "1\t0/3000060\tbefore 2026-11-27 19:10:52.5+00\n\n2\t0/8000000\tno recovery target specified\n"
WAY = read_lineage(3, HISTORY)


def test_a_backup_counts_only_on_the_way_to_the_timeline():
    assert [WAY.has(one) for one in (FULL, DIFF, AFTER)] == [True, False, True]
    assert WAY.last(INFO) == FULL
    assert Lineage(1).last(INFO) == DIFF


def test_a_restore_begins_with_a_backup_on_the_way():
    both = replace(INFO, backups=(FULL, DIFF, AFTER))
    assert check_target(LATEST, INFO, 0, "k", WAY) == FULL
    assert check_target(LATEST, both, 0, "k", WAY) == AFTER
    assert check_target(Target("lsn", position="0/5000000"), both, 0, "k", WAY) == FULL


def test_a_time_is_that_of_the_timeline_that_was_written_to():
    """Timeline 1 failed over to 2 at 200; at 300 the instance was set back to 100 (timeline 3), at 400 to 350 (4)."""
    ways = {
        1: Lineage(1),
        2: Lineage(2, {1: "0/2000"}),
        3: Lineage(3, {1: "0/1000"}, {1: 100.0}),
        4: Lineage(4, {1: "0/1000", 3: "0/1500"}, {1: 100.0, 3: 350.0}),
    }
    # What the old primary had not archived came later.
    ends = {1: 210.0, 2: 300.0, 3: 400.0}
    found = {at: way_at(ways, ends, at).timeline for at in (50, 150, 205, 250, 320, 370, 450)}
    assert found == {50: 4, 150: 2, 205: 2, 250: 2, 320: 4, 370: 3, 450: 4}


def test_the_way_goes_from_timeline_to_timeline():
    start = Start(FULL, WAY, Segment(3, 10))
    through = way_through(start, LATEST, INFO.backups)
    assert through == (Segment(1, 2), *(Segment(2, at) for at in range(3, 8)), Segment(3, 8), Segment(3, 9))
    assert way_through(start, Target("lsn", position="0/4000000"), INFO.backups) == through[:2]
