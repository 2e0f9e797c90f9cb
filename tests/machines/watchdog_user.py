"""Serves a watchdog device in a mount namespace of its own, uses it as Patroni does, and prints what came of it."""

import asyncio
import errno
import fcntl
import json
import os
import sys
import time
from pathlib import Path

from tuchanka.machines.providers import linux
from tuchanka.machines.providers.nspawn.watchdog import (
    GETSUPPORT,
    GETTIMEOUT,
    KEEPALIVE,
    SECONDS,
    SETTIMEOUT,
    SUPPORT,
    WatchdogDevice,
)


def number(descriptor: int, request: int, value: int = 0) -> int:
    """An ioctl that takes and returns a number."""
    room = bytearray(SECONDS.pack(value))
    fcntl.ioctl(descriptor, request, room)
    return int(SECONDS.unpack(room)[0])


def error_of(name: str) -> int:
    """Why it can't be opened; 0 where it can."""
    try:
        os.close(os.open(name, os.O_WRONLY))
    except OSError as error:
        return error.errno or 0
    return 0


def use(watchdog: WatchdogDevice, name: str) -> dict[str, object]:
    """Feed it, end it by the magic close, and then die with it open."""
    said: dict[str, object] = {"untouched": watchdog.armed}
    Path(name).chmod(0o640)
    said["mode"] = Path(name).stat().st_mode & 0o777
    device = os.open(name, os.O_WRONLY)
    said["opened"] = watchdog.armed
    support = bytearray(len(SUPPORT))
    fcntl.ioctl(device, GETSUPPORT, support)
    said["support"] = bytes(support) == SUPPORT
    said["timeouts"] = [number(device, GETTIMEOUT), number(device, SETTIMEOUT, 25), number(device, GETTIMEOUT)]
    said["twice"] = errno.errorcode[error_of(name)]
    watchdog.last_fed = 0
    os.write(device, b"1")
    said["fed"] = watchdog.last_fed > 0
    watchdog.last_fed = 0
    fcntl.ioctl(device, KEEPALIVE, 0)
    said["kept alive"] = watchdog.last_fed > 0
    os.write(device, b"V")
    os.close(device)
    Path(name).stat()  # is answered after the close, which nobody waits for
    said["closed"] = watchdog.armed
    device = os.open(name, os.O_WRONLY)
    number(device, SETTIMEOUT, 1)
    os.close(device)
    return said


async def run(path: Path) -> None:
    """Serve it while a thread uses it, until it fires."""
    fired = asyncio.get_running_loop().create_future()
    watchdog = WatchdogDevice(path, fired.set_result)
    said = await asyncio.to_thread(use, watchdog, str(path))
    said["died"] = watchdog.armed
    said["fired"] = await fired >= 1
    begun = time.monotonic()
    watchdog.drain()
    said["next boot"] = [watchdog.armed, watchdog.timeout_s, time.monotonic() - begun < watchdog.timeout_s]
    watchdog.close()
    sys.stdout.write(json.dumps(said))


if __name__ == "__main__":
    linux.own_mount_namespace()
    asyncio.run(run(Path(sys.argv[1])))
