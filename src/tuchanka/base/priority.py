"""Lets a process that others wait for run before the work of a busy machine."""

import os
from contextlib import suppress
from pathlib import Path


def raise_priority(nice: int) -> None:
    """Give this process, and the session that it leads, a nice value, where that is permitted.

    Linux gives each session the same share of the CPUs, and every backend of PostgreSQL is a session. So the
    process's nice value alone has no effect against many backends. Source: sched(7), "The autogroup feature".
    """
    with suppress(OSError):  # not root, or no autogroups
        os.setpriority(os.PRIO_PROCESS, 0, nice)
        if os.getsid(0) == os.getpid():
            Path("/proc/self/autogroup").write_text(str(nice), encoding="ascii")
