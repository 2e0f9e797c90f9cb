"""The messages of the nodes' programs to systemd."""

import socket
from pathlib import Path

import pytest

from tuchanka.node.systemd import notify_systemd


def test_a_message_is_sent_only_under_systemd_and_never_waits(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("notify")
        monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
        notify_systemd(b"READY=1")
        monkeypatch.setenv("NOTIFY_SOCKET", "notify")
        for _ in range(1000):  # more than the socket's queue holds
            notify_systemd(b"WATCHDOG=1")
        assert manager.recv(100, socket.MSG_DONTWAIT) == b"WATCHDOG=1"
