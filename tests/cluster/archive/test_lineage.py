"""Timelines after restores to earlier moments: which backups lead to the present, and what was given up."""

from dataclasses import replace
from pathlib import Path

from tuchanka.node.archive.lineage import Lineage, read_lineage, since_set_back
from tuchanka.node.archive.pgbackrest import parse_info
from tuchanka.node.archive.target import LATEST, Target, check_target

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


def test_a_segment_comes_from_the_newest_timeline_that_has_begun_in_it():
    size = 16 << 20
    assert WAY.list_sources(2, size) == [(1, 3 * size)]
    assert WAY.list_sources(3, size) == [(2, 4 * size), (1, 0x3000060)]
    assert WAY.list_sources(7, size) == [(2, 8 * size)]
    assert WAY.list_sources(8, size) == [(3, 9 * size)]


def test_only_a_recovery_cuts_out_history():
    assert WAY.is_set_back_between(0x3000000, 0x3000060)
    assert not WAY.is_set_back_between(0x3000061, 0x9000000)
    assert read_lineage(2, "1\t0/20\treached consistency\n").set_back == {1}


def test_a_recovery_has_abandoned_the_timeline_before_its_own():
    """Timeline 1 failed over to 2; a recovery went back into 1 and began 4, which failed over to 5."""
    way = read_lineage(5, "1\t0/1000\tafter LSN 0/FD8\n\n\n4\t0/3000\tno recovery target specified\n")
    assert way.find_abandoned({1, 2, 4, 5}) == 2
    assert Lineage(2, {1: "0/2000"}).find_abandoned({1, 2}) is None


def test_a_backup_on_an_abandoned_timeline_is_reported_with_what_is_left():
    assert since_set_back(INFO, Lineage(1)) == ""
    assert FULL.label in since_set_back(INFO, WAY).partition(": ")[2]
    assert "nothing can be restored" in since_set_back(INFO, Lineage(7))
