"""The connections of a node's monitor: its own report, its peers' reports over mutual TLS, and ``/metrics``."""

import logging
import socket
import ssl
import threading
import time
from collections.abc import Callable, Collection
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from tuchanka.services.base import LAB_CA, TLS_CERTIFICATE, TLS_KEY
from tuchanka.services.monitor import PEER_PORT, REPORT_S, SOCKET

LOG = logging.getLogger(__name__)
CONNECT_S = 3.0
MOST_BYTES, MOST_CLIENTS = 4 << 20, 32
NEWS, NEWS_S = "tuchanka-news", 2.0
"""A client asks for the news by this protocol of ALPN, and for the report without a protocol."""
IP_FREEBIND = 15
"""Lets a server bind an address that the node gets only later in its boot. Source: ip(7)."""


def _receive(connection: socket.socket, seconds: float, *, until: bytes = b"") -> str:
    end, received = time.monotonic() + seconds, b""
    while len(received) < MOST_BYTES and (left_s := end - time.monotonic()) > 0:
        connection.settimeout(left_s)
        received += (part := connection.recv(1 << 16))
        if not part or (until and until in received):
            return received.decode(errors="replace")
    raise TimeoutError("the data did not end")


def read_own_report() -> str:
    """Return the output of the node's report script, or raise ``OSError``."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(CONNECT_S)
        connection.connect(SOCKET)
        return _receive(connection, REPORT_S)


def _make_context(*, is_server: bool, for_news: bool = False) -> ssl.SSLContext:
    """Load the certificates again when a file has changed, so that their renewal needs no restart."""
    stamps = tuple(Path(path).stat().st_ctime_ns for path in (LAB_CA, TLS_CERTIFICATE, TLS_KEY))
    return _load_context(stamps, is_server=is_server, for_news=for_news)


@lru_cache(maxsize=3)
def _load_context(_: tuple[int, ...], *, is_server: bool, for_news: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.verify_mode = ssl.CERT_REQUIRED
    context.load_verify_locations(LAB_CA)
    context.load_cert_chain(TLS_CERTIFICATE, TLS_KEY)
    if for_news:
        context.set_alpn_protocols([NEWS])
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


class NodeUnreachable(OSError):
    """Not even the other node's kernel has answered."""


def read_peer_news(own_address: str, address: str) -> str:
    """Return the news of another node, or raise ``OSError``."""
    context = _make_context(is_server=False, for_news=True)
    try:
        plain = socket.create_connection((address, PEER_PORT), NEWS_S, (own_address, 0))
    except ConnectionRefusedError:
        raise
    except OSError as error:
        raise NodeUnreachable from error
    with plain, context.wrap_socket(plain, server_hostname=address) as connection:
        return _receive(connection, CONNECT_S)


def answer_peer(read_report: Callable[[], str], read_news: Callable[[], str], plain: socket.socket) -> None:
    """Send the report or the news to a client that has a certificate of the deployment. No request is read."""
    context = _make_context(is_server=True, for_news=True)
    with context.wrap_socket(plain, server_side=True) as connection:
        connection.sendall((read_news if connection.selected_alpn_protocol() else read_report)().encode())


def answer_scrape(read_metrics: Callable[[], str], connection: socket.socket) -> None:
    """Answer one HTTP request; ``read_metrics`` returns nothing if there are no recent metrics."""
    request = _receive(connection, CONNECT_S, until=b"\r\n\r\n")
    status, body = "404 Not Found", b""
    if request.startswith(("GET /metrics ", "GET /metrics?")):
        body = read_metrics().encode()
        status = "200 OK" if body else "503 Service Unavailable"
    headers = f"Content-Type: text/plain; version=0.0.4; charset=utf-8\r\nContent-Length: {len(body)}"
    connection.sendall(f"HTTP/1.0 {status}\r\n{headers}\r\n\r\n".encode() + body)


def serve_clients(
    address: str, port: int, networks: Collection[str], answer: Callable[[socket.socket], None]
) -> None:
    """Answer the clients of these networks forever, and disconnect all others. Raises ``OSError``."""
    allowed = [IPv4Network(network, strict=False) for network in networks]
    places = threading.Semaphore(MOST_CLIENTS)

    def handle(connection: socket.socket, client: str) -> None:
        try:
            with connection:
                connection.settimeout(CONNECT_S)
                answer(connection)
        except OSError as error:
            LOG.info("%s got no answer on port %d: %s", client, port, error)
        finally:
            places.release()

    with socket.socket() as listener:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.setsockopt(socket.IPPROTO_IP, IP_FREEBIND, 1)
        listener.bind((address, port))
        listener.listen()
        while True:
            connection, (client, _) = listener.accept()
            if any(IPv4Address(client) in network for network in allowed) and places.acquire(blocking=False):
                threading.Thread(target=handle, args=(connection, client), daemon=True).start()
            else:
                connection.close()
