"""What a node finds in an archive, and what it pushes there."""

import json
from dataclasses import replace

import pytest

from tests import clock
from tests.cluster.archive.recoveries import ARCHIVE, DIFF, FOUND, INFO, REFUSED
from tests.postgres.recording import RecordingNode, Reply
from tests.refusals import raises_code
from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.node.archive import contents
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.archive.pgbackrest import NOTHING, Unavailable
from tuchanka.node.archive.status import archive_status
from tuchanka.node.archive.timelines import publish_timeline, read_timelines
from tuchanka.node.archive.verify import verify_files
from tuchanka.node.postgres.wal import SEGMENT_BYTES, Segment

EMPTY = {" info$": "[]", "repo-ls": REFUSED, "histories /": "00000002.history"}


def list_files(*numbers: int) -> str:
    return json.dumps({f"00000001{number:016X}-aa.zst": {} for number in numbers})


def test_an_empty_mount_point_is_no_empty_archive():
    unmounted = {"pgbackrest-probe": REFUSED}
    assert clock.run(contents.info(RecordingNode(unmounted, ARCHIVE), "shop")) == FOUND
    with pytest.raises(Unavailable, match="unable to open"):
        clock.run(contents.info(RecordingNode(unmounted, EMPTY), "shop"))


def test_an_archive_that_has_not_begun_is_neither_listed_nor_written():
    node = RecordingNode(EMPTY)
    assert clock.run(read_timelines(node, "shop", NOTHING)).own == {1}
    assert clock.run(contents.look_at_archive(node, "shop", Lineage(1), 3, 9, size=16)) == contents.ArchiveSeen()
    assert clock.run(verify_files(node, "shop", "/data")).lines == ()
    clock.run(publish_timeline(node, "shop", "/data", Lineage(2)))
    assert node.find_all("repo-ls|archive-push") == []


def test_a_timeline_is_in_use_if_the_archive_has_its_history_or_its_wal():
    node = RecordingNode({"repo-ls": '{"00000002.history":{}}'})
    assert clock.run(read_timelines(node, "shop", FOUND)).highest == 2
    assert clock.run(read_timelines(node, "shop", replace(FOUND, newest="000000030000000000000009"))).highest == 3
    node = RecordingNode({"repo-get": REFUSED})
    assert clock.run(contents.read_way(node, "shop", FOUND, 3, {1, 2})) == Lineage(3)


@pytest.mark.parametrize(
    ("push", "why"), [(REFUSED, "unable to open"), (DeadlineExceeded("late"), "does not answer")]
)
def test_a_history_that_cannot_be_pushed_says_why(push: Reply, why: str):
    node = RecordingNode({"archive-push": push}, ARCHIVE, EMPTY)
    with raises_code(DeploymentError, "archive-unreadable", why):
        clock.run(publish_timeline(node, "shop", "/data", Lineage(2)))


def test_a_directory_without_a_complete_file_is_not_the_end_of_the_archive():
    folders = '{"0000000100000000":{},"0000000100000001":{}}'
    node = RecordingNode({"--filter": folders, "0000000100000001$": "{}", "repo-ls": list_files(3, 4)})
    assert clock.run(contents.find_last_segment(node, "shop", FOUND, 1)) == Segment(1, 4)


def test_each_directory_of_a_long_lineage_is_listed_once():
    node, way = RecordingNode(ARCHIVE), Lineage(20, dict.fromkeys(range(1, 20), "0/3000000"))
    clock.run(contents.look_at_archive(node, "shop", way, 2, 100 * 256 - 1, size=SEGMENT_BYTES))
    assert (len(node.find_all(r"/\w{16}$")), len(node.find_all(r"/00000014\w{8}$"))) == (101, 100)


def test_a_node_without_data_is_offered_the_newest_backup():
    node = RecordingNode({"--filter": "{}", "repo-ls": list_files(3)}, ARCHIVE)
    seen = clock.run(contents.look_at_archive(node, "shop", Lineage(1), None, 9, size=SEGMENT_BYTES))
    assert seen == contents.ArchiveSeen(frozenset({Segment(1, 3)}), DIFF.label, Segment(1, 3))


@pytest.mark.parametrize(
    ("info", "whole", "gaps", "findings"),
    [
        (INFO, False, [5], ["the WAL from 000000010000000000000005"]),
        (INFO, True, [2, 5], ["the WAL from 000000010000000000000005"]),
        ("[]", False, [], ["there is no backup yet"]),
        (REFUSED, False, [], ["unable to open"]),
    ],
    ids=["recent", "whole", "empty", "away"],
)
def test_the_status_has_the_gaps_since_a_backup(info: Reply, whole: bool, gaps: list[int], findings: list[str]):
    written = {"current": f"00000001{7:016X}", "segment": SEGMENT_BYTES, "history": "", "archived": "", "age": 2.04}
    primary = {"pg_stat_archiver": json.dumps(written | {"waiting": [f"00000001{6:016X}"], "failing": False})}
    node = RecordingNode(primary, {" info$": info, "repo-ls": list_files(3, 4)})
    status = clock.run(archive_status(node, "a", "shop", 5432, whole=whole))
    assert ([int(gap.first[8:]) for gap in status.gaps], status.age_s) == (gaps, 2.0)
    assert all(words in finding for words, finding in zip(findings, status.findings, strict=True))
    assert replace(status, unowned="foreign").findings == ("foreign",)
    assert "abandoned" in replace(status, window="abandoned").findings
