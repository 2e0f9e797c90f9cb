"""Nodes that start at once form their membership before a quorum device registers."""

import asyncio
import os
import subprocess
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tuchanka.stacks.pacemaker.operate.control import start_units

SYSTEMCTL = 'echo "$*" >> "$LOG"'
QUORUMTOOL = """\
count=$(($(grep -c asked "$LOG") < 2 ? 1 : 2))
echo "asked: $count" >> "$LOG"; echo "Nodes:            $count"; exit 2"""


@pytest.mark.parametrize(
    ("members", "before"),
    [(1, []), (2, ["start corosync", "asked: 1", "asked: 1", "asked: 2"])],
    ids=["alone", "pair"],
)
def test_the_quorum_device_starts_after_the_membership(tmp_path: Path, members: int, before: list[str]):
    for name, script in {"systemctl": SYSTEMCTL, "corosync-quorumtool": QUORUMTOOL}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    node, log = AsyncMock(), tmp_path / "log"
    asyncio.run(start_units(node, "corosync", "corosync-qdevice", members=members))
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "LOG": str(log)}
    subprocess.run(node.run.call_args.args[0], env=environment, check=True)
    assert log.read_text().splitlines() == [*before, "start corosync corosync-qdevice"]
