"""The recommended pair gets over ordinary faults in a campaign that runs no repair."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import NODES, UP_S, RealLab, new_lab

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

EXAMPLE = Path(__file__).parents[2] / "examples/pair.toml"


@pytest.fixture(scope="module")
def pair(watched: Watched) -> Iterator[RealLab]:
    assert watched
    with new_lab() as lab:
        lab.run("--topology", str(EXAMPLE), "up", seconds=UP_S)
        yield lab


def run_trial(pair: RealLab, fault: str, out: Path) -> None:
    pair.run("test", "--fault", fault, "--target", "primary", "--out", str(out), seconds=UP_S)
    (trial,) = json.loads((out / "summary.json").read_text())["trials"]
    assert (trial["unattended"], trial["lost"]) == (True, 0)
    assert trial["redundancy_s"] > 0


@pytest.mark.parametrize("fault", ["power-off", "full-blackout"])
def test_redundancy_returns_without_a_command(pair: RealLab, fault: str, tmp_path: Path) -> None:
    run_trial(pair, fault, tmp_path)


def count_boots(pair: RealLab) -> int:
    return sum(pair.supervisor_said(node).count("booted") for node in NODES)


@pytest.mark.parametrize(("fault", "resets"), [("network-outage", 0), ("cut-from-cluster", 0), ("kill-sbd", 1)])
def test_only_a_loss_of_quorum_spares_the_reset(pair: RealLab, fault: str, resets: int, tmp_path: Path) -> None:
    boots = count_boots(pair)
    run_trial(pair, fault, tmp_path)
    assert count_boots(pair) == boots + resets
