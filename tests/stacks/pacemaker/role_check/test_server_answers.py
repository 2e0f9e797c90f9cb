"""What the role check answers on loopback, and what each of its two processes does."""

import io
import json
import socket
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import asdict, replace
from http.client import HTTPConnection, HTTPResponse, HTTPSConnection
from pathlib import Path
from unittest.mock import MagicMock, Mock, call

import pytest

from tests.patience import HANGS_S
from tests.stepped_time import SteppedTime
from tuchanka.node.role_check import server
from tuchanka.node.role_check.answers import Role
from tuchanka.node.role_check.server import Reporter, RoleServer, Settings

PRIMARY, STANDBY = Role("primary", True, 9, {"pg1": "sync"}), Role("replica", True, 7)


def certify(folder: Path) -> Settings:
    """Return settings with a new certificate that is its own authority."""
    certificate, key = str(folder / "tls.pem"), str(folder / "tls.key")
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=pg -addext subjectAltName=IP:127.0.0.1,IP:127.0.0.2"
    subprocess.run([*request.split(), "-out", certificate, "-keyout", key], check=True, capture_output=True)
    return Settings("shop", "pg1", "127.0.0.1", 0, [], "", 0, certificate, key, certificate)


@pytest.fixture(scope="module")
def settings(tmp_path_factory: pytest.TempPathFactory) -> Settings:
    return certify(tmp_path_factory.mktemp("tls"))


@pytest.fixture(autouse=True)
def time(monkeypatch: pytest.MonkeyPatch) -> SteppedTime:
    monkeypatch.setattr(server, "PEER_S", HANGS_S)
    return SteppedTime(monkeypatch, server)


@contextmanager
def serving(settings: Settings, role: Role) -> Iterator[RoleServer]:
    with RoleServer(settings) as checks:
        checks.take_report(json.dumps([server.time.monotonic(), asdict(role), ""]))
        threading.Thread(target=checks.serve_forever, args=(0.005,), daemon=True).start()
        try:
            yield checks
        finally:
            checks.shutdown()


def ask(checks: RoleServer, path: str, verb: str = "GET", *, has_tls: bool = False) -> tuple[HTTPResponse, bytes]:
    place, trusted = checks.server_address, ssl.create_default_context(cafile=checks.settings.authority)
    with closing(HTTPSConnection(*place, context=trusted) if has_tls else HTTPConnection(*place)) as connection:
        connection.request(verb, path)
        with connection.getresponse() as response:
            return response, response.read()


@pytest.mark.parametrize("has_tls", [False, True])
def test_get_has_a_document_and_options_only_the_status(settings: Settings, has_tls: bool):
    with serving(settings, PRIMARY) as checks:
        response, body = ask(checks, "/primary", has_tls=has_tls)
        assert (response.status, json.loads(body)["role"]) == (200, "primary")
        assert [*map(response.getheader, ("Content-Type", "Content-Length"))] == ["application/json", str(len(body))]
        response, body = ask(checks, "/replica", "OPTIONS", has_tls=has_tls)
        assert (response.status, body) == (503, b"")


def test_a_primary_whose_observer_hangs_is_not_confirmed(settings: Settings, time: SteppedTime):
    with serving(settings, PRIMARY) as checks:
        time.now += server.FRESH_S
        response, body = ask(checks, "/primary")
    assert (response.status, json.loads(body)["role"]) == (503, "unknown")


@pytest.mark.parametrize(("peer", "status"), [(PRIMARY, 200), (replace(PRIMARY, is_confirmed=False), 503)])
def test_a_standby_is_synchronous_if_a_confirmed_primary_says_so(settings: Settings, peer: Role, status: int):
    with serving(replace(settings, address="127.0.0.2"), peer) as other, socket.socket() as stopped:
        port = other.server_address[1]
        stopped.bind(("127.0.0.3", port))
        with serving(replace(settings, port=port, peers=["127.0.0.3", "127.0.0.2"]), STANDBY) as checks:
            assert ask(checks, "/sync")[0].status == status


