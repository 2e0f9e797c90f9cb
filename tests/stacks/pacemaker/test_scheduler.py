"""In each state that the simulations reach, their stand-in for Pacemaker does what crm_simulate does."""

import os
import shutil
from pathlib import Path
from random import Random

import pytest

from tests.stacks.pacemaker.pair.simulation.schedules import search
from tests.stacks.pacemaker.real_scheduler import STATES, enter_image, list_differences, simulate
from tests.stacks.pacemaker.scheduler import REACHED, NodeView, View, schedule
from tests.stacks.pacemaker.states.boot_orders import list_histories, list_violations
from tests.stacks.pacemaker.states.schedules import run_schedules

ON_HOST = pytest.mark.skipif(not shutil.which("crm_simulate"), reason="needs pacemaker-cli-utils")


def run_simulations(scale: int) -> None:
    REACHED.clear()  # the result must not depend on the tests that this process has run before
    schedule.cache_clear()
    assert [*run_schedules(range(200 * scale))]
    assert not [*list_violations(Random(0).sample(list_histories(), 50 * scale)), *search(range(30 * scale))]
    assert {node.presence for view in REACHED for node in view.nodes} == STATES.keys()


@ON_HOST
def test_the_stand_in_agrees_with_the_hosts_pacemaker():
    run_simulations(1)
    assert list_differences() == []


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="the image needs root")
@pytest.mark.long
def test_the_stand_in_agrees_with_the_labs_pacemaker(tmp_path: Path):
    run_simulations(15)
    assert list_differences(enter_image(tmp_path)) == []


@ON_HOST
@pytest.mark.parametrize("vips", [(False, True), (True, False), (True, True)])
def test_of_two_equal_primaries_the_one_with_the_vip_stays(vips: tuple[bool, bool]):
    first, second = (NodeView("online", "primary", 1001, has_vip=has_vip, is_probed=True) for has_vip in vips)
    assert simulate(View(True, (first, second))) == schedule(View(True, (first, second)))


@ON_HOST
@pytest.mark.parametrize(
    ("role", "is_probed", "verbs"),
    [
        ("stopped", False, set()),
        ("standby", False, {"promote"}),
        ("stopped", True, {"start", "promote", "start vip"}),
    ],
)
def test_a_member_without_pacemaker_blocks_each_start_until_it_was_probed(
    role: str, is_probed: bool, verbs: set[str]
):
    view = View(True, (NodeView("online", role, 1001, is_probed=True), NodeView("pending", is_probed=is_probed)))
    assert simulate(view) == schedule(view) == {(verb, 0) for verb in verbs}
