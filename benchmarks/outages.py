"""The column of ``setups.py`` for `tuchanka measure`: its outages and losses beside those of a loop of its own."""

import json
import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Protocol

from bed import Cell, wait

from tuchanka.measure.analysis.outages import outages
from tuchanka.measure.events.kinds import RecorderLate, Write
from tuchanka.trials.campaign.history import load_history

# What both may differ by: two series of writes are never due at the same moment.
OFF_S, OFF_LOST = 0.3, 1
MOMENT_S = 1.0
STEADY_S = 3.0
# In some set-ups writes never come back.
AWAY_S = 30.0


PROGRAM = Path(sys.executable).with_name("tuchanka")


class Measured(Protocol):
    """What this needs of a set-up."""

    @property
    def clients(self) -> str:
        """The connection string of applications."""
        ...


class Outages:
    """Measures a failover, and lets an independent loop measure it, too."""

    heading = "`measure` (an independent loop)"

    def begin(self, setup: Measured) -> None:
        """Begin both, and wait until they write."""
        self.folder = Path(tempfile.mkdtemp(prefix="measured-", dir="/mnt"))
        self.log = (self.folder / "log").open("w+")
        command: list[str | Path] = [PROGRAM, "measure", setup.clients, "--yes", "--out", self.folder / "run"]
        self.measure = subprocess.Popen(command, stdout=self.log, stderr=self.log)
        loop: list[str | Path] = [sys.executable, Path(__file__).with_name("loop.py"), setup.clients]
        self.loop = subprocess.Popen(loop, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        assert self.loop.stdout
        self.loop.stdout.readline()
        wait(lambda: "first write" in self.said() or self.measure.poll() is not None, "the first write")
        time.sleep(STEADY_S)

    def said(self) -> str:
        """Return what the measurement has printed."""
        return (self.folder / "log").read_text()

    def end(self, setup: Measured) -> Cell:
        """Wait until writes are back and stay, and compare."""
        latest = time.monotonic() + AWAY_S
        while not re.search(r"\n\S+-\S+  .*\(", self.said()) and time.monotonic() < latest:
            time.sleep(0.2)
        time.sleep(STEADY_S)
        self.measure.send_signal(signal.SIGINT)
        self.measure.wait()
        other = json.loads(self.loop.communicate("")[0].splitlines()[-1])
        if not (self.folder / "run" / "summary.json").exists():
            return Cell(f"failed: {self.said()}", right=False)
        events = load_history(self.folder / "run" / "history.jsonl")
        writes = tuple(sorted((one for one in events if isinstance(one, Write)), key=lambda one: one.seq))
        ours = _joined([(one.began, one.over) for one in outages(writes)])
        theirs = _joined(other["outages"])
        gone = sum(due >= events[0].t for due in other["lost"])  # the loop may have begun long before
        lost = json.loads((self.folder / "run" / "summary.json").read_text())["totals"]["lost"]
        told = " + ".join(map(_length, ours)) or "none"
        right = (
            len(ours) == len(theirs)
            and all(_near(*both) for both in zip(ours, theirs, strict=True))
            and lost is not None
            and abs(lost - gone) <= OFF_LOST
        )
        late_s = max((event.t - event.due for event in events if isinstance(event, RecorderLate)), default=0.0)
        busy = f"; this host held a beat up for {late_s:.2f} s" if late_s and not right else ""
        return Cell(f"{told}, {lost} lost ({' + '.join(map(_length, theirs)) or 'none'}, {gone}){busy}", right)


Away = tuple[float, float | None]


def _joined(every: list[Away]) -> list[Away]:
    """Return the outages, those with a good moment in between as one: another client may have missed it."""
    found: list[Away] = []
    for since, until in every:
        last = found[-1][1] if found else None
        if last is not None and since - last < MOMENT_S:
            found[-1] = found[-1][0], until
        else:
            found.append((since, until))
    return found


def _length(one: Away) -> str:
    return "not over" if one[1] is None else f"{one[1] - one[0]:.2f} s"


def _near(one: Away, other: Away) -> bool:
    """Whether both say the same of one outage."""
    if one[1] is None or other[1] is None:
        return one[1] == other[1]
    return abs((one[1] - one[0]) - (other[1] - other[0])) <= OFF_S
