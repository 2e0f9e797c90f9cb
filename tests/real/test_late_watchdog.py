"""A lab whose watchdogs reset late: two primaries with timeouts for exact watchdogs, and none with its own."""

import json
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, UP_S, RealLab, new_lab
from tuchanka.topology.load import default_text

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

LATE = default_text().replace("[machine]\n", "[machine]\nwatchdog_factor = 4\n")
TRUSTING = LATE.replace("[timing]\n", "[timing]\nstonith_watchdog_timeout_ms = 4300\n")
"""What the profile had for every watchdog in the first release."""


def trial(lab: RealLab, out: Path, status: int) -> Any:
    done = lab.run("test", CLUSTER, "--fault", "sbd-hangs-then-primary", "--out", str(out), "--json", status=status)
    (found,) = json.loads(done.stdout)["trials"]
    sys.stdout.write(f"{ {key: found[key] for key in ('dual_primary_s', 'margin_s', 'reaction_s', 'lost')} }\n")
    return found


def test_the_overlap_ends_when_the_timeouts_allow_for_the_watchdog(watched: Watched, tmp_path: Path) -> None:
    assert watched
    file = tmp_path / "late.toml"
    file.write_text(TRUSTING)
    with new_lab() as lab:
        assert "can have two primaries" in lab.run("--topology", str(file), "check").stdout
        lab.run("--topology", str(file), "up", CLUSTER, seconds=UP_S)
        before = trial(lab, tmp_path / "before", status=1)
        assert before["margin_s"] < 0 < before["dual_primary_s"]
        lab.up()
        file.write_text(LATE)
        lab.run("--topology", str(file), "apply", "--yes", CLUSTER)
        after = trial(lab, tmp_path / "after", status=0)
        assert after["margin_s"] > 0 == after["dual_primary_s"]
