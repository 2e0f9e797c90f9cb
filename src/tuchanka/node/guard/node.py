"""The guard's own node: whether it can fork and write, its processes, and its addresses."""

import errno
import os
import signal
import socket
import struct
from contextlib import suppress
from pathlib import Path

from tuchanka.base.instance_paths import ARCHIVE_PERMIT, STANDBY_MARK
from tuchanka.node.guard.successors import has_reserve

PROBE, PROBE_BYTES = "pgsql_tmp.patroni-guard", 65536
"""Base backups, pg_rewind and pg_checksums leave such a name out."""
DELETE_ADDRESS = struct.Struct("=IHHII BBBBI HH4s")
"""nlmsghdr, ifaddrmsg and one attribute. Source: rtnetlink(7)."""
RTM_DELADDR, REQUEST_AND_ACK, IFA_LOCAL = 21, 5, 2


def list_disks(data: str) -> list[Path]:
    """Return the data directory, and the WAL directory if it may have another disk."""
    wal = Path(data, "pg_wal")
    return [Path(data), wal] if wal.is_symlink() or wal.is_mount() else [Path(data)]


def find_trouble(data: str) -> str:
    """Return what the node cannot do for its server, or an empty string. Storage that hangs blocks this call."""
    try:
        if not (child := os.fork()):
            os._exit(0)
    except OSError as error:
        return f"cannot start a process ({error.strerror})"
    os.waitpid(child, 0)
    for directory in list_disks(data):
        try:
            _write_probe(directory / PROBE)
        except OSError as error:
            return f"cannot write to {directory} ({error.strerror})"
    return ""


def _write_probe(path: Path) -> None:
    try:
        with path.open("wb") as file:
            file.write(os.urandom(PROBE_BYTES))  # a file system may compress zeros to nothing
            file.flush()
            os.fsync(file.fileno())
    finally:
        path.unlink(missing_ok=True)


def has_room(data: str) -> bool:
    """Say whether each disk of the server has the reserve that a successor needs."""
    disks = map(os.statvfs, list_disks(data))
    return all(has_reserve(disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize) for disk in disks)


def permit_archiving(data: str) -> None:
    """Give the server's timeline the permit that pgbackrest-push checks."""
    segments = Path(data, "pg_wal").glob("[0-9A-F]" * 24)
    new = Path(data, f"{ARCHIVE_PERMIT}.new")
    new.write_text(f"{max((int(file.name[:8], 16) for file in segments), default=1)}\n", encoding="ascii")
    new.replace(Path(data, ARCHIVE_PERMIT))
    Path(data, STANDBY_MARK).unlink(missing_ok=True)


def suspend_archiving(data: str) -> None:
    """Suspend a standby's permit."""
    Path(data, STANDBY_MARK).touch()


def find_postmaster(backend: int, data: str) -> int | None:
    """Return the parent of a backend, unless that belongs to another server on the instance's port."""
    with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
        if Path(data).samefile(f"/proc/{backend}/cwd"):
            return int(Path(f"/proc/{backend}/stat").read_bytes().rpartition(b")")[2].split()[1])
    return None


def signal_program(unit: str, name: str, number: int) -> bool:
    """Send a signal to a unit's processes of that name, and say whether there are any."""
    has_found = False
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(FileNotFoundError, ProcessLookupError, PermissionError):
            is_named = (process / "comm").read_bytes() == f"{name}\n".encode()
            if is_named and f"/{unit}\n".encode() in (process / "cgroup").read_bytes():
                os.kill(int(process.name), number)
                has_found = True
    return has_found


def has_address(address: str) -> bool:
    """Say whether an interface has the IPv4 address."""
    routes = " ".join(Path("/proc/net/fib_trie").read_text(encoding="ascii").split())
    return f"|-- {address} /32 host LOCAL" in routes


def release_address(address: str, manager_unit: str) -> None:
    """Remove the address. vip-manager would add it again, until systemd restarts it and it has to ask anew."""
    signal_program(manager_unit, "vip-manager", signal.SIGKILL)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        for interface, _ in socket.if_nameindex():
            header = (DELETE_ADDRESS.size, RTM_DELADDR, REQUEST_AND_ACK, 0, 0)
            local = (8, IFA_LOCAL, socket.inet_aton(address))
            kernel.send(DELETE_ADDRESS.pack(*header, socket.AF_INET, 0, 0, 0, interface, *local))
            (status,) = struct.unpack_from("=i", kernel.recv(4096), 16)
            if -status not in {0, errno.EADDRNOTAVAIL, errno.ENODEV}:
                raise OSError(-status, f"cannot remove {address}: {os.strerror(-status)}")
