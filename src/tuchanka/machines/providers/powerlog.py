"""The log of a machine's power: a JSON object a line, and what it says of when the machine stopped."""

import json
import time
from collections.abc import Iterable
from pathlib import Path

from tuchanka.machines.base import Stop


def record(log: Path, what: str, **details: object) -> None:
    """Append a line, with the time now; in one piece, so that several processes may write."""
    line = json.dumps({"t": time.monotonic(), "wall": time.time(), "what": what, **details})
    with log.open("a") as file:
        file.write(f"{line}\n")


def read(log: Path) -> tuple[Stop, ...]:
    """Return every stop in the log; see ``stops``."""
    return stops(log.read_text().splitlines() if log.exists() else ())


def stops(lines: Iterable[str]) -> tuple[Stop, ...]:
    """Return when the machine stopped, and why: the reason of a power cut, or ``ended``. Pure.

    A power cut takes effect when it is made; the end that follows it is the same stop. Lines that are cut off are
    left out.
    """
    found: list[Stop] = []
    cut = False
    frozen = thawed = None
    for line in lines:
        try:
            entry = json.loads(line)
        except ValueError:
            continue
        match entry.get("what"):
            case "booted":
                cut = False
                frozen = thawed = None
            case "frozen":
                frozen, thawed = float(entry["t"]), None
            case "thawed":
                thawed = float(entry["t"])
            case "power cut":
                found.append(Stop(float(entry["t"]), str(entry["reason"]), frozen, thawed))
                cut = True
            case "ended" if not cut:
                found.append(Stop(float(entry["t"]), "ended", frozen, thawed))
    return tuple(found)
