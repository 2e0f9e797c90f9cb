"""Switchovers under 50 pgbench clients behind PgBouncer: ``sudo PYTHONPATH=. .venv/bin/python benchmarks/pauses.py``.

The lab is examples/routed.toml. A client's error ends the program. The exit status is 1 if a transaction took more
than 0.5 s longer than the write outage of its switchover.
"""

import argparse
import json
import statistics
import sys
import tempfile
import time
from pathlib import Path

from results import record
from tests.real.test_routed import new_routed_lab, run_clients

MOST_ADDED_S = 0.5


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--switchovers", type=int, default=50)
    count, switchovers = parser.parse_args().switchovers, []
    with (
        tempfile.TemporaryDirectory() as folder,
        new_routed_lab("pacemaker") as lab,
        run_clients(lab, Path(folder)) as latencies,
    ):
        for _ in range(count):
            began = time.time()
            outage_s = json.loads(lab.run("--json", "switchover", "shop", "--prewarm", "0").stdout)["write_s"]
            switchovers.append((began, time.time(), outage_s))
            print(f"{time.strftime('%T')} write outage {outage_s:.1f} s", flush=True)
    added = [
        max(seconds for end, seconds in latencies if began <= end <= ended) - outage_s
        for began, ended, outage_s in switchovers
    ]
    row = {
        "switchovers": str(count),
        "transactions": str(len(latencies)),
        "median write outage": f"{statistics.median(outage_s for *_, outage_s in switchovers):.1f} s",
        "slowest transaction": f"{max(seconds for _, seconds in latencies):.1f} s",
        "most beyond its switchover's outage": f"{max(0, *added):.1f} s",
    }
    record("pauses", "benchmarks/pauses.py", {"Pacemaker": row})
    print(row, sorted(round(seconds, 2) for seconds in added))
    return int(max(added) > MOST_ADDED_S)


if __name__ == "__main__":
    sys.exit(main())
