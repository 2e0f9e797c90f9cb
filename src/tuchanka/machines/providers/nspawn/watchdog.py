"""A machine's watchdog without a kernel module: a file that is ``/dev/watchdog`` in the machine, and its countdown.

The rules are those of the kernel's watchdog API (Documentation/watchdog/watchdog-api.rst): every byte feeds it, ``V``
as the last one before a close ends it, and a silence of the timeout fires it.

sbd is content with a FIFO. Patroni sets the timeout by ioctl, so it gets a file system of one file, which passes
ioctls on (FUSE). The few messages of it are here: a library would be a dependency for all users.
"""

import asyncio
import contextlib
import errno
import os
import re
import stat
import struct
import time
from collections.abc import Callable
from pathlib import Path

from tuchanka.machines.providers import linux

MAGIC_CLOSE = b"V"
TIMEOUT_S = 60.0
"""That of the kernel's softdog, until another one is set."""
SBD_SETTINGS, SBD_TIMEOUT = "etc/default/sbd", re.compile(rb'^SBD_WATCHDOG_TIMEOUT="?(\d+)', re.MULTILINE)
OWNED_BY_ROOT = (0o600, 0, 0)
"""Mode, user and group."""


class Watchdog:
    """Counts on the running event loop; ``expired`` is called with the silence in seconds.

    ``path`` is the file that feeds it. This one has none, and never counts. It fires after ``factor`` times the
    timeout that it reports, as some chipsets do.
    """

    path: Path | None = None
    factor = 1.0

    def __init__(self, expired: Callable[[float], None], timeout_s: float = TIMEOUT_S) -> None:
        self.timeout_s = timeout_s
        self.expired = expired
        self.armed = False
        self.works = True  # one that doesn't is fed and armed like any, and never fires
        self.last_fed = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self._paused_at: float | None = None

    @property
    def reset_s(self) -> float:
        """The silence after which it fires."""
        return self.factor * self.timeout_s

    def arm(self) -> None:
        """Count from now on."""
        self.last_fed = time.monotonic()
        self.armed = True
        self._stop()
        self._wait(self.reset_s)

    def _wait(self, seconds: float) -> None:
        if self._paused_at is None:
            self._timer = asyncio.get_event_loop().call_later(seconds, self._check)

    def _check(self) -> None:
        silence = time.monotonic() - self.last_fed
        if silence >= self.reset_s and self.works:
            self.disarm()
            self.expired(silence)
        elif silence >= self.reset_s:
            self._wait(self.reset_s)
        else:
            self._wait(self.reset_s - silence)

    def disarm(self) -> None:
        """Stop counting until it is armed again."""
        self.armed = False
        self._stop()

    def _stop(self) -> None:
        if self._timer:
            self._timer.cancel()
            self._timer = None

    def pause(self) -> None:
        """Stop counting until ``resume``: the machine that feeds it is frozen."""
        if self._paused_at is None:
            self._paused_at = time.monotonic()
            self._stop()

    def resume(self) -> None:
        """Go on counting where ``pause`` stopped it; safe where it didn't."""
        if self._paused_at is None:
            return
        silence = max(0.0, self._paused_at - self.last_fed)
        self._paused_at = None
        self.last_fed = time.monotonic() - silence
        if self.armed:
            self._wait(self.reset_s - silence)

    def drain(self) -> None:
        """Forget what a machine that is gone has left, so that it can't arm the next boot."""
        self.disarm()
        self.resume()

    def close(self) -> None:
        """Stop serving."""
        self.disarm()


