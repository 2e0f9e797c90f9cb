"""Runs on a machine, and prints its daemons' memory and the sizes of the files that its arguments match, as JSON."""

import json
import os
import re
import sys
import time
from contextlib import suppress
from pathlib import Path

WARM_UP_S = 30
SYSTEM_UNITS = re.compile(r"systemd-|dbus|ssh|cron|chrony|.*getty")


def read_daemons(proc: Path, uptime_s: float) -> dict[str, tuple[int, int]]:
    """Return unit → the start of its oldest process, and the anonymous memory of its processes. Source: proc(5).

    Young processes and PostgreSQL's children are left out, because they come and go with the work.
    """
    processes = []
    for folder in proc.glob("[0-9]*"):
        with suppress(FileNotFoundError, ProcessLookupError):  # the process has ended
            unit = re.search(r"/system\.slice/(?:.*/)?([^/@\n]+)[^/\n]*\.service", (folder / "cgroup").read_text())
            sizes_kib = re.findall(r"(?:RssAnon|VmSwap):\s*(\d+)", (folder / "status").read_text())
            started = int((folder / "stat").read_text().rpartition(")")[2].split()[19])
            is_young = started / os.sysconf("SC_CLK_TCK") > uptime_s - WARM_UP_S
            if not unit or is_young or SYSTEM_UNITS.match(unit[1]):
                continue
            if not (folder / "cmdline").read_bytes().startswith(b"postgres: "):
                processes.append((started, unit[1], 1024 * sum(map(int, sizes_kib))))
    daemons: dict[str, tuple[int, int]] = {}
    for started, name, size in sorted(processes):
        oldest, total = daemons.get(name, (started, 0))
        daemons[name] = (oldest, total + size)
    return daemons


def sum_files(pattern: str) -> int:
    """Return the bytes of the files in and below the paths that match an absolute pattern."""
    total = 0
    for path in Path("/").glob(pattern.lstrip("/")):
        below = [Path(folder, name) for folder, _, names in os.walk(path) for name in names]
        for file in below if path.is_dir() else [path]:
            with suppress(FileNotFoundError):
                total += file.lstat().st_size
    return total


if __name__ == "__main__":
    running = read_daemons(Path("/proc"), time.clock_gettime(time.CLOCK_BOOTTIME))
    print(json.dumps({"daemons": running, "files": {pattern: sum_files(pattern) for pattern in sys.argv[1:]}}))
