"""How long a command keeps pooled clients paused if it stalls or is killed, and which proxies it leaves out."""

import asyncio
import itertools
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.patience import HANGS_S, until
from tests.services import pausing_command
from tuchanka.base.errors import SwitchoverRefused
from tuchanka.cluster import proxies
from tuchanka.node.proxy.lease import Lease
from tuchanka.node.proxy.names import LEASE_S

PROXIES, LEASE = ("proxy1", "proxy2"), "proxy-lease-shop"
SYSTEMCTL = """#!/bin/sh
cd "${{0%/*}}"
case "$*" in is-active*pgbouncer*) {} ;; is-active*) exit 3 ;; start*) touch paused ;; esac
"""


def set_pooler_state(folder: Path, script: str) -> None:
    """Have ``systemctl is-active`` run this script for PgBouncer."""
    folder.mkdir(exist_ok=True)
    (folder / "systemctl").write_text(SYSTEMCTL.format(script))
    (folder / "systemctl").chmod(0o755)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    for proxy in PROXIES:
        set_pooler_state(tmp_path / proxy, "true")
    return tmp_path


@contextmanager
def start_command(root: Path, stall_s: float) -> Iterator[tuple[subprocess.Popen[bytes], Lease]]:
    argv = [sys.executable, "-m", pausing_command.__name__, root, str(stall_s)]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, cwd=Path(__file__).parents[2]) as command:
        try:
            assert command.stdout.readline() == b"paused\n"
            lease = root / "proxy1" / LEASE
            created = lease.stat().st_mtime_ns
            until(lambda: lease.stat().st_mtime_ns != created, "a renewal")
            yield command, Lease(str(lease))
        finally:
            command.kill()


def list_paused(root: Path) -> list[str]:
    async def pause() -> list[str]:
        async with pausing_command.pause_clients(root):
            return [proxy for proxy in PROXIES if (root / proxy / "paused").exists()]

    return asyncio.run(pause())


@pytest.mark.slow
def test_the_lease_outlasts_a_stalled_command_but_not_a_killed_command(root: Path):
    with start_command(root, 10 * HANGS_S) as (command, lease):
        command.send_signal(signal.SIGSTOP)
        for _ in range(round(10 * (LEASE_S + 1))):
            assert lease.measure_remaining() > 0
            time.sleep(0.1)
        command.kill()
        until(lambda: lease.measure_remaining() < 0, "the end of the lease")


@pytest.mark.slow
def test_the_lease_ends_if_the_command_stays_stalled(root: Path):
    with start_command(root, 0.5) as (command, lease):
        command.send_signal(signal.SIGSTOP)
        until(lambda: lease.measure_remaining() < 0, "the end of the lease")


def test_a_command_that_has_stalled_during_the_pause_does_not_go_on(root: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(proxies, "time", Mock(monotonic=itertools.count(step=proxies.STALL_S).__next__))
    with pytest.raises(SwitchoverRefused, match="this command stalled for 15 s"):
        list_paused(root)
    assert not [*root.glob(f"*/{LEASE}")]


def test_a_slow_proxy_is_paused_too(root: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(proxies, "FIRST_TRY_S", 0.1)
    set_pooler_state(root / "proxy2", "sleep 0.2")
    assert list_paused(root) == [*PROXIES]


@pytest.mark.parametrize("script", ["sleep 600", "exit 1"], ids=["no answer", "systemd fails"])
def test_a_proxy_in_an_unknown_state_prevents_the_work_unless_its_machine_is_lost(
    root: Path, monkeypatch: pytest.MonkeyPatch, script: str
):
    monkeypatch.setattr(proxies, "FIRST_TRY_S", 0.1)
    set_pooler_state(root / "proxy2", script)
    with monkeypatch.context() as patch:
        patch.setattr(proxies, "SECOND_TRY_S", 0.1)
        with pytest.raises(SwitchoverRefused, match=r"the proxy on proxy\d is too slow"):
            list_paused(root)
    assert not [*root.glob("*/paused")]
    (root / "proxy2/lost").touch()
    assert list_paused(root) == ["proxy1"]


def test_a_stopped_pooler_is_left_out(root: Path):
    set_pooler_state(root / "proxy2", "exit 3")
    assert list_paused(root) == ["proxy1"]
