"""What an idle node costs under both stacks, in one run: ``sudo .venv/bin/python benchmarks/idle.py --out DIR``.

Prints the CPU time of each unit as a share of one core, and the connections that PostgreSQL accepts in an hour, for
the synchronous pairs of ``pairs.py``. Fails if Pacemaker's nodes use more CPU time. Removes its labs.
"""

import argparse
import json
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pairs import TOPOLOGIES

from measure import tuchanka

NODES = {"primary": "tuchanka2a", "standby": "tuchanka2b"}
SETTLE_S = 20
# A slice also counts its units that have ended, such as those of timers.
SAMPLE = """\
import glob, json, subprocess, sys, time

def read_cpu():
    (root,) = {line.split()[1] for line in open("/proc/mounts") if " cgroup2 " in line}
    files = [f"{root}/init.scope/cpu.stat", *glob.glob(f"{root}/system.slice/*/cpu.stat")]
    used = {file.split("/")[-2]: int(open(file).read().split()[1]) for file in files}
    return {**used, "all": used["init.scope"] + int(open(f"{root}/system.slice/cpu.stat").read().split()[1])}

def count_sessions():
    query = "select sum(sessions) from pg_stat_database"
    return int(subprocess.check_output(["psql", "-XAtc", query], user="postgres", cwd="/"))

seconds, sessions, before = int(sys.argv[1]), count_sessions(), read_cpu()
time.sleep(seconds)
shares = {unit: (used - before.get(unit, 0)) / seconds / 1e4 for unit, used in read_cpu().items()}
print(json.dumps([shares, (count_sessions() - sessions - 1) * 3600 // seconds]))
"""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=lambda text: Path(text).resolve(), required=True)
    parser.add_argument("--seconds", type=int, default=120)
    wanted = parser.parse_args()
    wanted.out.mkdir(parents=True, exist_ok=True)
    places = [(stack, role) for stack in TOPOLOGIES for role in NODES]

    def sample_node(place: tuple[str, str]) -> str:
        program = ("python3", "-c", SAMPLE, str(wanted.seconds))
        return tuchanka(wanted.out / place[0], "exec", NODES[place[1]], "--", *program)

    try:
        for stack, text in TOPOLOGIES.items():
            (wanted.out / f"{stack}.toml").write_text(text, encoding="utf-8")
            tuchanka(wanted.out / stack, "--topology", str(wanted.out / f"{stack}.toml"), "up")
        time.sleep(SETTLE_S)
        with ThreadPoolExecutor(len(places)) as pool:
            samples = [*map(json.loads, pool.map(sample_node, places))]
    finally:
        for stack in TOPOLOGIES:
            if (wanted.out / stack).exists():
                tuchanka(wanted.out / stack, "destroy", "--yes")
    totals = dict.fromkeys(TOPOLOGIES, 0.0)
    for (stack, role), (shares, connections) in zip(places, samples, strict=True):
        totals[stack] += shares["all"]
        print(f"{stack}, {role}: {connections} connections an hour")
        for unit in sorted(shares, key=shares.get, reverse=True):
            if shares[unit] >= 0.01:
                print(f"  {shares[unit]:5.2f} %  {unit}")
    return int(totals["Pacemaker"] > totals["Patroni"])


if __name__ == "__main__":
    sys.exit(main())
