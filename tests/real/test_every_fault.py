"""Every fault that this host can do, tried once on a pair of nodes."""

import json
from pathlib import Path

import pytest

from tests.real.lab import CLUSTER, UP_S, RealLab
from tuchanka.api.injecting import explain_unavailable
from tuchanka.machines.providers.registry import kind
from tuchanka.topology.load import load
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.targets import unfit

pytestmark = [pytest.mark.lab, pytest.mark.long]

TOPOLOGY = load(None)
# Those of services and of devices are tried where there is one: services/test_faults, test_routed, test_fencing.
FITTING = [fault for fault in CATALOGUE.values() if not unfit(fault, TOPOLOGY, TOPOLOGY.cluster(CLUSTER))]
LACKING = kind(TOPOLOGY.provider).missing()
POSSIBLE = [fault.name for fault in FITTING if not explain_unavailable(fault, LACKING)]
# Thawed after it was replaced, it may take a write before its watchdog ends it,
# see docs/reference/faults.md.
# A watchdog that never fires is all that the pair has, see docs/reference/faults.md#fencing.
MAY_FAIL = {"freeze-machine", "watchdog-dead-then-primary"}
MAKE_TWO_PRIMARIES = {"second-primary", "standby-promoted"}
"""These faults consist in starting a second primary by hand."""


def test_a_campaign_takes_every_possible_fault_by_default(lab: RealLab) -> None:
    catalogue = json.loads(lab.run("fault", "list", "--json").stdout)
    listed = {fault.name for fault in FITTING} & {fault["name"] for fault in catalogue if fault["available"]}
    planned = json.loads(lab.run("test", CLUSTER, "--dry-run", "--json").stdout)
    assert {trial["fault"] for trial in planned["trials"]} == listed == set(POSSIBLE)


@pytest.mark.parametrize("fault", POSSIBLE)
def test_every_fault_is_recovered_from(disturbed: RealLab, tmp_path: Path, fault: str) -> None:
    done = disturbed.run("test", CLUSTER, "--fault", fault, "--out", str(tmp_path), seconds=UP_S, status=None)
    assert done.returncode in {0, 1}, done.stderr
    (trial,) = json.loads((tmp_path / "summary.json").read_text())["trials"]
    assert trial["fault"] == fault
    # On the asynchronous pair commits may be lost, but none uncounted.
    assert not trial["uncounted"]
    if fault not in MAY_FAIL:
        assert fault in MAKE_TWO_PRIMARIES or not trial["dual_primary_s"]
        assert trial["recovered"], trial["problem"]
    assert done.returncode == (not trial["recovered"]), done.stderr
    assert disturbed.state()["problems"] == []
