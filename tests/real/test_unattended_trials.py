"""The recommended pair resets a node only if that node cannot withdraw."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import NODES, RealLab
from tests.real.pairs import RECOMMENDED, run_trial, start_pair

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]


@pytest.fixture(scope="module")
def pair(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    with start_pair(RECOMMENDED, tmp_path_factory.mktemp("pair")) as lab:
        yield lab


def count_boots(pair: RealLab) -> int:
    return sum(pair.supervisor_said(node).count("booted") for node in NODES)


@pytest.mark.parametrize(("fault", "resets"), [("network-outage", 0), ("cut-from-cluster", 0), ("kill-sbd", 1)])
def test_only_a_loss_of_quorum_spares_the_reset(pair: RealLab, fault: str, resets: int, tmp_path: Path) -> None:
    boots = count_boots(pair)
    trial = run_trial(pair, fault, tmp_path)
    assert (trial["recovered"], trial["unattended"], trial["lost"]) == (True, True, 0), trial["failures"]
    assert trial["redundancy_s"] > 0
    assert count_boots(pair) == boots + resets
