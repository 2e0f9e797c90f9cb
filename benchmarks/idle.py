"""What the recommended cluster costs while it is idle: ``sudo .venv/bin/python benchmarks/idle.py --out DIR``.

Prints the CPU time of each unit as a share of one core, and each machine's new processes and journal lines. The
pair has an archive and a receiver. A second lab runs beside it for comparison: under Patroni, or made by the program
that ``--before`` names. Fails if the pair uses more CPU time than that lab, or if the host is busy. Removes its labs.
"""

import argparse
import json
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pairs import TOPOLOGIES, read_example
from results import LOAD, watch_host

from measure import COMMAND, tuchanka

MACHINES = {"primary": "tuchanka2a", "standby": "tuchanka2b", "witness": "witness"}
SURROUNDINGS = 'archive.host = "witness"\nnotify.command = "true"\n'
SETTLE_S = 330
"""Until the first backup and the monitor's first round of slow checks have ended."""
# A slice also counts its units that have ended, such as those of timers.
SAMPLE = """\
import glob, json, subprocess, sys, time

def read_cpu():
    (root,) = {line.split()[1] for line in open("/proc/mounts") if " cgroup2 " in line}
    files = [f"{root}/init.scope/cpu.stat", *glob.glob(f"{root}/system.slice/*/cpu.stat")]
    used = {file.split("/")[-2]: int(open(file).read().split()[1]) for file in files}
    return {**used, "all": used["init.scope"] + int(open(f"{root}/system.slice/cpu.stat").read().split()[1])}

def read_last_pid():
    return int(open("/proc/loadavg").read().split()[-1])

seconds, pid, before = int(sys.argv[1]), read_last_pid(), read_cpu()
time.sleep(seconds)
shares = {unit: (used - before.get(unit, 0)) / seconds / 1e4 for unit, used in read_cpu().items()}
lines = subprocess.check_output(["journalctl", "--quiet", f"--since=-{seconds}s"]).splitlines()
print(json.dumps([shares, (read_last_pid() - pid) / seconds, len(lines) * 60 / seconds]))
"""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=lambda text: Path(text).resolve(), required=True)
    parser.add_argument("--seconds", type=int, default=300, help="a multiple of 300 includes the monitor's looks")
    parser.add_argument("--before", type=Path, help="the program in the .venv of an earlier release")
    wanted = parser.parse_args()
    wanted.out.mkdir(parents=True, exist_ok=True)
    labs = {stack: (COMMAND, text) for stack, text in TOPOLOGIES.items()}
    if wanted.before:
        del labs["Patroni"]
        labs["before"] = wanted.before, read_example(wanted.before, "pair")
    places = [(lab, role) for lab in labs for role in MACHINES]

    def start_lab(lab: str) -> None:
        (program, text), file = labs[lab], wanted.out / f"{lab}.toml"
        file.write_text(SURROUNDINGS + text, encoding="utf-8")
        subprocess.run([program, "--lab", wanted.out / lab, "--topology", file, "up"], check=True)

    def sample_machine(place: tuple[str, str]) -> str:
        program = ("python3", "-c", SAMPLE, str(wanted.seconds))
        return tuchanka(wanted.out / place[0], "exec", MACHINES[place[1]], "--", *program)

    try:
        with ThreadPoolExecutor(len(places)) as pool:
            list(pool.map(start_lab, labs))
            time.sleep(SETTLE_S)
            samples = [*map(json.loads, pool.map(sample_machine, places))]
        objection = LOAD.find_objection()
    finally:
        for lab in labs:
            if (wanted.out / lab).exists():
                tuchanka(wanted.out / lab, "destroy", "--yes")
    totals = dict.fromkeys(labs, 0.0)
    for (lab, role), (shares, forks, lines) in zip(places, samples, strict=True):
        totals[lab] += shares["all"]
        print(f"{lab}, {role}: {forks:.1f} new processes a second, {lines:.1f} journal lines a minute")
        for unit in sorted(shares, key=shares.get, reverse=True):
            if shares[unit] >= 0.01:
                print(f"  {shares[unit]:5.2f} %  {unit}")
    print(*(f"{lab}: {total:.1f} % of a core" for lab, total in totals.items()), objection, sep="\n")
    return int(totals["Pacemaker"] > min(totals.values()) or bool(objection))


if __name__ == "__main__":
    watch_host()
    sys.exit(main())
