"""What becomes of the old data when a recovery is given up."""

import asyncio

import pytest

from tests.cluster.archive.recoveries import EFFECTS, PATHS, STOP
from tests.postgres.recording import RecordingNode
from tuchanka.node.archive.restore import abandon_recovery, locate_copy


@pytest.mark.parametrize(("old", "effects"), [("old\n", ["put-back"]), ("", ["make parents", "delete", "unmark"])])
def test_data_that_was_set_aside_is_put_back_and_never_deleted(old: str, effects: list[str]):
    node = RecordingNode({"echo old": old})
    assert asyncio.run(locate_copy(node, PATHS)).data == (PATHS.old if old else PATHS.data)
    asyncio.run(abandon_recovery(node, PATHS))
    assert node.list_effects(EFFECTS | {"delete": "sh -s delete "}) == [*STOP, *effects]
