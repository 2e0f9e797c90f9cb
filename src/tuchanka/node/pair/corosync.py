"""The binding of Corosync's libraries: the quorum, memberships, the witness's vote, and messages to the peer.

A call blocks while Corosync hangs; the watchdog of the keeper's unit ends that wait.
Sources: quorum_overview(3), votequorum_getinfo(3), cpg_overview(3).
"""

import ctypes
import sys
from dataclasses import dataclass

from tuchanka.node.pair.host import Host

U32, U64, POINTER = ctypes.c_uint32, ctypes.c_uint64, ctypes.c_void_p
OK, DISPATCH_ALL, AGREED, CURRENT_AND_CHANGES = 1, 2, 2, 3
FLAGS, VOTE_IS_CAST = 7, 128 | 256
QNETD_PORT = 5403
LIBQUORUM = "libquorum.so.5"


class CorosyncUnavailable(Exception):
    """Corosync does not run, or does not accept the keeper yet."""


@dataclass(frozen=True, slots=True)
class Standing:
    """What a ticket is bound to: the socket to corosync-qnetd, the quorum losses, and the lone memberships."""

    session: str
    losses: int
    lone_rings: int


class RingId(ctypes.Structure):
    """Identifies a membership: votequorum_ring_id_t."""

    _fields_ = (("node", U32), ("sequence", U64))


class Quorum:
    """Asks for the quorum without joining a group, and connects again after Corosync has restarted."""

    def __init__(self) -> None:
        self._library = ctypes.CDLL(LIBQUORUM)
        self._handle: ctypes.c_uint64 | None = None

    def is_quorate(self) -> bool | None:
        """Say whether this node is in the partition with quorum; ``None`` if Corosync does not run."""
        answer = ctypes.c_int()
        if self._handle is None:
            handle = U64()
            if self._library.quorum_initialize(ctypes.byref(handle), None, ctypes.byref(answer)) != OK:
                return None
            self._handle = handle
        if self._library.quorum_getquorate(self._handle, ctypes.byref(answer)) == OK:
            return bool(answer.value)
        self._library.quorum_finalize(self._handle)
        self._handle = None
        return None


