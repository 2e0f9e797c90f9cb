"""The commands of the manual, copied as they stand."""

import os
import shlex
from pathlib import Path

import pytest

from tests.real.first_hour import Reader, commands, section
from tests.real.lab import CLUSTER, INSTANCE, NODES, RealLab, wait_for
from tests.real.network import confine

pytestmark = pytest.mark.lab


@pytest.fixture
def reader(disturbed: RealLab, tmp_path: Path) -> Reader:
    """In a folder that looks like a clone, whose commands are about the shared lab; root needs no sudo."""
    program = shlex.join(disturbed.argv())
    for name, line in {
        ".venv/bin/tuchanka": program,
        ".venv/bin/sudo": "",
    }.items():
        file = tmp_path / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f'#!/bin/sh\nexec {line} "$@"\n')
        file.chmod(0o755)
    path = f"PATH={tmp_path}/.venv/bin:{os.environ['PATH']}"
    return Reader(confine(None, "env", path, "sh", "-c"), tmp_path)


@pytest.mark.long
@pytest.mark.parametrize("primary", NODES)
def test_only_one_node_is_left(reader: Reader, lab: RealLab, primary: str):
    lost, left = NODES
    lab.run("switchover", INSTANCE, "--to", primary)
    lab.run("power-off", "witness", lost, left)
    lab.run("power-on", left)
    wait_for(lambda: lab.is_booted(left), "the boot", every=0.2)
    for _, command in commands(section("how-to/site-loss.md", "Run the last node without Pacemaker")):
        confirmed = command.replace("--standalone", "--standalone --yes")
        status, shown = reader.run(confirmed.replace("pg2", left).replace("shop", INSTANCE).replace("prod", CLUSTER))
        assert status == 0, shown
        if "--standalone" in command:
            lab.sql(left, "create table written_alone as select 1")
            assert any(
                f"on {left} " in problem and "accepts writes" in problem for problem in lab.state()["problems"]
            )
    assert lab.primary == left
    lab.sql(left, "drop table written_alone")
