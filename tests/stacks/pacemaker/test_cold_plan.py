"""Which copy goes first where nothing serves."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tuchanka.node.postgres.controldata import ControlData
from tuchanka.node.postgres.wal import Log
from tuchanka.node.restore.ranking import Found
from tuchanka.stacks.pacemaker.restore.cold_start import list_steps, make_cold_plan
from tuchanka.topology.load import load

TOPOLOGY = load(None)
ONE, TWO, FOUR = (TOPOLOGY.cluster(name) for name in ("tuchanka1", "tuchanka2", "tuchanka4"))


def at(timeline: int, position: str, *, state: str = "in archive recovery", last: str = "") -> Found:
    return Found(ControlData(state, timeline, position), Log(last))


def test_a_newer_timeline_counts_more_than_any_position():
    found = {("krogan2", "tuchanka2a"): at(1, "0/9000000"), ("krogan2", "tuchanka2b"): at(2, "0/5000000")}
    plan = make_cold_plan(TWO, found)
    assert plan.best == {"krogan2": "tuchanka2b"}
    assert plan.start == ("tuchanka2b",)
    assert "tuchanka2a is on the older timeline 1" in plan.rankings["krogan2"].why


def test_on_one_timeline_the_end_of_the_log_counts():
    found = {
        ("krogan2", "tuchanka2a"): at(2, "0/5000000", state="in production", last="0/5000100"),
        ("krogan2", "tuchanka2b"): at(2, "0/5000050"),
    }
    plan = make_cold_plan(TWO, found)
    assert (plan.best["krogan2"], plan.recover) == ("tuchanka2a", (("krogan2", "tuchanka2a"),))
    assert [step.action for step in list_steps(plan)] == ["first", "recover", "start-cluster"]
    assert "tuchanka2b is 176 B behind" in plan.rankings["krogan2"].why


def test_of_equal_copies_the_home_goes_first_and_all_are_started():
    found = {("krogan2", node): at(2, "0/5000000") for node in ("tuchanka2a", "tuchanka2b")}
    plan = make_cold_plan(TWO, found)
    assert (plan.best["krogan2"], plan.start) == ("tuchanka2a", ("tuchanka2a", "tuchanka2b"))


def test_a_copy_that_is_held_keeps_no_node_from_the_start():
    """One that went back to an earlier time begins a cluster of two, and the other node is no stranger to it."""
    found = {("krogan2", "tuchanka2a"): at(3, "0/5000000"), ("krogan2", "tuchanka2b"): Found()}
    assert make_cold_plan(TWO, found).start == ("tuchanka2a",)
    assert make_cold_plan(TWO, found, [("krogan2", "tuchanka2b")]).start == ("tuchanka2a", "tuchanka2b")


def test_each_instance_has_its_own_best():
    found = {
        ("krogan1a", "tuchanka1a"): at(3, "0/1"),
        ("krogan1a", "tuchanka1b"): at(2, "0/9"),
        ("krogan1b", "tuchanka1a"): at(2, "0/9"),
        ("krogan1b", "tuchanka1b"): at(3, "0/1"),
    }
    plan = make_cold_plan(ONE, found)
    assert plan.best == {"krogan1a": "tuchanka1a", "krogan1b": "tuchanka1b"}
    assert set(plan.start) == {"tuchanka1a", "tuchanka1b"}


COPIES = st.none() | st.tuples(st.integers(1, 3), st.integers(0, 99))


@given(st.tuples(COPIES, COPIES, COPIES, COPIES).filter(any))
def test_nothing_is_further_than_the_best_and_there_is_quorum(copies: tuple[tuple[int, int] | None, ...]):
    found = {
        ("krogan4", node.name): at(copy[0], f"0/{copy[1]:X}") if copy else Found()
        for node, copy in zip(FOUR.nodes, copies, strict=True)
    }
    plan = make_cold_plan(FOUR, found)
    best = found["krogan4", plan.best["krogan4"]].reached
    assert all(one.reached <= best for one in found.values())
    assert plan.best["krogan4"] in plan.start
    assert len(plan.start) + 1 > (len(FOUR.nodes) + 1) / 2
    assert {node for (_, node), one in found.items() if one.reached == best} <= set(plan.start)


def test_a_node_that_can_not_be_reached_may_have_newer_data():
    old = replace(at(1, "0/9000000", state="in production"), written="2026-12-20 20:41:07 UTC")
    plan = make_cold_plan(TWO, {("krogan2", "tuchanka2a"): old, ("krogan2", "tuchanka2b"): Found(away=True)})
    assert (plan.best, plan.start, plan.away) == ({"krogan2": "tuchanka2a"}, ("tuchanka2a",), ("tuchanka2b",))
    assert not plan.losses
    assert (
        "tuchanka2b can't be reached, and may have taken over since 2026-12-20 20:41:07 UTC"
        in plan.rankings["krogan2"].why
    )


def test_a_copy_of_an_older_timeline_is_named_and_one_that_only_has_to_catch_up_is_not():
    new = at(2, "0/5000000")
    assert make_cold_plan(TWO, {("krogan2", "tuchanka2a"): at(1, "0/9"), ("krogan2", "tuchanka2b"): new}).behind == (
        "tuchanka2a",
    )
    assert not make_cold_plan(TWO, {("krogan2", "tuchanka2a"): at(2, "0/9"), ("krogan2", "tuchanka2b"): new}).behind


def test_two_copies_that_were_both_promoted_to_one_timeline_are_told_apart():
    found = {
        ("krogan2", "tuchanka2a"): replace(at(2, "0/9000000"), common="1"),
        ("krogan2", "tuchanka2b"): replace(at(2, "0/5000000"), common="2", written="2026-12-20 20:41:07 UTC"),
    }
    plan = make_cold_plan(TWO, found)
    assert (plan.start, plan.behind, plan.rankings["krogan2"].is_parted) == (("tuchanka2a",), ("tuchanka2b",), True)
    assert (
        "tuchanka2b has its own timeline 2, last written at 2026-12-20 20:41:07 UTC" in plan.rankings["krogan2"].why
    )
    level = {key: replace(one, common="1") for key, one in found.items()}
    assert not make_cold_plan(TWO, level).rankings["krogan2"].is_parted


def test_a_copy_that_pg_resetwal_moved_forward_does_not_go_first():
    reset = replace(at(2, "0/6000028"), log=Log("0/6000028", first="0/6000028"), written="2026-12-20 20:41:07 UTC")
    found = {("krogan2", "tuchanka2a"): at(2, "0/5000000"), ("krogan2", "tuchanka2b"): reset}
    plan = make_cold_plan(TWO, found)
    assert (plan.best, plan.start, plan.rankings["krogan2"].is_parted) == (
        {"krogan2": "tuchanka2a"},
        ("tuchanka2a",),
        True,
    )
    assert (
        "tuchanka2b had its WAL reset to 0/6000028 by pg_resetwal, and was last written at 2026-12-20"
        in plan.rankings["krogan2"].why
    )
    alone = make_cold_plan(TWO, {**found, ("krogan2", "tuchanka2a"): Found()})
    assert (alone.best, alone.rankings["krogan2"].is_parted) == ({"krogan2": "tuchanka2b"}, False)
    # Its standby was copied from it after that, and lacks a little: both have the same log.
    copied = {
        ("krogan2", "tuchanka2a"): at(2, "0/6001000"),
        ("krogan2", "tuchanka2b"): replace(reset, log=Log("0/6002000", first="0/6000028")),
    }
    after = make_cold_plan(TWO, copied)
    assert (after.best, after.rankings["krogan2"].is_parted) == ({"krogan2": "tuchanka2b"}, False)
    # A copy of an older timeline is older, however far the other was moved.
    stale = make_cold_plan(TWO, {**found, ("krogan2", "tuchanka2a"): at(1, "0/5000000")})
    assert (stale.best, stale.rankings["krogan2"].is_parted) == ({"krogan2": "tuchanka2b"}, False)
    by_initdb = replace(at(1, "0/1000028"), log=Log("0/1000028", first="0/1000028"))
    assert (
        not make_cold_plan(TWO, {("krogan2", "tuchanka2a"): at(1, "0/5000000"), ("krogan2", "tuchanka2b"): by_initdb})
        .rankings["krogan2"]
        .is_parted
    )


def test_a_copy_that_was_promoted_by_hand_beside_the_primary_goes_first_only_where_it_is_the_only_one():
    stray = replace(at(3, "0/9000000"), stray=True, written="2026-12-20 20:41:07 UTC")
    found = {("krogan2", "tuchanka2a"): at(2, "0/5000000"), ("krogan2", "tuchanka2b"): stray}
    plan = make_cold_plan(TWO, found)
    assert (plan.best, plan.start) == ({"krogan2": "tuchanka2a"}, ("tuchanka2a",))
    assert "tuchanka2b has its own timeline 3" in plan.rankings["krogan2"].why
    alone = make_cold_plan(TWO, {**found, ("krogan2", "tuchanka2a"): Found()})
    assert alone.best == {"krogan2": "tuchanka2b"}


@pytest.mark.parametrize(("later", "is_in_doubt"), [("0/5F00000", False), ("0/6000028", True)])
def test_only_a_hole_in_the_last_segment_is_explained_by_a_power_loss(later: str, is_in_doubt: bool):
    damaged = replace(at(1, "0/5000028"), log=Log("0/5000028", later=later))
    assert damaged.may_be_ahead_of(at(1, "0/5800000")) == is_in_doubt
    assert not damaged.may_be_ahead_of(at(1, "0/7000000"))
