"""The program role-check: ``SETTINGS_FILE``. It accepts HTTPS and plain HTTP on one port, and changes nothing.

Root observes the node, and reports through a pipe to an unprivileged process, which alone has the network socket.
"""

import http.client
import json
import os
import pwd
import socket
import ssl
import sys
import threading
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress
from dataclasses import asdict, dataclass
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

from tuchanka.base.memory_file import file_in_memory
from tuchanka.node.common.bounded_server import BoundedServer
from tuchanka.node.role_check.answers import OK, Role, decide_status, read_primary
from tuchanka.node.role_check.observer import Observer
from tuchanka.node.session import Session
from tuchanka.node.systemd import notify_systemd

HANDSHAKE = b"\x16"
"""The first byte of a TLS connection (RFC 8446, 5.1)."""
CLIENT_S, PEER_S = 5.0, 0.5
"""A client has ``CLIENT_S`` for its whole request, however slowly it sends."""
MOST_CLIENTS = 64
"""A further connection displaces the oldest."""
FRESH_S = 1.0
"""A node that has not heard from its server and from Corosync for so long is not sure."""
UNPRIVILEGED = "nobody"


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


class Reporter:
    """Writes the lines that the privileged process sends to the serving process."""

    def __init__(self, settings: Settings) -> None:
        self._files, self._versions = (Path(settings.certificate), Path(settings.key)), list[int]()

    def format_report(self, seen_at: float, role: Role) -> str:
        """Return the JSON line that tells the HTTP process the role polled at ``seen_at``.

        The line also has the TLS certificate and key if their files have changed since the last call.
        """
        versions = [file.stat().st_ctime_ns for file in self._files]
        pem = "".join(file.read_text(encoding="ascii") for file in self._files if versions != self._versions)
        self._versions = versions
        return json.dumps([seen_at, asdict(role), pem]) + "\n"


def _load_context(pem: str) -> ssl.SSLContext:
    """Return a TLS server context for a certificate and its key in ``pem``, without writing them to disk."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    with file_in_memory(pem.encode()) as descriptor:
        context.load_cert_chain(f"/proc/self/fd/{descriptor}")
    return context


class RoleServer(BoundedServer):
    """Answers the role checks of one instance."""

    allow_reuse_port = True  # a second process shares the port while the unit restarts: see restart.sh

    def __init__(self, settings: Settings) -> None:
        """Load the certificates, and listen for load balancers' role checks; the role is unknown at first."""
        self.settings, self.seen = settings, (0.0, Role())
        self._context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        self._context.load_cert_chain(settings.certificate, settings.key)
        self._trusted = ssl.create_default_context(cafile=settings.authority)
        super().__init__((settings.address, settings.port), MOST_CLIENTS, CLIENT_S)

    @property
    def role(self) -> Role:
        """The local server's last reported role; an unknown role if that report is older than ``FRESH_S`` seconds."""
        since, role = self.seen
        return role if time.monotonic() - since < FRESH_S else Role()

    def take_report(self, line: str) -> None:
        """Store the role, and any renewed certificate, from a JSON line of the privileged process."""
        seen_at, role, pem = json.loads(line)
        self.seen = (seen_at, Role(**role))
        if pem:
            try:
                self._context = _load_context(pem)
            except ssl.SSLError as error:  # for example, only one of the two files has been replaced yet
                sys.stderr.write(f"the previous certificate stays in use: {error}\n")

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Answer one connection, with TLS if the client begins with a handshake."""
        with suppress(OSError):  # load balancers reset their connections
            if request.recv(1, socket.MSG_PEEK) != HANDSHAKE:
                RoleHandler(request, client_address, self)
                return
            with self._context.wrap_socket(request, server_side=True) as encrypted:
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
        role = self.server.role
        self.send_response(decide_status(self.path, self.server.settings.node, role, self.server.ask_primary))
        body = json.dumps(role.to_document()).encode() if self.command == "GET" else b""
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_HEAD = do_OPTIONS = answer  # noqa: N815 - the names of http.server

    def log_message(self, *_: Any, **__: Any) -> None:
        """Log no request: every load balancer sends several each second."""


def _serve_unprivileged(server: RoleServer, reports: Iterator[str]) -> None:
    """Drop root, and serve role checks in a thread while feeding the server the ``reports``, until those end."""
    if os.geteuid() == 0:
        user = pwd.getpwnam(UNPRIVILEGED)
        os.setgroups([])
        os.setgid(user.pw_gid)
        os.setuid(user.pw_uid)
    for number, line in enumerate(reports):
        server.take_report(line)
        if number == 0:  # not earlier, or a primary would answer 503 at first
            threading.Thread(target=server.serve_forever, daemon=True).start()


def serve_roles(settings: Settings, looks: Iterable[tuple[float, Role]]) -> None:
    """Fork an unprivileged HTTP server, and pipe it each (time, role) of ``looks`` until either process ends.

    ``looks`` must not have opened its connections yet, or the child would inherit them.
    """
    server, reporter = RoleServer(settings), Reporter(settings)
    reading, writing = os.pipe()
    if os.fork() == 0:
        os.close(writing)
        _serve_unprivileged(server, os.fdopen(reading, encoding="utf-8"))
        return
    os.close(reading)
    server.server_close()
    with os.fdopen(writing, "w", buffering=1, encoding="utf-8") as pipe:
        for number, (seen_at, role) in enumerate(looks):
            pipe.write(reporter.format_report(seen_at, role))
            if number == 0:
                notify_systemd(b"READY=1")


def main() -> None:
    """Serve load balancers' HTTP checks of one instance's role; the argument is the JSON settings file."""
    settings = Settings(**json.loads(Path(sys.argv[1]).read_text(encoding="utf-8")))
    session = Session(settings.sockets, settings.server_port, "role-check")
    serve_roles(settings, Observer(settings.instance, settings.node, session).observe())
