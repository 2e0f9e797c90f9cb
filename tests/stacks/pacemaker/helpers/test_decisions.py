"""Runs the decision tables of the agent's Perl files; ``decisions/Table.pm`` explains their form."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.patience import HANGS_S
from tests.stacks.pacemaker.helpers.node import SOURCES

TABLES = Path(__file__).with_name("decisions")


@pytest.mark.skipif(shutil.which("perl") is None, reason="no perl on this host")
@pytest.mark.parametrize("name", sorted(path.name for path in TABLES.glob("*.t")))
def test_the_agent_decides_as_its_table_says(name: str, tmp_path: Path):
    command = ["perl", f"-I{TABLES}", str(TABLES / name), str(SOURCES)]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False, timeout=HANGS_S)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")
