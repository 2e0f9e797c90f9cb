"""Ports of loopback for the servers of tests, which no other process is given meanwhile."""

import atexit
import socket
from collections import deque

MOST_RESERVED = 100
_reserved: deque[socket.socket] = deque()


def reserve_port() -> int:
    """Return a port that stays bound without listening, also while its server is down.

    Linux offers a bound port to nobody who asks for any port. A server that sets ``SO_REUSEADDR`` can listen on it.
    """
    holder = socket.socket()
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    _reserved.append(holder)
    _release_ports(keep=MOST_RESERVED)
    return int(holder.getsockname()[1])


@atexit.register
def _release_ports(keep: int = 0) -> None:
    while len(_reserved) > keep:
        _reserved.popleft().close()