class Corosync:
    """A member of one process group. Connecting, and taking in events, can raise ``CorosyncUnavailable``."""

    def __init__(self, group: str) -> None:
        self.members, self.quorate, self.losses, self.lone_rings = 0, False, 0, 0
        self.coming_members = 0
        """Known sooner than ``members``: while Corosync waits for the quorum device's vote in the new membership."""
        self._ring = RingId()
        self._mail: list[str] = []
        self._host, self._session = Host(), ""
        self._quorum, self._votes, self._cpg = map(ctypes.CDLL, (LIBQUORUM, "libvotequorum.so.8", "libcpg.so.4"))
        self._of_quorum, self._of_votes, self._of_cpg, self._node = U64(), U64(), U64(), U32()
        self._callbacks = (
            ctypes.CFUNCTYPE(None, U64, U32, U64, U32, POINTER)(self._note_quorum),
            ctypes.CFUNCTYPE(None, U64, POINTER, U32, U32, POINTER, ctypes.c_size_t)(self._note_message),
            ctypes.CFUNCTYPE(None, U64, U64, RingId, U32, POINTER)(self._note_ring),
        )
        on_quorum, on_message, on_ring = (ctypes.cast(callback, POINTER) for callback in self._callbacks)
        table = POINTER * 3
        of_quorum, of_cpg, of_votes = table(on_quorum), table(on_message), table(0, 0, on_ring)
        name = ctypes.create_string_buffer(len(group).to_bytes(4, sys.byteorder) + group.encode(), 132)
        descriptors = ctypes.c_int(), ctypes.c_int(), ctypes.c_int()
        _require(self._quorum.quorum_initialize(ctypes.byref(self._of_quorum), of_quorum, ctypes.byref(U32())))
        _require(self._quorum.quorum_trackstart(self._of_quorum, CURRENT_AND_CHANGES))
        _require(self._quorum.quorum_fd_get(self._of_quorum, ctypes.byref(descriptors[0])))
        _require(self._votes.votequorum_initialize(ctypes.byref(self._of_votes), of_votes))
        _require(self._votes.votequorum_trackstart(self._of_votes, U64(), CURRENT_AND_CHANGES))
        _require(self._votes.votequorum_fd_get(self._of_votes, ctypes.byref(descriptors[2])))
        _require(self._cpg.cpg_initialize(ctypes.byref(self._of_cpg), of_cpg))
        _require(self._cpg.cpg_local_get(self._of_cpg, ctypes.byref(self._node)))
        _require(self._cpg.cpg_join(self._of_cpg, name))
        _require(self._cpg.cpg_fd_get(self._of_cpg, ctypes.byref(descriptors[1])))
        self.descriptors = [descriptor.value for descriptor in descriptors]

    def follow_quorum(self) -> None:
        """Take in every event of the quorum, since a loss may last only a few milliseconds."""
        _require(self._quorum.quorum_dispatch(self._of_quorum, DISPATCH_ALL))
        _require(self._votes.votequorum_dispatch(self._of_votes, DISPATCH_ALL))

    def receive(self) -> list[str]:
        """Follow the quorum, and return the peer's new messages."""
        self.follow_quorum()
        _require(self._cpg.cpg_dispatch(self._of_cpg, DISPATCH_ALL))
        mail, self._mail = self._mail, []
        return mail

    def send(self, text: str) -> None:
        """Send a message to the peer. The message may be lost, which the protocol allows for."""
        data = ctypes.create_string_buffer(text.encode())
        vector = (ctypes.c_size_t * 2)(ctypes.addressof(data), len(data) - 1)
        self._cpg.cpg_mcast_joined(self._of_cpg, AGREED, vector, 1)

    def close(self) -> None:
        """Leave the group, and disconnect."""
        self._cpg.cpg_finalize(self._of_cpg)
        self._votes.votequorum_finalize(self._of_votes)
        self._quorum.quorum_finalize(self._of_quorum)

    def has_vote(self) -> bool:
        """Say whether the quorum device's vote is cast in the present membership."""
        info = (U32 * 80)()
        status: int = self._votes.votequorum_getinfo(self._of_votes, self._node, info)
        return status == OK and info[FLAGS] & VOTE_IS_CAST == VOTE_IS_CAST

    def cast_vote(self, *, vote: bool) -> None:
        """Vote in place of corosync-qdevice. The vote expires unless it is repeated, and so may a refused call be."""
        self._votes.votequorum_qdevice_poll(self._of_votes, b"Qdevice", int(vote), self._ring)

    def read_standing(self) -> Standing | None:
        """Return what a ticket is bound to now; ``None`` without a connection to the witness."""
        if not (session := self.find_session()):
            return None
        self.follow_quorum()
        return Standing(session, self.losses, self.lone_rings)

    def find_session(self) -> str:
        """Return corosync-qdevice's socket to the witness. The long list of all sockets is read rarely."""
        if self._host.is_still_open(self._session):
            return self._session
        held = self._host.list_sockets(self._host.find_qdevice())
        if held and self._session not in held:
            self._session = min(held.intersection(self._host.list_connections(QNETD_PORT)), default="")
        return self._session if self._session in held else ""

    def _note_quorum(self, _handle: int, quorate: int, _ring: int, members: int, _list: int) -> None:
        self.members, self.quorate, self.losses = members, bool(quorate), self.losses + (not quorate)

    def _note_ring(self, _handle: int, _context: int, ring: RingId, members: int, _list: int) -> None:
        self._ring, self.coming_members = RingId(ring.node, ring.sequence), members
        self.lone_rings += members == 1  # corosync-qdevice learns of a membership from the same event

    def _note_message(self, _handle: int, _group: int, node: int, _pid: int, text: int, length: int) -> None:
        if node != self._node.value:
            self._mail.append(ctypes.string_at(text, length).decode(errors="replace"))


def _require(status: int) -> None:
    if status != OK:
        raise CorosyncUnavailable(f"Corosync is not available (error {status})")
