"""The marks of a simulated pair after a revert, a run by hand, a deletion or a disk error."""

from collections.abc import Callable

import pytest

from tests.stacks.pacemaker.pair.scenes import (
    ask,
    demote,
    go_alone,
    measure_outage,
    read_report,
    reconnect,
)
from tests.stacks.pacemaker.pair.simulation.actions import inject, serve_by_hand
from tests.stacks.pacemaker.pair.simulation.administrator import find_best, heal, plan_cold_start, start_cold
from tests.stacks.pacemaker.pair.simulation.node import Node
from tests.stacks.pacemaker.pair.simulation.world import World
from tuchanka.node.pair.keeper import change_marks
from tuchanka.node.pair.marks import Marks


def revert_to_running_alone(primary: Node) -> None:
    world = primary.world
    go_alone(primary)
    inject("snapshot", primary)
    reconnect(primary)
    world.run(3)
    world.judge.trusts_marks = False
    world.close()
    primary.revert()


def run_the_stale_copy_by_hand(primary: Node) -> None:
    go_alone(primary)
    serve_by_hand(primary.peer)


@pytest.mark.parametrize("outdate", [revert_to_running_alone, run_the_stale_copy_by_hand])
def test_a_cold_start_asks_about_an_outdated_mark(
    world: World, primary: Node, standby: Node, outdate: Callable[[Node], None]
):
    outdate(primary)
    plan = plan_cold_start(world)
    assert plan.losses
    assert find_best(world, plan) is standby
    start_cold(world)
    assert primary.read_marks().watched_timeline == 0
    heal(world)
    assert standby.is_primary


@pytest.mark.parametrize("outdate", [revert_to_running_alone, run_the_stale_copy_by_hand])
def test_the_keeper_refuses_an_outdated_mark_when_pcs_starts_the_cluster(
    world: World, primary: Node, standby: Node, outdate: Callable[[Node], None]
):
    outdate(primary)
    world.run(2)
    for node in world.nodes:
        node.start_cluster()
    world.run(10)
    assert not any(node.is_primary for node in world.nodes)
    assert [read_report(node)["outdated"] for node in world.nodes] == [True, False]
    inject("power cut", standby)
    world.run(5)
    assert (ask(primary, "chance"), ask(primary, "promote")) == ("no", "no")


def test_a_former_primary_that_is_run_by_hand_begins_one_new_epoch(primary: Node):
    serve_by_hand(primary)
    for verb, stored in (("show", 1), ("show", 1), ("record", 1001), ("record", 1001), ("show", 1001)):
        marks = change_marks(primary.open_copy(), verb)
        assert (primary.read_marks().epoch, marks.has_unrecorded_run) == (stored, stored == 1)
        assert (marks.epoch, marks.watched_timeline) == (1001, 0)


def test_first_aid_just_before_a_reset_is_no_run_by_hand(world: World, primary: Node, standby: Node):
    world.run(2)
    inject("crash server", primary)
    world.wait_until(lambda: primary.server, 1)
    inject("power cut", primary)
    world.run(5)
    assert find_best(world, plan_cold_start(world)) is standby
    assert primary.read_marks().has_waited_on(1)


def test_a_standby_that_is_promoted_by_hand_does_not_replace_the_primary(world: World, primary: Node, standby: Node):
    world.is_adversarial = True
    inject("promote by hand", standby)
    world.run(5)
    assert not standby.is_sole
    assert not standby.read_marks().has_waited_on(2)


def test_only_the_primary_has_waited_on_its_timeline(world: World, primary: Node, standby: Node):
    assert [node.read_marks().watched_timeline for node in world.nodes] == [1, 0]
    demote(primary)
    inject("no replication", primary, 2)
    inject("promote", standby)
    world.run(1.5)
    assert [node.read_marks().watched_timeline for node in world.nodes] == [1, 2]
    world.run(3)
    assert [node.read_marks().watched_timeline for node in world.nodes] == [0, 2]


