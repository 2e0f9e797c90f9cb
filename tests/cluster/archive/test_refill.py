"""When a recovery in place has to keep the home node's old data, and which timelines it has to avoid."""

import re
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from tests import clock
from tests.cluster.archive.recoveries import PATHS, POINT
from tests.postgres.recording import FAILS, RecordingNode, Reply
from tuchanka.cluster.archive.placement import Room, add_known_timelines
from tuchanka.cluster.archive.refill import PlannedRefill, RecoveryOptions, is_only_current_copy, order_steps
from tuchanka.cluster.archive.refiller import Refiller
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.state import Copy, InstanceState
from tuchanka.node.archive.aside import Aside
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.archive.restore import Recovered
from tuchanka.node.archive.target import LATEST, Target
from tuchanka.node.postgres.controldata import ControlData

STOPPED = ControlData("shut down in recovery", 2, "0/5000")
PLACE, EARLIER = Aside("shop", 17, "a", 5432, kind="recovered"), Target("lsn", position="0/4000100")
PLANNED = PlannedRefill(Refill("shop", "a"), POINT, place=PLACE)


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
    point = clock.run(add_known_timelines(deployment, instance, replace(POINT, newest_timeline=1)))
    assert point.newest_timeline == newest


@pytest.mark.parametrize(
    ("place", "target", "stops_clients", "order", "risk"),
    [
        (PLACE, EARLIER, False, (True, False), ", including the commits during the recovery"),
        (PLACE, EARLIER, True, (False, False), "; shop does not serve [^;]*"),
        (PLACE, LATEST, False, (False, True), "; shop does not serve [^;]*"),
        (None, EARLIER, False, (False, True), ", including .* does not serve .* on a is overwritten.*"),
        (None, EARLIER, True, (False, True), "; shop does not serve .* on a is overwritten.*"),
    ],
)
def test_a_copy_is_built_or_verified_before_the_service_or_the_data_is_at_risk(
    place, target, stops_clients, order, risk
):
    options, copies = RecoveryOptions(stops_clients=stops_clients), {"a": STOPPED, "b": STOPPED}
    planned = order_steps(replace(PLANNED, place=place), target, options, make_state("a", "streaming"), copies)
    assert (planned.is_built_first, planned.is_verified, planned.refill.alone) == (*order, target == LATEST)
    assert re.fullmatch(risk, planned.discards)


@pytest.mark.parametrize(
    ("options", "target", "stops"),
    [
        (RecoveryOptions(), EARLIER, True),
        (RecoveryOptions(), replace(LATEST, timeline=1), True),
        (RecoveryOptions(archive_path="/other"), LATEST, True),
        (RecoveryOptions(), LATEST, False),
        (RecoveryOptions(stops_clients=False), EARLIER, False),
    ],
)
def test_clients_stop_at_the_confirmation_if_their_commits_would_be_discarded(options, target, stops):
    assert options.settle_stop(target).stops_clients is stops


def test_a_second_copy_needs_a_reserve_on_every_disk():
    rooms = Room(112 << 30, 0), Room(109 << 30, 1 << 40), Room(1 << 40, 0, has_tight_tablespace=True)
    assert [room.holds_both(100 << 30) for room in rooms] == [True, False, False]


@pytest.mark.parametrize("alone", [False, True])
def test_a_copy_is_built_again_if_a_failover_has_taken_its_timeline(monkeypatch: pytest.MonkeyPatch, alone: bool):
    async def build(_machine, _place, point, _note, **_):
        return Recovered(point, way=Lineage(point.newest_timeline + 1))

    monkeypatch.setattr("tuchanka.cluster.archive.refiller.build_successor", build)
    node = RecordingNode({"histories /": ["00000003.history", "00000004.history"], "": FAILS})
    planned = replace(PLANNED, refill=replace(PLANNED.refill, alone=alone))
    refiller = Refiller(SimpleNamespace(machine=lambda _: node), SimpleNamespace(nodes=["a"], paths=PATHS), planned)
    assert clock.run(refiller.build(print)).way.timeline == 5
