"""When a recovery in place has to keep the home node's old data, and which timelines it has to avoid."""

from types import SimpleNamespace
from typing import Any

import pytest

from tests import clock
from tests.cluster.archive.recoveries import PATHS
from tests.postgres.recording import FAILS, RecordingNode, Reply
from tuchanka.cluster.archive.refill import _find_newest_timeline, is_only_current_copy
from tuchanka.cluster.state import Copy, InstanceState
from tuchanka.node.postgres.controldata import ControlData

STOPPED = ControlData("shut down in recovery", 2, "0/5000")


def make_state(primary: str, replication: str | None) -> InstanceState:
    roles = {node: ("primary", None) if node == primary else ("standby", replication) for node in "ab"}
    copies = (Copy(node, role, None, None, None, state, None, None) for node, (role, state) in roles.items())
    return InstanceState("shop", tuple(copies))


@pytest.mark.parametrize(
    ("primary", "replication", "is_only"),
    [("a", "streaming", False), ("a", "catchup", True), ("a", None, True), ("b", None, False)],
)
def test_a_primary_without_a_streaming_standby_is_the_only_copy(primary: str, replication: str | None, is_only: bool):
    assert is_only_current_copy("a", make_state(primary, replication), {"a": STOPPED, "b": STOPPED}) == is_only


@pytest.mark.parametrize(
    ("copies", "is_only"),
    [
        ({"a": STOPPED, "b": STOPPED}, False),
        ({"b": STOPPED}, False),
        ({"a": STOPPED}, True),
        ({"a": STOPPED, "b": ControlData("shut down in recovery", 2, "0/4000")}, True),
        ({"a": STOPPED, "b": ControlData("in production", 1, "0/6000")}, True),
        ({"a": ControlData("in production", 2, "0/4000"), "b": STOPPED}, True),
    ],
)
def test_without_a_primary_the_control_files_decide(copies: dict[str, ControlData], is_only: bool):
    assert is_only_current_copy("a", make_state("", None), copies) == is_only


@pytest.mark.parametrize(("is_recovering", "newest"), [(FAILS, 4), ("", 2)])
def test_the_timeline_that_an_interrupted_recovery_has_begun_is_still_new(is_recovering: Reply, newest: int):
    nodes = {
        "a": RecordingNode({"histories /": "00000004.history", "tuchanka.restored$": is_recovering}),
        "b": RecordingNode({"histories /": "00000002.history", "": FAILS}),
    }
    deployment: Any = SimpleNamespace(machine=nodes.get)
    instance: Any = SimpleNamespace(nodes=[*nodes], paths=PATHS)
    assert clock.run(_find_newest_timeline(deployment, instance)) == newest
