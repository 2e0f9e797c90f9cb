"""The program role-check: ``SETTINGS_FILE``. It accepts HTTPS and plain HTTP on one port, and changes nothing."""

import http.client
import json
import socket
import socketserver
import ssl
import sys
import threading
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import lru_cache
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

from tuchanka.node.role_check.answers import OK, Role, decide_status, read_primary
from tuchanka.node.role_check.observer import Observer
from tuchanka.node.session import Session
from tuchanka.node.systemd import notify_systemd

HANDSHAKE = b"\x16"
"""The first byte of a TLS connection (RFC 8446, 5.1)."""
CLIENT_S, PEER_S = 5.0, 0.5


@dataclass(frozen=True, slots=True)
class Settings:
    """The settings file. ``peers`` are the addresses of the other nodes, whose checks have the same ``port``."""

    instance: str
    node: str
    address: str
    port: int
    peers: list[str]
    sockets: str
    server_port: int
    certificate: str
    key: str
    authority: str


def find_context(settings: Settings) -> ssl.SSLContext:
    """Return the context with the node's current certificate, which ``apply`` renews."""
    versions = tuple(Path(path).stat().st_ctime_ns for path in (settings.certificate, settings.key))
    return _load_context(settings.certificate, settings.key, versions)


@lru_cache(maxsize=1)
def _load_context(certificate: str, key: str, _versions: tuple[int, ...]) -> ssl.SSLContext:
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(certificate, key)
    return context


class RoleServer(socketserver.ThreadingTCPServer):
    """Answers each connection in a thread of its own."""

    # A second process shares the port while the unit restarts: see restart.sh.
    allow_reuse_address = allow_reuse_port = daemon_threads = True
    request_queue_size = 128

    def __init__(self, settings: Settings, observer: Observer) -> None:
        self.settings, self.observer = settings, observer
        self._trusted = ssl.create_default_context(cafile=settings.authority)
        super().__init__((settings.address, settings.port), RoleHandler)

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Answer one connection, with TLS if the client begins with a handshake."""
        with suppress(OSError):  # load balancers reset their connections
            request.settimeout(CLIENT_S)
            if request.recv(1, socket.MSG_PEEK) != HANDSHAKE:
                RoleHandler(request, client_address, self)
                return
            with find_context(self.settings).wrap_socket(request, server_side=True) as encrypted:
                RoleHandler(encrypted, client_address, self)

    def ask_primary(self) -> Role | None:
        """Return the role of the node that is the primary; ``None`` if no other node says that it is."""
        for peer in self.settings.peers:
            connection = http.client.HTTPSConnection(peer, self.settings.port, timeout=PEER_S, context=self._trusted)
            with closing(connection), suppress(OSError, http.client.HTTPException):  # that node is down
                connection.request("GET", "/primary")
                response = connection.getresponse()
                if response.status == OK:
                    return read_primary(json.load(response))
        return None


class RoleHandler(BaseHTTPRequestHandler):
    """Answers GET with a JSON document, and HEAD and OPTIONS with the status alone."""

    server: RoleServer
    server_version, sys_version = "role-check", ""

    def answer(self) -> None:
        """Send the status for the request's path."""
        role = self.server.observer.role
        self.send_response(decide_status(self.path, self.server.settings.node, role, self.server.ask_primary))
        body = json.dumps(role.to_document()).encode() if self.command == "GET" else b""
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_OPTIONS = answer  # noqa: N815 - the names of http.server

    def log_message(self, *_: Any, **__: Any) -> None:
        """Log no request: every load balancer sends several each second."""


def main() -> None:
    """Serve until the unit is stopped."""
    settings = Settings(**json.loads(Path(sys.argv[1]).read_text(encoding="utf-8")))
    observer = Observer(
        settings.instance, settings.node, Session(settings.sockets, settings.server_port, "role-check")
    )
    find_context(settings)  # an unusable certificate ends the program with a message
    observer.look()  # or a primary would answer 503 at first
    threading.Thread(target=RoleServer(settings, observer).serve_forever, daemon=True).start()
    notify_systemd(b"READY=1")
    observer.observe()
