"""Faults of the built-in cluster, which is asynchronous and needs a command after a failover.

Each fault leaves another state to restore. test_every_fault has the remaining faults.
"""

from pathlib import Path

import pytest

from tests.real.lab import RealLab
from tests.real.pairs import run_trial

pytestmark = [pytest.mark.lab, pytest.mark.long]

FAULTS = {
    "power": "blackout",
    "network": "isolate-site",
    "resources": "data-disk-full",
    "storage": "pgdata-lost",
    "fencing": "sbd-hangs-then-primary",
    "double": "primary-during-restore",
    "people": "replay-paused-then-primary",
}


@pytest.mark.parametrize("fault", FAULTS.values())
def test_the_cluster_recovers(disturbed: RealLab, tmp_path: Path, fault: str) -> None:
    trial = run_trial(disturbed, fault, tmp_path)
    # Commits may be lost, but each of them is counted.
    assert not trial["uncounted"]
    assert not trial["dual_primary_s"]
    assert trial["recovered"], trial["failures"]
    assert disturbed.state()["problems"] == []