class WatchdogFifo(Watchdog):
    """Is armed by the first byte. It takes no ioctl, so it then reads in ``settings`` what sbd would have set."""

    def __init__(
        self, path: Path, expired: Callable[[float], None], timeout_s: float, settings: Path | None = None
    ) -> None:
        super().__init__(expired, timeout_s)
        self.path = path
        self.settings = settings
        path.unlink(missing_ok=True)
        os.mkfifo(path, 0o600)
        # Open for both directions: a guest's open never blocks, and its close is no end of file here.
        self._descriptor = os.open(path, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        asyncio.get_event_loop().add_reader(self._descriptor, self._fed)

    def _fed(self) -> None:
        data = os.read(self._descriptor, 4096)
        self.last_fed = time.monotonic()
        if data.endswith(MAGIC_CLOSE):
            self.disarm()
        elif not self.armed:
            text = self.settings.read_bytes() if self.settings and self.settings.is_file() else b""
            self.timeout_s = float((SBD_TIMEOUT.findall(text) or [self.timeout_s])[-1])
            self.arm()

    def drain(self) -> None:
        """Forget what is left in the FIFO, too."""
        with contextlib.suppress(BlockingIOError):
            os.read(self._descriptor, 65536)
        super().drain()

    def close(self) -> None:
        """Stop serving."""
        super().close()
        asyncio.get_event_loop().remove_reader(self._descriptor)
        os.close(self._descriptor)


# --- A file that takes the ioctls of a watchdog
#
# Numbers and structures are those of the kernel's include/uapi/linux/fuse.h and watchdog.h. The file is the root of
# its own file system, so nothing is ever looked up.

FUSE = Path("/dev/fuse")
VERSION = (7, 31)
REQUEST_BYTES = 1 << 16
LEAST_WRITE = 4096
HEADER, ANSWER = struct.Struct("=IIQQIIII"), struct.Struct("=IiQ")
INIT_OUT, ATTRIBUTES, ATTRIBUTES_IN = (
    struct.Struct("=4I2H2I2H8I"),
    struct.Struct("=QII6Q10I"),
    struct.Struct("=II6Q8I"),
)
OPEN_OUT, WRITE_IN, WRITE_OUT = struct.Struct("=QII"), struct.Struct("=QQIIQII"), struct.Struct("=II")
IOCTL_IN, IOCTL_OUT = struct.Struct("=QIIQII"), struct.Struct("=iIII")
STATFS_BYTES = 80
UNANSWERED = frozenset((2, 36, 42))
"""FORGET, INTERRUPT and BATCH_FORGET."""
SETS_MODE, SETS_USER, SETS_GROUP = 1, 2, 4
DIRECT = 1  # no cache, so that every write comes here

GETSUPPORT, KEEPALIVE, SETTIMEOUT, GETTIMEOUT = 0x80285700, 0x80045705, 0xC0045706, 0x80045707
SUPPORT = struct.pack("=II32s", 0x0080 | 0x0100 | 0x8000, 0, b"tuchanka")
"""Its timeout can be set, it knows the magic close, and it can be kept alive."""
SECONDS = struct.Struct("=i")


class WatchdogDevice(Watchdog):
    """Is armed when it is opened, as a device is, and one process at a time may have it open."""

    def __init__(self, path: Path, expired: Callable[[float], None]) -> None:
        """Mount it at ``path``; the mount ends with the caller's mount namespace.

        Raises:
            OSError: this host has no FUSE.
        """
        super().__init__(expired)
        self.path = path
        self.mode, self.user, self.group = OWNED_BY_ROOT
        self._opened = 0
        self._holder: int | None = None
        self._ends = False
        self._operations: dict[int, Callable[[bytes], bytes]] = {
            3: self._attributes,
            4: self._set_attributes,
            14: self._open,
            16: self._write,
            17: lambda _: bytes(STATFS_BYTES),
            18: self._release,
            26: lambda _: INIT_OUT.pack(*VERSION, 0, 0, 0, 0, LEAST_WRITE, *[1] * 3, *[0] * 8),
            39: self._ioctl,
        }
        self._descriptor = os.open(FUSE, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            path.touch()
            linux.mount_fuse(path, self._descriptor)
        except OSError:
            os.close(self._descriptor)
            raise
        asyncio.get_event_loop().add_reader(self._descriptor, self._serve)

    def _serve(self) -> None:
        """Answer every request that waits."""
        with contextlib.suppress(BlockingIOError):
            while True:
                answer = self.answer(os.read(self._descriptor, REQUEST_BYTES))
                with contextlib.suppress(FileNotFoundError):  # who asked was killed meanwhile
                    if answer:
                        os.write(self._descriptor, answer)

    def answer(self, request: bytes) -> bytes:
        """Return the answer to a request of the kernel; empty where it wants none."""
        size, operation, number, *_ = HEADER.unpack_from(request)
        if operation in UNANSWERED:
            return b""
        said, error = b"", errno.ENOSYS
        if operation in self._operations:
            try:
                said, error = self._operations[operation](request[HEADER.size : size]), 0
            except OSError as refused:
                error = refused.errno or errno.EIO
        return ANSWER.pack(ANSWER.size + len(said), -error, number) + said

    def _attributes(self, _: bytes) -> bytes:
        return ATTRIBUTES.pack(*[0] * 3, 1, *[0] * 8, stat.S_IFREG | self.mode, 1, self.user, self.group, 0, 0, 0)

    def _set_attributes(self, said: bytes) -> bytes:
        """Take another owner or mode: what opens it needn't be root."""
        wanted, *_, mode, _, user, group, _ = ATTRIBUTES_IN.unpack(said)
        if wanted & SETS_MODE:
            self.mode = stat.S_IMODE(mode)
        if wanted & SETS_USER:
            self.user = user
        if wanted & SETS_GROUP:
            self.group = group
        return self._attributes(said)

    def _open(self, _: bytes) -> bytes:
        if self._holder is not None:
            raise OSError(errno.EBUSY, "is open")
        self._opened += 1
        self._holder, self._ends = self._opened, False
        self.arm()
        return OPEN_OUT.pack(self._opened, DIRECT, 0)

    def _write(self, said: bytes) -> bytes:
        data = said[WRITE_IN.size :]
        self._ends = MAGIC_CLOSE in data
        self._feed()
        return WRITE_OUT.pack(len(data), 0)

    def _feed(self) -> None:
        self.last_fed = time.monotonic()

    def _release(self, said: bytes) -> bytes:
        """Go on counting after a close without the magic one: what fed it has died."""
        (holder,) = struct.unpack_from("=Q", said)
        if holder == self._holder:
            self._holder = None
            if self._ends:
                self.disarm()
            self._feed()
        return b""

    def _ioctl(self, said: bytes) -> bytes:
        _, _, command, _, _, room = IOCTL_IN.unpack_from(said)
        if command == GETSUPPORT:
            out = SUPPORT
        elif command == KEEPALIVE:
            self._feed()
            out = b""
        elif command in {SETTIMEOUT, GETTIMEOUT}:
            if command == SETTIMEOUT:
                self._set_timeout(*SECONDS.unpack_from(said, IOCTL_IN.size))
            out = SECONDS.pack(int(self.timeout_s))
        else:
            raise OSError(errno.ENOTTY, "is not a watchdog ioctl")
        return IOCTL_OUT.pack(0, 0, 0, 0) + out[:room]

    def _set_timeout(self, seconds: int) -> None:
        if seconds < 1:
            raise OSError(errno.EINVAL, "is no timeout")
        self.timeout_s = seconds
        if self.armed:
            self.arm()

    def drain(self) -> None:
        """Be as a device is after a boot."""
        self._serve()
        super().drain()
        self._holder, self.timeout_s = None, TIMEOUT_S
        self.mode, self.user, self.group = OWNED_BY_ROOT

    def close(self) -> None:
        """Stop serving: who still has it open gets errors."""
        super().close()
        asyncio.get_event_loop().remove_reader(self._descriptor)
        os.close(self._descriptor)
