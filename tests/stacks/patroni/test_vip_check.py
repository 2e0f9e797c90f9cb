"""What has vip-manager look again, run as it is, with programs in the place of etcd's and the machine's."""

import os
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from tests.stacks.patroni.clusters import changed, example
from tests.stepped_time import SteppedTime
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.node import vip_check
from tuchanka.stacks.patroni.render import VIP_CHECK

UNIT = "vip-manager@17-krogan2.service"


@pytest.fixture
def place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Give the program the environment of tuchanka2a, and return ``write_programs`` for its ``PATH``."""
    files = machine_files(example(), "tuchanka2a")
    assert "vip-check" in files[VIP_CHECK].content
    for line in files["/etc/patroni/17-krogan2.vip"].content.splitlines():
        if line.startswith("VIP_"):
            monkeypatch.setenv(*line.replace('"', "").split("=", 1))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setattr(sys, "argv", ["vip-check", UNIT])
    return partial(write_programs, tmp_path)


@pytest.fixture(autouse=True)
def time(monkeypatch: pytest.MonkeyPatch) -> SteppedTime:
    return SteppedTime(monkeypatch, vip_check)


def write_programs(folder: Path, leader: str | None, *, here: bool) -> None:
    """``leader`` is what etcd says, if it answers. The file ``told`` gets the arguments of systemctl."""
    programs = {
        "etcdctl": "exit 1" if leader is None else f"echo {leader}",
        "ip": "echo 2: host0 inet 192.168.98.103/24" if here else "",
        "systemctl": f'echo "$@" >> {folder}/told',
    }
    for name, does in programs.items():
        (folder / name).write_text(f"#!/bin/sh\n{does}\n")
        (folder / name).chmod(0o755)
    (folder / "told").touch()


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
    tmp_path: Path,
    place: Callable[..., None],
    capsys: pytest.CaptureFixture[str],
    *,
    leader: str | None,
    here: bool,
    again: bool,
) -> None:
    place(leader, here=here)
    assert vip_check.main() == 0
    assert (tmp_path / "told").read_text() == (f"try-restart {UNIT}\n" if again else "")
    assert (UNIT in capsys.readouterr().err) == again


def test_an_address_that_is_moving_gets_time(tmp_path: Path, place: Callable[..., None], time: SteppedTime) -> None:
    place("tuchanka2a", here=False)
    time.after_sleep = lambda: place("tuchanka2a", here=sum(time.sleeps) > 1)
    assert (vip_check.main(), (tmp_path / "told").read_text()) == (0, "")


def test_vip_manager_that_asks_patroni_all_the_time_needs_none() -> None:
    files = machine_files(changed(('profile = "default"', 'watchdog = "required"')), "tuchanka2a")
    assert not [path for path in files if "vip-check" in path or "check.conf" in path]
