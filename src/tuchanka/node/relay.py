"""Lets new standbys reach a single server that listens only on the loopback interface, until the hand-over.

The server sees the node's own address as the client's, so no rule of pg_hba.conf for localhost applies. This file
runs by itself. Arguments: the node's address, the port, and the addresses of the standbys.
"""

import socket
import sys
from contextlib import suppress
from threading import Thread


def _forward(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):  # the standby reports a broken connection
        while data := source.recv(1 << 18):
            target.sendall(data)
    for connection in (source, target):
        with suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)


def _relay(client: socket.socket, address: str, port: int) -> None:
    with client, socket.create_connection(("127.0.0.1", port), source_address=(address, 0)) as server:
        answers = Thread(target=_forward, args=(server, client))
        answers.start()
        _forward(client, server)
        answers.join()


if __name__ == "__main__":
    listener = socket.create_server((sys.argv[1], int(sys.argv[2])))
    while True:
        accepted, (peer, _) = listener.accept()
        if peer in sys.argv[3:]:
            Thread(target=_relay, args=(accepted, *listener.getsockname())).start()
        else:
            accepted.close()