def test_a_renewed_certificate_is_sent_once_and_used_if_it_fits_its_key(
    settings: Settings, tmp_path: Path, time: SteppedTime, capsys: pytest.CaptureFixture[str]
):
    renewed = certify(tmp_path)
    reporter = Reporter(renewed)
    with serving(settings, PRIMARY) as checks:
        checks.take_report(Reporter(replace(renewed, key=settings.key)).format_report(time.now, PRIMARY))
        assert ssl.get_server_certificate(checks.server_address) == Path(settings.certificate).read_text()
        for has_key in (True, False):
            report = reporter.format_report(time.now, PRIMARY)
            assert ("PRIVATE KEY" in report) == has_key
            checks.take_report(report)
            assert ssl.get_server_certificate(checks.server_address) == Path(renewed.certificate).read_text()
    assert capsys.readouterr().err.count("the previous certificate stays in use") == 1


def test_a_client_is_dropped_if_no_thread_ends(settings: Settings, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(server, "MOST_CLIENTS", 1)
    monkeypatch.setattr(server, "CLIENT_S", 0)
    monkeypatch.setattr(threading.Thread, "start", start := Mock())
    with RoleServer(settings) as checks, ExitStack() as stack:
        first, second = map(stack.enter_context, socket.socketpair())
        stack.callback(checks.shutdown_request, first)
        for request in (first, second):
            checks.process_request(request, None)
        assert (start.call_count, second.fileno()) == (1, -1)


@pytest.fixture
def process(monkeypatch: pytest.MonkeyPatch) -> MagicMock:
    """Records the calls to the system, the server and systemd in their order. The pipe's ends are 3 and 4."""
    process = MagicMock()
    process.pipe.return_value = (3, 4)
    process.getpwnam.return_value = Mock(pw_uid=65534, pw_gid=65533)
    for name in ("os", "pwd", "threading"):
        monkeypatch.setattr(server, name, process)
    monkeypatch.setattr(server, "RoleServer", lambda _: process)
    monkeypatch.setattr(server, "notify_systemd", process.notify)
    return process


@pytest.mark.parametrize("user", [0, 1000])
def test_the_child_gives_up_root_and_has_a_role_before_it_serves(process: MagicMock, settings: Settings, user: int):
    process.fork.return_value, process.geteuid.return_value = 0, user
    process.fdopen.return_value = io.StringIO("first\nsecond\n")
    server.serve_roles(settings, [])
    dropping = [call.getpwnam("nobody"), call.setgroups([]), call.setgid(65533), call.setuid(65534)]
    assert process.mock_calls[2:] == [
        *(call.close(4), call.fdopen(3, encoding="utf-8"), call.geteuid(), *([] if user else dropping)),
        call.take_report("first\n"),
        *call.Thread(target=process.serve_forever, daemon=True).start().call_list(),
        call.take_report("second\n"),
    ]


def test_root_closes_the_socket_and_is_ready_after_its_first_report(
    process: MagicMock, settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    (tmp_path / "shop.json").write_text(json.dumps(asdict(settings)))
    monkeypatch.setattr(sys, "argv", ["role-check", str(tmp_path / "shop.json")])
    monkeypatch.setattr(server, "Session", Mock())
    monkeypatch.setattr(server, "Observer", lambda *_: Mock(observe=lambda: [(1, STANDBY), (2, PRIMARY)]))
    process.fork.return_value = 42
    process.fdopen.return_value.__enter__.return_value = process
    server.main()
    steps = [name for name, *_ in process.mock_calls if not name.startswith("fdopen")]
    assert steps == ["pipe", "fork", "close", "server_close", "write", "notify", "write"]
    assert [json.loads(line.args[0])[1]["name"] for line in process.write.mock_calls] == ["replica", "primary"]
    assert (process.close.call_args, process.notify.call_args) == (call(3), call(b"READY=1"))
