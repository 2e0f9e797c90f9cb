"""The commands of the manual, copied as they stand."""

import os
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.first_hour import Reader, commands, first_pages, section
from tests.real.lab import CLUSTER, INSTANCE, NODES, RealLab, wait_for
from tests.real.network import confine

pytestmark = pytest.mark.lab


@pytest.fixture
def host_network() -> Iterator[Path]:
    """A network namespace with only a loopback. All terminals share it, because one of them holds a tunnel."""
    argv = confine(None, "sh", "-c", "echo; exec cat")
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout
        assert holder.stdout.readline()
        yield Path(f"/proc/{holder.pid}/ns/net")


@pytest.fixture
def reader(disturbed: RealLab, host_network: Path, tmp_path: Path) -> Reader:
    """In a folder that looks like a clone, whose commands are about the shared lab; root needs no sudo."""
    program = shlex.join(disturbed.argv())
    for name, line in {
        ".venv/bin/tuchanka": program,
        ".venv/bin/sudo": "",
        "scripts/demo": f"{program} demo",
    }.items():
        file = tmp_path / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f'#!/bin/sh\nexec {line} "$@"\n')
        file.chmod(0o755)
    path = f"PATH={tmp_path}/.venv/bin:{os.environ['PATH']}"
    return Reader(confine(host_network, "env", path, "sh", "-c"), tmp_path)


@pytest.mark.long
def test_the_tutorial_and_connect(reader: Reader, lab: RealLab):
    lab.run("switchover", INSTANCE, "--to", NODES[0])
    try:
        reader.follow(first_pages().partition("## Remove the lab")[0])
    finally:
        lab.repair()
        for statement in ("drop database if exists shop", "drop role if exists app"):
            lab.sql(lab.primary, statement)
    by_vip, by_node = reader.seen[-2:]
    assert "| 192.168.89.103" in by_vip
    assert "| 192.168.89.12" in by_node


@pytest.mark.long
@pytest.mark.parametrize("primary", NODES)
def test_only_one_node_is_left(reader: Reader, lab: RealLab, primary: str):
    lost, left = NODES
    lab.run("switchover", INSTANCE, "--to", primary)
    lab.run("power-off", "witness", lost, left)
    lab.run("power-on", left)
    wait_for(lambda: lab.is_booted(left), "the boot", every=0.2)
    for _, command in commands(section("how-to/site-loss.md", "Run the last node without Pacemaker")):
        status, shown = reader.run(command.replace("pg2", left).replace("shop", INSTANCE).replace("prod", CLUSTER))
        assert status == 0, shown
        if "pg_promote" in command:
            lab.sql(left, "create table written_alone as select 1")
            assert any(
                f"on {left} " in problem and "accepts writes" in problem for problem in lab.state()["problems"]
            )
    assert lab.primary == left
    lab.sql(left, "drop table written_alone")
