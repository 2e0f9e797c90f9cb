"""What patroni-guard asks of the kernel, which is imitated here."""

import errno
import os
import signal
import socket
import struct
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import MagicMock, Mock, call

import pytest

from tuchanka.node.guard import node

VIP = "192.0.2.9"


@pytest.fixture
def system(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Mock:
    """Stands for the module ``os``; /proc has the processes of two instances."""
    processes = [("patroni", "shop"), ("postgres", "shop"), ("patroni", "other"), ("vip-manager", "vip-shop")]
    for pid, (name, unit) in enumerate(processes, 10):
        (tmp_path / f"proc/{pid}").mkdir(parents=True)
        (tmp_path / f"proc/{pid}/comm").write_text(f"{name}\n")
        (tmp_path / f"proc/{pid}/cgroup").write_text(f"0::/system.slice/{unit}\n")
    system = Mock(urandom=os.urandom, strerror=os.strerror, fork=Mock(return_value=42))
    system._exit.side_effect = SystemExit
    monkeypatch.setattr(node, "os", system)
    monkeypatch.setattr(node, "Path", lambda first, *rest: tmp_path.joinpath(first.lstrip("/"), *rest))
    return system


def test_the_probes_child_exits_at_once_and_is_reaped(system: Mock):
    system.fork.side_effect = [42, 0]
    assert node.find_trouble(".") == ""
    system.waitpid.assert_called_once_with(42, 0)
    with pytest.raises(SystemExit):
        node.find_trouble(".")


def test_a_failed_fork_is_trouble(system: Mock):
    system.fork.side_effect = OSError(errno.EAGAIN, "too many")
    assert node.find_trouble(".") == "cannot start a process (too many)"


@pytest.mark.parametrize("size", [10, node.PROBE_BYTES])
def test_a_disk_that_fails_only_when_data_is_flushed_is_trouble(
    system: Mock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int
):
    def fail(descriptor: int) -> None:
        raise OSError(errno.ENOSPC, f"no space for {os.fstat(descriptor).st_size}")

    monkeypatch.setattr(node, "PROBE_BYTES", size)
    system.fsync = fail
    assert node.find_trouble(".") == f"cannot write to {tmp_path} (no space for {size})"
    assert not (tmp_path / node.PROBE).exists()


@pytest.mark.parametrize(("free_for_wal", "has_room"), [(5, True), (4, False)])
def test_a_separate_wal_disk_needs_its_own_reserve(system: Mock, tmp_path: Path, free_for_wal: int, has_room: bool):
    (tmp_path / "pg_wal").symlink_to("wal")
    system.statvfs.side_effect = [Mock(f_bavail=free, f_blocks=100, f_frsize=4096) for free in (50, free_for_wal)]
    assert node.has_room(".") == has_room


def test_only_the_named_program_of_the_unit_gets_a_signal(system: Mock):
    assert [node.signal_program(unit, "patroni", signal.SIGTERM) for unit in ("shop", "vip-shop")] == [True, False]
    assert system.kill.mock_calls == [call(10, signal.SIGTERM)]


@pytest.mark.parametrize(("error", "fails"), [(0, False), (errno.ENODEV, False), (errno.EPERM, True)])
def test_vip_manager_is_killed_before_the_vip_is_removed_from_any_interface(
    system: Mock, monkeypatch: pytest.MonkeyPatch, error: int, fails: bool
):
    sockets = MagicMock(AF_INET=socket.AF_INET, inet_aton=socket.inet_aton, if_nameindex=lambda: [(1, ""), (7, "")])
    sockets.socket.return_value.__enter__.return_value = system
    system.recv.side_effect = [struct.pack("=16xi", -number) for number in (errno.EADDRNOTAVAIL, error)]
    monkeypatch.setattr(node, "socket", sockets)
    with pytest.raises(PermissionError, match=VIP) if fails else nullcontext():
        node.release_address(VIP, "vip-shop")
    assert system.mock_calls[0] == call.kill(13, signal.SIGKILL)
    requests = [struct.unpack("=4xH14xI4x4s", sent.args[0]) for sent in system.send.mock_calls]
    assert requests == [(21, interface, socket.inet_aton(VIP)) for interface in (1, 7)]
