"""What has vip-manager look again, run as it is, with programs in the place of etcd's and the machine's."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.stacks.patroni.clusters import changed, example
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.stacks.patroni.render import VIP_CHECK

WITHOUT_SLEEP = "import time; time.sleep = int; from tuchanka.node.vip_check import main; exit(main())"
UNIT = "vip-manager@17-krogan2.service"


def checked(folder: Path, leader: str | None, *, here: bool) -> str:
    """Run it on tuchanka2a, and return what it told systemd; ``leader``: what etcd says, if it answers."""
    programs = {
        "etcdctl": "exit 1" if leader is None else f"echo {leader}",
        "ip": "echo 2: host0 inet 192.168.98.103/24" if here else "",
        "systemctl": f'echo "$@" >> {folder}/told',
    }
    for name, does in programs.items():
        (folder / name).write_text(f"#!/bin/sh\n{does}\n")
        (folder / name).chmod(0o755)
    files = machine_files(example(), "tuchanka2a")
    assert "vip-check" in files[VIP_CHECK].content
    lines = files["/etc/patroni/17-krogan2.vip"].content.splitlines()
    settings = dict(line.replace('"', "").split("=", 1) for line in lines if line.startswith("VIP_"))
    environment = {"PATH": f"{folder}:{os.environ['PATH']}", **settings}
    subprocess.run([sys.executable, "-c", WITHOUT_SLEEP, UNIT], env=environment, check=True, capture_output=True)
    told = folder / "told"
    return told.read_text().strip() if told.exists() else ""


@pytest.mark.parametrize(
    ("leader", "here", "again"),
    [
        ("tuchanka2a", True, False),
        ("tuchanka2b", False, False),
        ("tuchanka2b", True, True),
        ("tuchanka2a", False, True),
        ("", True, True),
        (None, True, False),
    ],
)
def test_vip_manager_looks_again_where_the_address_is_not_with_the_primary(
    tmp_path: Path, leader: str | None, here: bool, again: bool
) -> None:
    assert checked(tmp_path, leader, here=here) == (f"try-restart {UNIT}" if again else "")


def test_vip_manager_that_asks_patroni_all_the_time_needs_none() -> None:
    files = machine_files(changed(('profile = "default"', 'watchdog = "required"')), "tuchanka2a")
    assert not [path for path in files if "vip-check" in path or "check.conf" in path]