@pytest.mark.parametrize("is_demoted", [False, True])
def test_a_sole_copy_writes_its_deleted_marks_again(world: World, primary: Node, standby: Node, *, is_demoted: bool):
    inject("power cut", standby)
    world.run(2)
    if is_demoted:
        demote(primary)
    inject("delete state", primary)
    assert measure_outage(world, 1) < 0.15 or is_demoted
    primary.cut_power()
    assert primary.read_marks() == Marks(True, True, True, 1, None if is_demoted else 1)


def test_a_standby_without_its_marks_catches_up_again(world: World, primary: Node, standby: Node):
    inject("delete state", standby)
    standby.restart_keeper()
    world.wait_until(lambda: primary.is_sole, 1)
    world.wait_until(world.is_synchronous, 2)


def test_an_epoch_that_cannot_be_written_is_not_announced(world: World, primary: Node, standby: Node):
    go_alone(primary)
    inject("read-only disk", primary)
    reconnect(primary)
    world.run(3)
    assert standby.read_marks().epoch == 1
    assert find_best(world, plan_cold_start(world)) is primary


@pytest.mark.parametrize(
    ("own", "peer", "is_complete", "is_outdated"),
    [(1, 2, True, True), (2, 2, True, False), (1, 2, False, False), (None, 1, True, True), (0, None, True, False)],
)
def test_only_complete_data_of_a_later_epoch_outdates_a_mark(
    own: int | None, peer: int | None, *, is_complete: bool, is_outdated: bool
):
    assert Marks(epoch=own).is_outdated_by(Marks(complete=is_complete, epoch=peer)) == is_outdated


def test_neither_a_sole_nor_an_unknown_copy_has_waited():
    assert Marks(known=True).has_waited_on(2)
    assert not Marks(known=True, sole=True, watched_timeline=2).has_waited_on(2)
    assert not Marks(watched_timeline=2).has_waited_on(2)


@pytest.mark.parametrize("is_new_pair", [False, True])
def test_a_primary_without_a_record_becomes_sole_before_it_gives_a_ticket(
    world: World, primary: Node, *, is_new_pair: bool
):
    go_alone(primary)
    for node in world.nodes[: 1 + is_new_pair]:
        node.disk.files.clear()
        node.disk.flush()
        node.restart_keeper(0.1)
    world.wait_until(lambda: primary.is_sole, 2)
    assert primary.read_marks().must_lead
    assert "no record" in read_report(primary)["why"]
    reconnect(primary)
    world.wait_until(world.is_synchronous, 3)


def test_replaced_data_that_is_promoted_by_hand_stays_incomplete(world: World, primary: Node, standby: Node):
    demote(primary)
    standby.data.label = b"restored"
    inject("promote by hand", standby)
    world.run(3)
    assert not standby.read_marks().complete
    assert not standby.is_sole


def test_a_primary_with_a_streaming_standby_stays_complete_under_a_new_label(world: World, primary: Node):
    primary.data.label = b"exclusive backup"
    world.run(0.3)
    assert primary.read_marks().complete


def test_data_that_is_replaced_during_the_consent_stays_incomplete(world: World, primary: Node, standby: Node):
    demote(primary)
    inject("promote", standby)
    assert world.run_to_effect(1, text="consent")
    standby.data.label = b"restored"
    world.run(5)
    assert not standby.is_primary


def test_marks_that_are_deleted_during_a_turn_return_with_the_sole_mark_first(world: World, primary: Node):
    inject("power cut", primary.peer)
    assert world.run_to_effect(2, text="SIGHUP")
    inject("delete state", primary)
    assert world.run_to_effect(1, text=primary.files.record)
    assert primary.files.sole in primary.disk.flushed


@pytest.mark.parametrize("effects", range(1, 5))
@pytest.mark.parametrize("is_new_pair", [False, True])
def test_an_interrupted_cold_start_does_not_ask(
    world: World, primary: Node, standby: Node, effects: int, *, is_new_pair: bool
):
    world.close()
    standby.data.wal, standby.data.label = primary.data.wal, b"base backup"
    for node in world.nodes if is_new_pair else ():
        node.disk.files.clear()
        node.disk.flush()
    start_cold(world, effects)
    assert standby.read_marks().must_lead
