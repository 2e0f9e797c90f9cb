"""The two processes of the role check, on loopback."""

import json
import os
import pwd
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from tests.patience import HANGS_S, state_of, until
from tests.topology.test_endpoint import ROUTED
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.secrets import authority, certificate_files, forget_certificates
from tuchanka.node.role_check import server
from tuchanka.topology.load import parse

PROGRAM = """
import json, sys, time
from tuchanka.node.role_check.server import Role, Settings, serve_roles
serve_roles(Settings(*json.loads(sys.argv[1])), ((time.monotonic(), Role()) for _ in sys.stdin))
"""


def has_socket(pid: int) -> bool:
    files = (file for file in Path(f"/proc/{pid}/fd").iterdir() if int(file.name) > 2)
    return any(str(file.readlink()).startswith("socket:") for file in files)


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_only_an_unprivileged_process_listens_and_it_presents_a_renewed_certificate(tmp_path: Path):
    state, topology = StateFolder(tmp_path), parse(ROUTED, "routed.toml")
    with socket.create_server(("127.0.0.1", 0)) as free:
        place = free.getsockname()
    certificate_files(state, topology, topology.machine("pg1"))
    files = (state.secrets / "pg1.pem", state.secrets / "pg1.key", authority(state, topology))
    settings = json.dumps(["shop", "pg1", *place, [], "", 0, *map(str, files)])

    def is_presented() -> bool:
        with suppress(ConnectionRefusedError):
            return ssl.get_server_certificate(place) == files[0].read_text()
        return False

    with subprocess.Popen([sys.executable, "-c", PROGRAM, settings], stdin=subprocess.PIPE, bufsize=0) as root:
        root.stdin.write(b"\n")
        until(is_presented, "the first certificate")
        child = int(Path(f"/proc/{root.pid}/task/{root.pid}/children").read_text())
        status = Path(f"/proc/{child}/status").read_text()
        assert "Uid:" + 4 * f"\t{pwd.getpwnam('nobody').pw_uid}" in status
        assert f"CapPrm:\t{0:016}" in status
        assert not has_socket(root.pid)
        forget_certificates(state, ["pg1"])
        certificate_files(state, topology, topology.machine("pg1"))
        root.stdin.write(b"\n")
        until(is_presented, "the renewed certificate")
    until(lambda: state_of(child) in {"", "Z"}, "the end of the serving process")


@pytest.fixture
def place(tmp_path: Path) -> Iterator[tuple[str, int]]:
    state, topology = StateFolder(tmp_path), parse(ROUTED, "routed.toml")
    certificate_files(state, topology, topology.machine("pg1"))
    files = (state.secrets / "pg1.pem", state.secrets / "pg1.key", authority(state, topology))
    with server.RoleServer(server.Settings("shop", "pg1", "127.0.0.1", 0, [], "", 0, *map(str, files))) as checks:
        threading.Thread(target=checks.serve_forever, args=(0.01,), daemon=True).start()
        yield checks.server_address
        checks.shutdown()


def test_a_further_client_displaces_the_oldest(place: tuple[str, int], monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(server, "CLIENT_S", 10 * HANGS_S)
    with ExitStack() as stack:
        oldest, *_, newest = (
            stack.enter_context(socket.create_connection(place, HANGS_S)) for _ in range(server.MOST_CLIENTS + 1)
        )
        newest.sendall(b"GET /primary HTTP/1.0\r\n\r\n")
        assert (newest.recv(12), oldest.recv(1)) == (b"HTTP/1.0 503", b"")


@pytest.mark.parametrize("start", [b"GET /", b"\x16\x03\x01\x3f\xff"])
def test_a_slow_request_ends(place: tuple[str, int], monkeypatch: pytest.MonkeyPatch, start: bytes):
    monkeypatch.setattr(server, "CLIENT_S", 0.3)

    def is_disconnected() -> bool:
        with suppress(ConnectionError):
            return not client.send(b"a")
        return True

    with socket.create_connection(place) as client:
        client.sendall(start)
        until(is_disconnected, "the disconnection")
