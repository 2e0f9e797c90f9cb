"""What is said of an archive: its gaps, its findings, and what a check of its files found."""

from dataclasses import replace
from pathlib import Path

from tuchanka.node.archive.pgbackrest import parse_info
from tuchanka.node.archive.status import ArchiveStatus, Gap, group_gaps
from tuchanka.node.archive.verify import damaged
from tuchanka.node.postgres.wal import SEGMENT_BYTES, Segment

BACKUPS = parse_info(Path(__file__).with_name("info.json").read_text(encoding="utf-8")).backups
WHOLE = ArchiveStatus("krogan2", "tuchanka2a", "000000010000000000000004", 3.0, 0, 0, False, BACKUPS, ())
VERIFIED = """\
stanza: krogan2
status: ok
  archiveId: 17-1, total WAL checked: 50, total valid WAL: 50
    missing: 0, checksum invalid: 0, size invalid: 0, other: 0
  backup: 20261127-193213F, status: valid, total files checked: 1265, total valid files: 1265
    missing: 0, checksum invalid: 0, size invalid: 0, other: 0
"""


def test_what_is_missing_is_told_in_ranges():
    missing = tuple(Segment(1, number) for number in (3, 4, 5, 9, 10))
    assert group_gaps(missing, Segment(1, 7), SEGMENT_BYTES) == (
        Gap("000000010000000000000003", "000000010000000000000005", 3, known=True),
        Gap("000000010000000000000009", "00000001000000000000000A", 2, known=False),
    )
    assert group_gaps(missing[:1], None, SEGMENT_BYTES)[0].known is False
    assert group_gaps((), None, SEGMENT_BYTES) == ()


def test_a_whole_archive_has_no_findings():
    assert WHOLE.findings == ()
    known = Gap("000000010000000000000003", "000000010000000000000003", 1, known=True)
    assert replace(WHOLE, gaps=(known,)).findings == ()


def test_findings():
    unknown = Gap("000000010000000000000009", "000000010000000000000009", 1, known=False)
    assert replace(WHOLE, gaps=(unknown,)).findings == (
        "the WAL from 000000010000000000000009 on is missing, and no backup has been made since",
    )
    assert replace(WHOLE, failing=True).findings == ("the last attempt to archive a WAL segment has failed",)
    assert replace(WHOLE, backups=()).findings == ("there is no backup yet",)
    assert replace(WHOLE, backups=(), problem="no route").findings == (
        "the archive's storage can't be read: no route",
    )
    bad = replace(BACKUPS[0], failed=True)
    assert replace(WHOLE, backups=(bad,)).findings == ("the backup 20261127-191051F has pages with wrong checksums",)


def test_a_check_that_found_nothing():
    assert damaged(VERIFIED) == ()


def test_a_check_that_found_something_names_what():
    text = VERIFIED.replace("status: ok", "status: error").replace("checksum invalid: 0", "checksum invalid: 1", 1)
    assert damaged(text) == ("archiveId: 17-1: missing: 0, checksum invalid: 1, size invalid: 0, other: 0",)


def test_a_check_that_says_something_else():
    assert damaged("stanza: krogan2\nstatus: error\n  no archive exists\n") == (
        "pgbackrest verify: stanza: krogan2 status: error no archive exists",
    )


def test_a_gap_that_the_last_backup_needs_is_not_made_up_for():
    before, first = Segment(1, 4), Segment(1, 5)
    (known,) = group_gaps((before,), first, SEGMENT_BYTES)
    (needed,) = group_gaps((before, first), first, SEGMENT_BYTES)
    assert (known.known, needed.known) == (True, False)
