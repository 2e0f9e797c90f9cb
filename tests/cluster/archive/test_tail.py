"""Where an archive ends whose files arrive out of order, or are still being written."""

import json

import pytest

from tests import clock
from tests.cluster.archive.test_acts import INFO, machine, says
from tests.postgres.recording import RecordingNode
from tuchanka.node.archive.pgbackrest import complete_files, parse_info
from tuchanka.node.archive.tail import find_end, find_open_hole
from tuchanka.node.postgres.wal import Segment


@pytest.mark.parametrize(
    ("arrivals", "floor", "end"),
    [
        ({1: 0, 2: 1, 3: 2}, 0, None),
        ({1: 0, 2: 1, 4: 2, 6: 2}, 0, 2),
        ({1: 0, 2: 1, 6: 2}, 0, None),  # wider than the pushes under way
        ({1: 0, 2: 1, 4: 500}, 0, None),  # the archive has gone on since
        ({1: 0, 3: 1, 4: 2}, 3, None),  # a backup came after it
    ],
)
def test_only_a_narrow_and_recent_hole_is_open(arrivals: dict[int, float], floor: int, end: int | None):
    found = find_open_hole({Segment(1, number): time for number, time in arrivals.items()}, 2, floor)
    assert found == (end and Segment(1, end))


def test_a_temporary_file_is_not_archived():
    names = ("000000010000000000000003-aa.zst", "000000010000000000000004-bb.zst.pgbackrest.tmp")
    assert complete_files({name: {} for name in names}, 16 << 20).keys() == {Segment(1, 3)}


@pytest.mark.parametrize(("is_target", "processes", "end"), [(True, "2\n", 6), (True, "", 8), (False, "2\n", 8)])
def test_the_archive_of_a_lost_primary_ends_before_a_push_that_was_under_way(
    is_target: bool, processes: str, end: int
):
    files = json.dumps({f"00000001{number:016X}-aa.zst": {"time": 5} for number in (3, 4, 5, 6, 8)})
    node = machine(
        ("ASYNC", says(processes)), ("--filter=", says('{"0000000100000000":{}}')), ("repo-ls", says(files))
    )
    hole = "000000010000000000000007" if end == 6 else ""
    assert clock.run(find_end(node, "krogan2", parse_info(INFO), 1, is_target=is_target)) == (Segment(1, end), hole)


def test_the_times_of_a_copied_archive_do_not_make_a_gap_its_end():
    files = json.dumps({f"00000001{number:016X}-aa.zst": {"time": 5} for number in (3, 4, 6, 7, 8)})
    node = RecordingNode({"ASYNC": "2", "--filter=": '{"0000000100000000":{}}', "repo-ls": files})
    assert clock.run(find_end(node, "krogan2", parse_info(INFO), 1, is_target=True)) == (Segment(1, 8), "")


@pytest.mark.parametrize(
    ("listings", "is_target"), [([(3, 4, 5)], True), ([(3, 4, 6), (3, 4, 6), (3, 4, 5, 6)], False)]
)
def test_pushes_under_way_are_waited_for(listings: list[tuple[int, ...]], is_target: bool):
    files = [json.dumps({f"00000001{number:016X}-aa.zst": {} for number in numbers}) for numbers in listings]
    node = RecordingNode({"ASYNC": "2", "--filter=": '{"0000000100000000":{}}', "repo-ls": [*files]})
    end, _ = clock.run(find_end(node, "krogan2", parse_info(INFO), 1, is_target=is_target))
    assert (end, len(node.find_all("/0000000100000000$"))) == (Segment(1, listings[-1][-1]), len(listings))
