"""Which habits a trial gets, and how ``--load`` names them."""

from dataclasses import replace

import pytest

from tests.refusals import raises_code
from tuchanka.base.errors import InputError
from tuchanka.measure.load.config import Load
from tuchanka.measure.load.habits import (
    HABITS,
    HOLD_S,
    Conditions,
    choose_table_bytes,
    draw_mix,
    explain_left_out,
)

MB = 1 << 20
EVERYTHING = Conditions(5, "logical", has_standby=True, has_archive=True, has_publisher=True, keeps_commits=True)


@pytest.mark.parametrize(
    ("text", "load"),
    [
        ("habits", Load(50, 4, ("habits",))),
        ("200,all-habits", Load(200, 4, ("all-habits",))),
        ("200:8,batch,copy,batch,1GB", Load(200, 8, ("batch", "copy"), 1024 * MB)),
    ],
)
def test_a_load_with_habits_is_read_as_it_is_written(text: str, load: Load):
    assert Load.of(text) == Load.of(str(load)) == load


@pytest.mark.parametrize("text", ["habit", "habits,", "habits,200", "200,64MB", "64MB", "habits,0MB", "0,habits"])
def test_a_wrong_list_is_refused(text: str):
    with raises_code(InputError, "invalid-load"):
        Load.of(text)


def test_a_table_that_would_fill_the_disk_is_refused():
    Load.of("habits,256MB").check_room(2048 * MB)
    with raises_code(InputError, "invalid-load"):
        Load.of("habits,257MB").check_room(2048 * MB)


def test_the_table_fills_the_buffers_as_far_as_the_disk_allows():
    assert choose_table_bytes(0, 64 * MB, 2048 * MB) == 64 * MB
    assert choose_table_bytes(0, 1024 * MB, 2048 * MB) == 256 * MB
    assert choose_table_bytes(5 * MB, 1024 * MB, 2048 * MB) == 5 * MB


def test_the_seed_selects_the_mix_and_a_campaign_meets_every_habit():
    mixes = [draw_mix(["habits"], 7, trial) for trial in range(20)]
    assert mixes[3] == draw_mix(["habits"], 7, 3) != draw_mix(["habits"], 8, 3)
    assert {len(mix.names) for mix in mixes} == {len(HABITS) // 2}
    assert {name for mix in mixes for name in mix.names} == set(HABITS)
    assert all(mix.lead_s < HOLD_S for mix in mixes)


def test_named_habits_are_in_every_mix():
    assert draw_mix(["batch"], 1, 1).names == ("transfers", "batch")
    assert all("batch" in draw_mix(["habits", "batch"], 1, trial).names for trial in range(20))
    assert sorted(draw_mix(["all-habits"], 1, 1).names) == sorted(HABITS)


@pytest.mark.parametrize(
    ("change", "left_out"),
    [
        ({}, set()),
        ({"max_prepared_transactions": 0}, {"prepared-transaction"}),
        ({"wal_level": "replica"}, {"cdc"}),
        ({"has_standby": False}, {"report"}),
        ({"has_archive": False}, {"backup"}),
        ({"has_publisher": False}, {"subscription"}),
        ({"keeps_commits": False}, {"subscription"}),
        ({"is_upgraded": True}, set(HABITS) - {"transfers"}),
    ],
)
def test_what_the_cluster_cannot_support_is_left_out(change: dict[str, object], left_out: set[str]):
    conditions = replace(EVERYTHING, **change)
    assert {name for name, habit in HABITS.items() if explain_left_out(habit, conditions)} == left_out
