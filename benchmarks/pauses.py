"""Switchovers under 50 pgbench clients behind PgBouncer: ``sudo PYTHONPATH=. .venv/bin/python benchmarks/pauses.py``.

The lab is examples/routed.toml. A client's error ends the program. The exit status is 1 if a transaction took more
than 0.5 s longer than the write outage of its switchover; with 20 ms between the sites, transactions through the
proxy that is remote from the new primary do (see docs/applications.md#choose-an-endpoint).
"""

import argparse
import json
import statistics
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

from results import record, watch_host
from tests.real.test_routed import TOPOLOGIES, Latencies, new_routed_lab, run_clients

MOST_ADDED_S = 0.5


class Switchover(NamedTuple):
    began: float
    ended: float
    outage_s: float
    target: str


def switch_under_load(count: int, round_trip_ms: int) -> tuple[list[Switchover], Latencies]:
    topology = TOPOLOGIES["pacemaker"].replace("round_trip_ms = 20", f"round_trip_ms = {round_trip_ms}")
    switchovers = []
    with (
        tempfile.TemporaryDirectory() as folder,
        new_routed_lab(topology) as lab,
        run_clients(lab, Path(folder)) as latencies,
    ):
        for _ in range(count):
            began = time.time()
            done = json.loads(lab.run("--json", "switchover", "shop", "--prewarm", "0").stdout)
            switchovers.append(Switchover(began, time.time(), done["write_s"], done["to"]))
            print(f"{time.strftime('%T')} write outage {done['write_s']:.1f} s", flush=True)
    return switchovers, latencies


def find_added(switchovers: list[Switchover], latencies: Latencies, *, is_remote: bool) -> list[float]:
    """Return by how much each switchover's slowest transaction exceeded its outage, on one side of the delay."""
    return sorted(
        max(seconds for end, seconds in own if one.began <= end <= one.ended) - one.outage_s
        for one in switchovers
        for proxy, own in latencies.items()
        if (proxy.replace("proxy", "pg") != one.target) == is_remote
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--switchovers", type=int, default=50)
    parser.add_argument("--round-trip-ms", type=int, default=2)
    wanted = parser.parse_args()
    switchovers, latencies = switch_under_load(wanted.switchovers, wanted.round_trip_ms)
    local, remote = (find_added(switchovers, latencies, is_remote=is_remote) for is_remote in (False, True))
    row = {
        "switchovers": str(len(switchovers)),
        "transactions": str(sum(map(len, latencies.values()))),
        "median write outage": f"{statistics.median(one.outage_s for one in switchovers):.1f} s",
        "longest further wait, local proxy": f"{max(0, *local):.2f} s",
        "remote proxy": f"{max(0, *remote):.2f} s",
    }
    record("pauses", "benchmarks/pauses.py --round-trip-ms N", {f"{wanted.round_trip_ms} ms between the sites": row})
    print(row, *([round(seconds, 2) for seconds in added] for added in (local, remote)), sep="\n")
    return int(max(*local, *remote) > MOST_ADDED_S)


if __name__ == "__main__":
    watch_host()
    sys.exit(main())
