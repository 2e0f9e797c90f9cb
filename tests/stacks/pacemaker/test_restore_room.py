"""The room for a copy, where the node that makes it can't learn how much the primary's data takes."""

import asyncio
from dataclasses import replace

import pytest

from tests.refusals import raises_code
from tests.stacks.pacemaker.fake_node import Copy
from tests.stacks.pacemaker.test_restore_node import on_the_node
from tests.stacks.pacemaker.test_restore_plan import LOST, NODE
from tests.stacks.pacemaker.views import changed, plan_for
from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.node.postgres.controldata import position_text
from tuchanka.node.postgres.work_unit import limit_rate
from tuchanka.node.restore.copy_facts import add_expected_wal, read_copy
from tuchanka.node.restore.facts import ALL_CAPABILITIES, Room
from tuchanka.node.restore.plan import RestoreStep

FULL = Copy(half_rewound=True, size=100 << 20, free=1 << 20)


def test_a_node_takes_its_own_copys_size_for_the_primarys():
    assert "the copy needs about 100.0 MiB; only 101.0 MiB is available" in str(on_the_node(FULL, force=False))
    tight = on_the_node(replace(FULL, free=300 << 20), force=False)
    assert [step.action for step in tight if isinstance(step, RestoreStep)][:2] == ["delete-data", "base-backup"]


def test_data_that_can_not_be_read_says_nothing_of_the_primarys_size():
    steps = on_the_node(replace(FULL, readable=False), force=False)
    assert next(step.action for step in steps if isinstance(step, RestoreStep)) == "base-backup"


@pytest.mark.parametrize(
    ("free", "outcome"), [(5 << 30, ["base-backup"]), (2 << 30, ["delete-data", "base-backup"]), (1 << 30, None)]
)
def test_the_disk_of_a_tablespace_needs_room_as_well(free: int, outcome: list[str] | None):
    fast = Room(data=2 << 30, free=free, primary=4 << 30, location="/srv/fast")
    seen = changed(LOST, room=Room(data=1 << 20, free=1 << 40, primary=1 << 20, others=(fast,)))
    if outcome is None:
        with raises_code(DeploymentError, "no-space", r"/srv/fast .*4\.0 GiB.*3\.0 GiB"):
            plan_for((seen,), NODE, force=False)
        return
    steps = [step.action for step in plan_for((seen,), NODE, force=False)]
    assert [action for action in steps if action in {"delete-data", "base-backup"}] == outcome


def test_tablespaces_that_outlived_their_data_directory_are_kept_until_the_standby_streams():
    fast = Room(data=2 << 30, free=1 << 40, primary=2 << 30, location="/srv/fast")
    seen = changed(LOST, data=None, room=Room(free=1 << 40, primary=1 << 20, others=(fast,)))
    assert plan_for((seen,), NODE, force=False)[-1].action == "drop-old"


def test_what_a_broken_copy_has_left_counts_as_free():
    seen = read_copy("@@data\n100\n@@free\n20\n@@leftovers\n70\n", where=NODE)
    assert (seen.room.data, seen.room.free) == (100, 90)


@pytest.mark.parametrize(("limit", "gibibytes"), [(None, 20), (10 << 20, 100)])
def test_the_wal_that_arrives_during_the_copy_needs_room(
    limit: int | None, gibibytes: int, monkeypatch: pytest.MonkeyPatch
):
    """100 GiB are copied while the primary writes 10 MiB/s."""
    monkeypatch.setattr("tuchanka.node.postgres.copy_space.time.monotonic", lambda: now)
    monkeypatch.setattr("tuchanka.node.postgres.copy_space.SAMPLE_S", 0)
    now = 0

    async def ask_position() -> str:
        nonlocal now
        now += 1
        return position_text(now * (10 << 20))

    seen = changed(LOST, room=Room(free=110 << 30, primary=100 << 30))
    assert plan_for((seen,), NODE, force=False)
    with limit_rate(limit):
        seen = asyncio.run(add_expected_wal(seen, InstancePaths(17, seen.instance), ask_position, ALL_CAPABILITIES))
    with raises_code(DeploymentError, "no-space", rf"needs 100\.0 GiB, and about {gibibytes}\.0 GiB of WAL arrives"):
        plan_for((seen,), NODE, force=False)
