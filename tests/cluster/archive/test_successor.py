"""What becomes of a sealed copy that is to replace an instance's data."""

import asyncio
import json

import pytest

from tests.cluster.archive.recoveries import EFFECTS, POINT
from tests.postgres.recording import RecordingNode
from tuchanka.base.errors import DeploymentError
from tuchanka.node.archive.aside import Aside
from tuchanka.node.archive.restore import Recovered
from tuchanka.node.archive.successor import build_successor

PLACE = Aside("shop", 17, "a", 5499)
STATE = "shut down\n0:740\n"


def make_node(*, state: str = STATE, timeline: int = 4, old: str = "") -> RecordingNode:
    point = [POINT.identifier, POINT.repositories[0].path, POINT.timeline, POINT.position]
    seal = {"point": point, "data": STATE, "timeline": timeline, "warnings": [], "tablespaces": {}}
    history = "2\t0/4000128\tafter LSN 0/4000100\n"
    return RecordingNode(
        {r"^cat \S+sealed": json.dumps(seal), "NextXID": state, r"^cat \S+history": history, "echo old": old}
    )


def build(node: RecordingNode) -> Recovered:
    return asyncio.run(build_successor(node, PLACE, POINT, node.note, is_foreign=False))


@pytest.mark.parametrize(("old", "is_dropped"), [("", True), ("old\n", False)])
def test_the_copy_is_taken_as_it_is_and_the_data_of_an_unfinished_recovery_stays(old: str, is_dropped: bool):
    node = make_node(old=old)
    assert build(node).way.timeline == 4
    effects = node.list_effects(EFFECTS)
    assert ("restore" in effects, "drop-old" in effects) == (False, is_dropped)


@pytest.mark.parametrize("change", [{"state": "shut down\n0:741\n"}, {"timeline": 3}], ids=["a write", "a failover"])
def test_an_administrators_server_that_has_changed_is_refused_and_left_alone(change: dict):
    node = make_node(**change)
    with pytest.raises(DeploymentError, match="has changed meanwhile"):
        build(node)
    assert node.list_effects(EFFECTS | {"stop": "systemctl stop"}) == []
