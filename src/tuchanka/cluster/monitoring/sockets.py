"""The connections of a node's monitor: its own report, its peers' reports over mutual TLS, and ``/metrics``."""

import logging
import socket
import ssl
import sys
import time
from collections.abc import Callable, Collection
from functools import lru_cache
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Any

from tuchanka.node.common.bounded_server import BoundedServer
from tuchanka.node.observer.answer import SCRAPE_S, WORKLOAD, scrape_exporters
from tuchanka.services.base import LAB_CA, TLS_CERTIFICATE, TLS_KEY
from tuchanka.services.monitor import PEER_PORT, REPORT_S, SOCKET
from tuchanka.topology.monitoring import Metrics

LOG = logging.getLogger(__name__)
CONNECT_S, LOOPBACK = 3.0, "127.0.0.1"
MOST_BYTES, MOST_CLIENTS = 4 << 20, 32
NEWS, NEWS_S = "tuchanka-news", 2.0
"""A client asks for the news or the ``WORKLOAD`` by a protocol of ALPN, and for the report without a protocol."""
IP_FREEBIND = 15
"""The socket option of ip(7), which Python 3.11 does not name."""


def _receive(connection: socket.socket, seconds: float) -> str:
    """Return all that the other side sends, or raise ``TimeoutError`` if that is too slow or too long."""
    end, received = time.monotonic() + seconds, b""
    while len(received) < MOST_BYTES and (left_s := end - time.monotonic()) > 0:
        connection.settimeout(left_s)
        received += (part := connection.recv(1 << 16))
        if not part:
            return received.decode(errors="replace")
    raise TimeoutError("the data did not end")


def read_own_report() -> str:
    """Return the output of the node's report script, or raise ``OSError``."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(CONNECT_S)
        connection.connect(SOCKET)
        return _receive(connection, REPORT_S)


def _make_context(*protocols: str, is_server: bool) -> ssl.SSLContext:
    """Return a mutual TLS context that offers these protocols of ALPN; changed certificates are reloaded."""
    stamps = tuple(Path(path).stat().st_ctime_ns for path in (LAB_CA, TLS_CERTIFICATE, TLS_KEY))
    return _load_context(stamps, protocols, is_server=is_server)


@lru_cache(maxsize=4)
def _load_context(_: tuple[int, ...], protocols: tuple[str, ...], *, is_server: bool) -> ssl.SSLContext:
    """Return a cached mutual TLS context; the first argument, the certificates' change times, only keys the cache."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(LAB_CA)
    context.load_cert_chain(TLS_CERTIFICATE, TLS_KEY)
    if protocols:
        context.set_alpn_protocols(protocols)
    if is_server:
        context.num_tickets = 0  # no client resumes a session
    return context


def read_peer_report(own_address: str, address: str) -> str:
    """Return the report of another node, or raise ``OSError``."""
    with (
        socket.create_connection((address, PEER_PORT), CONNECT_S, (own_address, 0)) as plain,
        _make_context(is_server=False).wrap_socket(plain, server_hostname=address) as connection,
    ):
        return _receive(connection, REPORT_S + CONNECT_S)


def read_peer_workload(own_address: str, address: str) -> str:
    """Return the output of another machine's exporters, or raise ``OSError``; the previous release has none."""
    with (
        socket.create_connection((address, PEER_PORT), NEWS_S, (own_address, 0)) as plain,
        _make_context(WORKLOAD, is_server=False).wrap_socket(plain, server_hostname=address) as connection,
    ):
        return _receive(connection, SCRAPE_S + 1) if connection.selected_alpn_protocol() else ""


class NodeUnreachable(OSError):
    """Not even the other node's kernel has answered."""


def read_peer_news(own_address: str, address: str) -> str:
    """Return a peer monitor's status; raise ``NodeUnreachable`` if its host is silent, else any ``OSError``."""
    context = _make_context(NEWS, is_server=False)
    try:
        plain = socket.create_connection((address, PEER_PORT), NEWS_S, (own_address, 0))
    except ConnectionRefusedError:
        raise
    except OSError as error:
        raise NodeUnreachable from error
    with plain, context.wrap_socket(plain, server_hostname=address) as connection:
        return _receive(connection, CONNECT_S)


class MonitorServer(BoundedServer):
    """Answers the clients of some networks, and disconnects all others. Raises ``OSError`` if it can't listen."""

    def __init__(self, address: tuple[str, int], networks: Collection[str], client_s: float) -> None:
        self._networks = [IPv4Network(network, strict=False) for network in networks]
        super().__init__(address, MOST_CLIENTS, client_s)

    def server_bind(self) -> None:
        """Bind the address, even if the node gets it only later in its boot."""
        self.socket.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
        super().server_bind()

    def verify_request(self, request: Any, client_address: Any) -> bool:
        """Say whether the client is in one of the networks."""
        return any(IPv4Address(client_address[0]) in network for network in self._networks)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Log a failed connection in one line, and any other error with its traceback."""
        error = sys.exception()
        port, is_bug = self.server_address[1], not isinstance(error, OSError)
        LOG.info("%s got no answer on port %d: %s", client_address[0], port, error, exc_info=is_bug)


class PeerServer(MonitorServer):
    """Serves this node's report, news and workload to the monitors at the addresses of ``peers``."""

    def __init__(
        self, address: str, peers: Collection[str], read_report: Callable[[], str], read_news: Callable[[], str]
    ) -> None:
        self._answers = {None: read_report, NEWS: read_news, WORKLOAD: scrape_exporters}
        super().__init__((address, PEER_PORT), peers, REPORT_S + 2 * CONNECT_S)

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Send a client with a certificate of the deployment what it asks for by ALPN; no request is read."""
        request.settimeout(CONNECT_S)
        with _make_context(NEWS, WORKLOAD, is_server=True).wrap_socket(request, server_side=True) as connection:
            connection.sendall(self._answers[connection.selected_alpn_protocol()]().encode())


class MetricsServer(MonitorServer):
    """Serves ``/metrics`` to the node itself and to the client networks; ``read_metrics`` may return nothing."""

    def __init__(self, metrics: Metrics, read_metrics: Callable[[], str]) -> None:
        self.read_metrics = read_metrics
        address = "" if metrics.client_networks else LOOPBACK
        super().__init__((address, metrics.port), [LOOPBACK, *metrics.client_networks], SCRAPE_S + 3 * CONNECT_S)

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Answer one HTTP request."""
        _MetricsHandler(request, client_address, self)


class _MetricsHandler(BaseHTTPRequestHandler):
    server: MetricsServer
    server_version, sys_version = "tuchanka", ""

    def do_GET(self) -> None:
        """Send the metrics, or the status 503 if there are no recent ones."""
        status, body = HTTPStatus.NOT_FOUND, b""
        if self.path.partition("?")[0] == "/metrics":
            body = self.server.read_metrics().encode()
            status = HTTPStatus.OK if body else HTTPStatus.SERVICE_UNAVAILABLE
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any, **__: Any) -> None:
        """Log no request."""
