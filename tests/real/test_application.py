"""The user's program as the client of a trial in a lab."""

import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from tests.measure.heartbeat.server import binaries
from tests.real.lab import CLUSTER, RealLab

PROGRAMS = binaries()
PSQL = shutil.which("psql", path=PROGRAMS) if PROGRAMS else None
pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.skipif(PSQL is None, reason="needs psql on the host")]
WRITE = "CREATE TABLE IF NOT EXISTS orders (); INSERT INTO orders DEFAULT VALUES"


def switch_over(lab: RealLab, out: Path, *options: str, status: int) -> dict[str, Any]:
    lab.run("test", CLUSTER, "--fault", "switchover", "--out", str(out), *options, status=status)
    (trial,) = json.loads((out / "summary.json").read_text())["trials"]
    assert isinstance(trial, dict)
    return trial


def test_a_probe_that_connects_each_time_recovers(disturbed: RealLab, tmp_path: Path) -> None:
    probe = f'PGCONNECT_TIMEOUT=2 {PSQL} -X "$DATABASE_URL" -c "{WRITE}"'
    trial = switch_over(disturbed, tmp_path / "out", "--probe", probe, "--max-lost", "0", status=0)
    assert trial["application"]["outage_s"] > 0
    assert {"application", "RPO"} <= {check["name"] for check in trial["checks"]}


def test_a_client_that_keeps_its_connection_fails_the_trial(disturbed: RealLab, tmp_path: Path) -> None:
    client = f"while echo \"{WRITE}; SELECT 'ok';\"; do sleep 0.1; done | {PSQL} -XAtq"
    trial = switch_over(disturbed, tmp_path / "out", "--client", client, "--max-outage", "10s", status=1)
    assert trial["reaction_s"] > 0
    assert (trial["application"]["started"], trial["application"]["recovered"]) == (True, False)
    assert "the application never came back" in trial["problems"]
