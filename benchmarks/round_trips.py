"""Counts the round trips in an outage: ``sudo .venv/bin/python benchmarks/round_trips.py --out DIR``.

The idle example pair runs once with near sites and once with far sites. The count is the growth of the median outage,
divided by the growth of the round trip. Takes about eight minutes, and leaves the nodes' journals in ``DIR``.
Records nothing. The exit status is 1 if other work has loaded the host.
"""

import argparse
import asyncio
import statistics
import sys
from pathlib import Path

from pgbench import changed
from results import LOAD, watch_host
from unattended import POWER_LOSS, TOPOLOGIES, create_lab, measure_events

NEAR_MS, FAR_MS, EVENTS = 10, 110, ("switchover", POWER_LOSS)


def measure_outages(folder: Path, round_trip_ms: int) -> dict[str, float]:
    topology = changed(TOPOLOGIES["Pacemaker"], [("[network]\n", f"[network]\nround_trip_ms = {round_trip_ms}\n")])
    with create_lab(folder, topology) as lab:
        trials = asyncio.run(measure_events(lab, ("switchover", *EVENTS), folder, rounds=2))
    return {event: statistics.median(trial.outage_s for trial in trials[event]) for event in EVENTS}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=lambda text: Path(text).resolve(), required=True)
    out = parser.parse_args().out
    far, near = (measure_outages(out / f"{ms}ms", ms) for ms in (FAR_MS, NEAR_MS))
    for event in EVENTS:
        trips = 1000 * (far[event] - near[event]) / (FAR_MS - NEAR_MS)
        print(f"{event}: {near[event]:.1f} s and {far[event]:.1f} s, so {trips:.0f} round trips")
    sys.exit(LOAD.find_objection() or 0)


if __name__ == "__main__":
    watch_host()
    main()
