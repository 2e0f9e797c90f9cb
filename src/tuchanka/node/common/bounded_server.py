"""A threading TCP server whose threads neither many nor slow clients can use up."""

import socket
import socketserver
import threading
import time
from contextlib import suppress
from typing import Any


def _disconnect(connection: socket.socket) -> None:
    with suppress(OSError):  # the client has gone already
        connection.shutdown(socket.SHUT_RDWR)


class BoundedServer(socketserver.ThreadingTCPServer):
    """Answers up to ``most_clients`` connections at once; each has ``client_s`` in all, however slowly it sends.

    A further client displaces the oldest, so that idle connections cannot lock others out. A subclass answers a
    connection in ``finish_request``.
    """

    allow_reuse_address = daemon_threads = True
    request_queue_size = 128

    def __init__(self, address: tuple[str, int], most_clients: int, client_s: float) -> None:
        self._most_clients, self._client_s = most_clients, client_s
        self._clients: dict[object, tuple[float, socket.socket]] = {}
        self._changed = threading.Condition()
        super().__init__(address, socketserver.BaseRequestHandler)

    def process_request(self, request: Any, client_address: Any) -> None:
        """Start a thread for the connection as soon as there is room for it."""
        with self._changed:
            if len(self._clients) >= self._most_clients:
                _disconnect(next(iter(self._clients.values()))[1])
            if not self._changed.wait_for(lambda: len(self._clients) < self._most_clients, self._client_s):
                self.shutdown_request(request)
                return
            self._clients[request] = (time.monotonic() + self._client_s, request.dup())  # TLS detaches the original
        super().process_request(request, client_address)

    def shutdown_request(self, request: Any) -> None:
        """Close the connection, and make room for the next client."""
        super().shutdown_request(request)
        with self._changed:
            if client := self._clients.pop(request, None):
                client[1].close()
            self._changed.notify()

    def service_actions(self) -> None:
        """Disconnect the clients whose time is over; ``serve_forever`` calls this at least twice a second."""
        with self._changed:
            for deadline, connection in self._clients.values():
                if time.monotonic() > deadline:
                    _disconnect(connection)
