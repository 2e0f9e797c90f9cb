"""pgbench beside an earlier release: ``sudo .venv/bin/python benchmarks/throughput.py --out DIR --before PROGRAM``.

Each program builds its example pair. Both labs run at the same time with equal shares of the processors, so that a
drift of the host's speed affects them alike. Records nothing, and removes its labs. The exit status is 1 if the
median ratio of the turns is more than 3 % worse, or if other work has loaded the host.
"""

import argparse
import re
import statistics
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pairs import read_example
from results import LOAD, watch_host

from measure import COMMAND, tuchanka

TURNS, SECONDS, LEAST_RATIO = 16, 10, 0.97
PRIMARY = "tuchanka2a"
# The clients use TCP, because the lease's rules see no Unix socket.
PGBENCH = ("env", "PGPASSWORD=bench", "PGDATABASE=bench", "pgbench", "--host=192.168.88.11", "--username=bench")
CREATE = ("create role bench login password 'bench'", "create database bench owner bench")


def fill_database(lab: Path) -> None:
    commands = (f"--command={statement}" for statement in CREATE)
    tuchanka(lab, "exec", PRIMARY, "--", "runuser", "-u", "postgres", "--", "psql", *commands)
    tuchanka(lab, "exec", PRIMARY, "--", *PGBENCH, "--initialize", "--quiet", "--scale=10")


def measure_rate(lab: Path) -> float:
    output = tuchanka(lab, "exec", PRIMARY, "--", *PGBENCH, "--client=8", f"--time={SECONDS}")
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=lambda text: Path(text).resolve(), required=True)
    parser.add_argument("--before", type=Path, required=True, help="the program in the .venv of an earlier release")
    wanted = parser.parse_args()
    wanted.out.mkdir(parents=True, exist_ok=True)
    own, earlier, topology = wanted.out / "own", wanted.out / "earlier", wanted.out / "pair.toml"
    ratios = []
    try:
        for lab, program in ((own, COMMAND), (earlier, wanted.before)):
            topology.write_text(read_example(program, "pair"), encoding="utf-8")
            subprocess.run([program, "--lab", lab, "--topology", topology, "up"], check=True)
            fill_database(lab)
            measure_rate(lab)
        for turn in range(TURNS):
            labs = (own, earlier) if turn % 2 else (earlier, own)
            with ThreadPoolExecutor() as pool:
                rates = dict(zip(labs, pool.map(measure_rate, labs), strict=True))
            ratios.append(rates[own] / rates[earlier])
            print(f"{rates[own]:.0f} transactions a second, against {rates[earlier]:.0f}", flush=True)
        objection = LOAD.find_objection()
    finally:
        for lab in filter(Path.exists, (own, earlier)):
            tuchanka(lab, "destroy", "--yes")
    ratio = statistics.median(ratios)
    error = 1.25 * statistics.stdev(ratios) / TURNS**0.5  # of a median
    print(f"ratio: {ratio:.3f}, with a standard error of {error:.3f}", objection, sep="\n")
    return int(ratio < LEAST_RATIO or bool(objection))


if __name__ == "__main__":
    watch_host()
    sys.exit(main())
