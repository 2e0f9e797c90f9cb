"""A busy cluster sends no critical message. ``MINUTES=60`` gives it an hour of the workload."""

import asyncio
import os
import time
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S
from tests.real.messages import ON_CALL, read_messages, wait_until_settled
from tests.real.pairs import LARGE_AND_DISTANT, start_pair
from tuchanka.api.call import Call
from tuchanka.api.opening import lock_lab
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.measure.load.config import Load
from tuchanka.measure.load.habits import draw_mix
from tuchanka.trials.campaign.loaded import TrialHabits, loaded

MINUTES = os.environ.get("MINUTES")
pytestmark = [pytest.mark.lab, pytest.mark.apart, *([] if MINUTES else [pytest.mark.long, pytest.mark.alone])]


async def run_workload(lab: Lab, seconds: float) -> None:
    cluster, load = lab.topology.cluster(CLUSTER), Load.of("50,habits,16MB")
    habits = TrialHabits(draw_mix(load.habits, 1, 1), keeps_commits=True, is_upgraded=False)
    async with loaded(lab, cluster, cluster.instance(INSTANCE), load, 1, lambda _: None, Silent(), habits) as switch:
        await switch.start()
        await asyncio.sleep(seconds)
        await switch.stop()


def test_neither_saturated_cpus_nor_planned_work_is_critical(watched: Watched, tmp_path: Path) -> None:
    assert watched
    began = time.time()
    with start_pair(ON_CALL + LARGE_AND_DISTANT, tmp_path) as pair:
        for node in NODES:
            pair.execute(node, "systemd-run", "sh", "-c", "for _ in $(seq $(nproc)); do yes > /dev/null & done; wait")
        pair.run("switchover", INSTANCE)
        pair.run("update", CLUSTER, "--yes", seconds=UP_S)
        with lock_lab(Call(lab=pair.folder, command="test")) as lab:  # which the nodes do not take for planned work
            asyncio.run(run_workload(lab, 60 * float(MINUTES or 2)))
        wait_until_settled(pair, began)
        assert [message["text"] for message in read_messages(pair, began) if message["severity"] == "critical"] == []
        assert all(pair.execute(node, "pgrep", "-x", "yes") for node in NODES)
