"""A night of the random administrator: ``python -m tests.random --help``, as root."""

import argparse
import math
import signal
import sys
import time
from contextlib import ExitStack
from pathlib import Path

from tests.random import busy, cluster, servers
from tests.random.administrator import search
from tests.random.mortal import Wrong
from tests.random.transactions import with_transactions


def say(words: str) -> None:
    print(f"{time.strftime('%T')} {words}", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.random", description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--minutes", type=float, default=480)
    parser.add_argument("--steps", type=float, default=math.inf, help="at most so many")
    parser.add_argument("--shrink", type=float, default=30, metavar="MINUTES", help="to look for a shorter way")
    parser.add_argument("--without", default="", metavar="STEP,...", help="leave these steps out")
    parser.add_argument("--transactions", action="store_true", help="with sessions that work beside each step")
    parser.add_argument("--all", action="store_true", help="print every step")
    parser.add_argument("--lab", type=Path, help="in a lab in this folder, which is destroyed at the end")
    parser.add_argument("--topology", type=Path, help="of the lab")
    parser.add_argument("--busy", action="store_true", help="in the lab: steady WAL, a slow link, a lagging standby")
    given = parser.parse_args()
    if given.busy and not given.lab:
        parser.error("--busy needs --lab")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    without = given.without.split(",")
    with ExitStack() as stack:
        if given.busy:
            opened = busy.room(given.lab, given.topology or busy.TOPOLOGY, without)
        elif given.lab:
            opened = cluster.room(given.lab, given.topology or cluster.WITH_ARCHIVE, without)
        else:
            opened = servers.room(without)
        room = stack.enter_context(opened)
        try:
            found = search(
                with_transactions(room) if given.transactions else room,
                seed=given.seed,
                seconds=given.minutes * 60,
                most=given.steps,
                shrink_s=given.shrink * 60,
                note=say,
                each=say if given.all else lambda _: None,
            )
        except Wrong as error:
            print(error)
            return 1
    print(f"{sum(found.done.values())} steps, nothing wrong: {dict(found.done.most_common())}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
