"""How fast ``status`` answers, idle and overloaded: ``sudo .venv/bin/python benchmarks/status.py --lab DIR``.

The lab is the recommended pair, with an archive and a receiver; a lab that the script has created is removed. Twenty
busy processes run on each node. The command runs with a higher priority, as if on the administrator's own computer;
its probes do not. Fails unless each answer is right and in time, and a switchover under load succeeds.
"""

import argparse
import json
import subprocess
import sys
import time
from pathlib import Path
from statistics import median

from idle import MACHINES, SURROUNDINGS
from pairs import TOPOLOGIES
from results import record, watch_host

from measure import COMMAND, tuchanka

NODES, INSTANCE = (MACHINES["primary"], MACHINES["standby"]), "krogan2"
ROUNDS, SETTLE_S, IDLE_S, BUSY_S = 10, 70, 1.0, 5.0
BUSY = "for n in $(seq 20); do setsid sh -c 'while :; do :; done' & done; wait"
"""Like a backend of PostgreSQL, each process has its own session; the scheduler may share the time by sessions."""
APART = ("chrt", "--reset-on-fork", "--rr", "1")
FAVOURED = ("setsid", "--wait", "sh", "-ec", 'echo -10 > /proc/self/autogroup; exec "$@"', "favoured")
"""For the switchover, whose probes and client would otherwise share the time of one process."""


def time_status(lab: Path, *prefix: str) -> tuple[float, str]:
    """Return the seconds, and the primary if the answer also says that the pair is synchronous."""
    began = time.monotonic()
    done = subprocess.run([*prefix, COMMAND, "--lab", lab, "--json", "status"], stdout=subprocess.PIPE, check=False)
    took_s, (state,) = time.monotonic() - began, json.loads(done.stdout)
    (instance,) = state["instances"]
    print(f"{took_s:.2f} s, age {state['age_s']}", *state["problems"], flush=True)
    is_protected = instance["pair"] and instance["pair"]["mode"] == "synchronous"
    return took_s, " ".join(copy["node"] for copy in instance["copies"] if is_protected and copy["role"] == "primary")


def measure_lab(lab: Path) -> bool:
    """Record the times, and say whether they are within the limits."""
    idle = [time_status(lab) for _ in range(ROUNDS)]
    primary = idle[0][1]
    (standby,) = {*NODES} - {primary}
    try:
        for node in NODES:
            start = ("systemd-run", "--quiet", "--collect", "--unit=busy", "sh", "-c", BUSY)
            subprocess.run([*APART, COMMAND, "--lab", lab, "exec", node, "--", *start], check=True)
        time.sleep(10)
        busy = [time_status(lab, *APART) for _ in range(ROUNDS)]
        subprocess.run([*FAVOURED, COMMAND, "--lab", lab, "switchover", INSTANCE, "--to", standby], check=True)
    finally:
        for node in NODES:
            subprocess.run(
                [*APART, COMMAND, "--lab", lab, "exec", node, "--", "systemctl", "stop", "busy"], check=False
            )
    rows, has_held = {}, time_status(lab)[1] == standby
    for name, answers, limit_s in (("idle", idle, IDLE_S), ("40 busy processes", busy, BUSY_S)):
        times, right = [took_s for took_s, _ in answers], sum(named == primary for _, named in answers)
        rows[name] = {
            "median": f"{median(times):.1f} s",
            "longest": f"{max(times):.1f} s",
            "right answers": f"{right} of {ROUNDS}",
        }
        has_held &= max(times) <= limit_s and right == ROUNDS
    record("status", "benchmarks/status.py", rows)
    return has_held


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--lab", type=lambda text: Path(text).resolve(), required=True)
    lab = parser.parse_args().lab
    watch_host(lab if lab.exists() else None)
    if lab.exists():
        return int(not measure_lab(lab))
    file = lab.with_suffix(".toml")
    file.write_text(SURROUNDINGS + TOPOLOGIES["Pacemaker"], encoding="utf-8")
    try:
        tuchanka(lab, "--topology", str(file), "up")
        time.sleep(SETTLE_S)
        return int(not measure_lab(lab))
    finally:
        file.unlink()
        tuchanka(lab, "destroy", "--yes")


if __name__ == "__main__":
    sys.exit(main())
