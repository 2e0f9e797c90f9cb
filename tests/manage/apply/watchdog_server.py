"""Runs watchdog_reset.pl against a lab's watchdog, whose reset kills it, and prints what came of it.

Arguments: a directory, the watchdog's factor, the program's limit in seconds.
"""

import asyncio
import json
import os
import signal
import sys
from pathlib import Path

from tuchanka.machines.providers import linux
from tuchanka.machines.providers.nspawn.watchdog import WatchdogDevice
from tuchanka.manage.operations.watchdog import read_script


async def serve(folder: Path, factor: float, limit: str) -> dict[str, object]:
    silences: list[float] = []

    def reset(silence: float) -> None:
        silences.append(silence)
        os.killpg(process.pid, signal.SIGKILL)

    watchdog = WatchdogDevice(folder / "watchdog", reset)
    watchdog.factor = factor
    (folder / "sync").symlink_to("/bin/true")  # this host's other disks are not the test's
    process = await asyncio.create_subprocess_exec(
        *("perl", "-e", read_script("watchdog_reset.pl"), folder / "watchdog", "1", limit, folder / "report"),
        stdout=asyncio.subprocess.PIPE,
        env={"PATH": f"{folder}:{os.environ['PATH']}"},
        start_new_session=True,
    )
    output, _ = await process.communicate()
    await asyncio.to_thread((folder / "watchdog").stat)  # answered after the close
    return {"output": output.decode(), "silences": silences, "armed": watchdog.armed}


if __name__ == "__main__":
    linux.own_mount_namespace()
    json.dump(asyncio.run(serve(Path(sys.argv[1]), float(sys.argv[2]), sys.argv[3])), sys.stdout)
