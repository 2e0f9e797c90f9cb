"""Each way in which a service fails, tried once on the pair of the example."""

import json
from pathlib import Path

import pytest

from tests.real.lab import CLUSTER, INSTANCE, UP_S, wait_for
from tests.real.services.lab import LabWithServices
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.services import proxies

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

# The example has no proxies; test_routed tries their faults.
FAULTS = [fault.name for fault in CATALOGUE.values() if fault.family == "services" and fault not in proxies.FAULTS]
IN_EVERY_FAULT = ("accident", "standby-away", "total-loss")
# A service fails either alone or before the primary is lost. The other variant of each of these faults is tried.
OTHER_VARIANTS = (
    *("directory-hung", "kdc-off", "kdc-skewed", "store-off"),
    *("directory-off-then-primary", "kdc-hung-then-primary", "monitor-off-then-primary"),
)


@pytest.mark.parametrize("fault", [fault for fault in FAULTS if fault not in IN_EVERY_FAULT + OTHER_VARIANTS])
def test_every_fault_of_services_is_recovered_from(pair: LabWithServices, tmp_path: Path, fault: str) -> None:
    wait_for(lambda: not pair.run("archive", "status", INSTANCE, status=None).returncode, "a whole archive", every=5)
    pair.run("test", CLUSTER, "--fault", fault, "--out", str(tmp_path), seconds=UP_S)
    (trial,) = json.loads((tmp_path / "summary.json").read_text())["trials"]
    assert trial["fault"] == fault
    kept = {check["name"]: check["detail"] for check in trial["checks"] if check["outcome"] == "kept"}
    assert {"waiting log", "archive"} <= kept.keys()
    assert ("unhindered" in kept) == (CATALOGUE[fault].scope == "service")
    if fault == "store-corrupted":
        assert "has now been archived" in kept["archive"]
