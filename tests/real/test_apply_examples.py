"""Fencing devices, timeouts and synchronous replication change in the examples' clusters, and go back."""

from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, NODES, UP_S, new_lab
from tests.real.test_apply import TOKEN
from tests.real.test_apply_members import SYNCHRONOUS, Changing
from tests.topologies import ASYNCHRONOUS

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]


def test_fencing_devices_come_get_other_timeouts_and_go(watched: Watched, tmp_path: Path) -> None:
    assert watched
    devices = (ROOT / "tests/asynchronous/fencing.toml").read_text()
    without = devices.replace('\nfencing.levels = ["device", "watchdog"]', '\nfencing.levels = ["watchdog"]', 1)
    to_steady = ('profile = "fast"', 'profile = "steady"')
    with new_lab() as lab:
        pair = Changing(lab, tmp_path / "my.toml", CLUSTER)
        pair.up(without.replace(*to_steady))
        pair.apply(devices.replace(*to_steady))
        assert len(pair.state()["devices"]) == 2
        lab.run("fence", "tuchanka2b", "--yes", seconds=UP_S)
        lab.run("restore", "tuchanka2b", seconds=UP_S)
        pair.apply(devices)
        pair.wait_for_replication(is_synchronous=False)
        assert [lab.execute(node, *TOKEN).split()[-1] for node in NODES] == 2 * ["400"]
        pair.apply(without)
        assert not pair.state()["devices"]


def test_patroni_gets_other_timeouts_and_synchronous_commits_and_goes_back(watched: Watched, tmp_path: Path) -> None:
    assert watched
    first = (ROOT / "tests/asynchronous/patroni.toml").read_text()
    tight = first.replace('profile = "default"', 'profile = "tight"')
    with new_lab() as lab:
        pair = Changing(lab, tmp_path / "my.toml", CLUSTER)
        pair.up(first)
        pair.apply(tight.replace(ASYNCHRONOUS, SYNCHRONOUS))
        pair.wait_for_replication(is_synchronous=True)
        pair.apply(first)
        pair.wait_for_replication(is_synchronous=False)
