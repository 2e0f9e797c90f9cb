"""Follows the network interface that has the node's address, through the kernel's notifications (rtnetlink(7))."""

import errno
import select
import socket
import struct
import time
from collections.abc import Iterator

HEADER, LINK = struct.Struct("=IHHII"), struct.Struct("=4xiI")
"""``nlmsghdr``, and the index and the flags in ``ifinfomsg``; ``ifaddrmsg`` has its index in the same place."""
RTM_NEWLINK, RTM_NEWADDR, RTM_DELADDR, RTM_GETADDR = 16, 20, 21, 22
LINKS_AND_ADDRESSES, REQUEST_DUMP, IFA_LOCAL, IFF_LOWER_UP = 0x11, 0x301, 2, 0x10000


class Interface:
    """``has_link`` is true unless the kernel has reported the contrary."""

    def __init__(self, address: str) -> None:
        self.has_link, self._index = True, 0
        self._attribute = struct.pack("=HH", 8, IFA_LOCAL) + socket.inet_aton(address)
        self._kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
        self._kernel.bind((0, LINKS_AND_ADDRESSES))
        header = HEADER.pack(HEADER.size + 8, RTM_GETADDR, REQUEST_DUMP, 0, 0)
        self._kernel.send(header + struct.pack("=B7x", socket.AF_INET))

    def wait(self, seconds: float) -> bool:
        """Sleep until the interface's link or addresses change, and say whether that has happened in this time."""
        end = time.monotonic() + seconds
        while (left_s := end - time.monotonic()) > 0 and select.select([self._kernel], [], [], left_s)[0]:
            try:
                data = self._kernel.recv(1 << 16)
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                self.has_link = True  # notifications were dropped, so the state is unknown
                return False
            if sum(self._note_message(kind, body) for kind, body in _split_messages(data)):
                return True
        return False

    def _note_message(self, kind: int, body: bytes) -> bool:
        if kind not in {RTM_NEWLINK, RTM_NEWADDR, RTM_DELADDR}:
            return False
        index, flags = LINK.unpack_from(body)
        if kind == RTM_NEWADDR and self._attribute in body and index != self._index:
            self.has_link, self._index = True, index
        if kind == RTM_NEWLINK and index == self._index:
            self.has_link = bool(flags & IFF_LOWER_UP)
        return bool(index == self._index)


def _split_messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    while data:
        length, kind, *_ = HEADER.unpack_from(data)
        yield kind, data[HEADER.size : length]
        data = data[(length + 3) & ~3 :]
