"""The pooled port beside a plain PgBouncer: ``sudo .venv/bin/python benchmarks/pooler.py --lab DIR``.

Both run on the node with the proxies' VIP, with TLS on both sides and pools of the same size. The plain PgBouncer
connects straight to the primary. pgbench runs on the witness, and uses them in turns. Fails if the median ratio of a
workload's turns is below 0.9.
"""

import argparse
import json
import re
import sys
import tempfile
from pathlib import Path
from statistics import median

from pairs import PACEMAKER
from pgbench import CLIENT, changed
from results import record, watch_host

from measure import tuchanka

INSTANCE, VIP, POOLED_PORT, PLAIN_PORT = "krogan2", "192.168.88.103", 5532, 6432
NODES = {"tuchanka2a": "192.168.88.11", "tuchanka2b": "192.168.88.12"}
PRIMARY = "tuchanka2a"
PROXIES = f'proxy = {{ machines = {json.dumps([*NODES])}, pooling = "transaction", vip = "{VIP}" }}'
CLUSTER = changed(PACEMAKER, [(f'primary_vip = "{VIP}"', PROXIES)])
TURNS, SECONDS, LEAST_RATIO = 7, 6, 0.9
WORKLOADS = {"TPC-B": "tpcb-like", "only reads": "select-only"}
LOGIN = ("env", "PGUSER=bench", "PGPASSWORD=bench", "PGDATABASE=bench", "PGSSLMODE=require")
CREATE = ("create role bench login password 'bench'", "create database bench owner bench")
START_PLAIN = f"""\
install -d -o postgres /run/plain
cd /run/plain
echo '"bench" "bench"' > users.txt
cat > pgbouncer.ini << END
[databases]
bench = host={NODES[PRIMARY]}
[pgbouncer]
listen_addr = {VIP}
listen_port = {PLAIN_PORT}
pool_mode = transaction
auth_type = scram-sha-256
auth_file = /run/plain/users.txt
$(grep -E '^(default_pool_size|client_tls_|server_tls_)' /etc/tuchanka/proxy/{INSTANCE}/pgbouncer.ini)
END
systemd-run --quiet --uid=postgres --service-type=notify /usr/sbin/pgbouncer /run/plain/pgbouncer.ini
"""


def run_pgbench(lab: Path, port: int, *options: str) -> str:
    return tuchanka(lab, "exec", CLIENT, "--", *LOGIN, "pgbench", f"--host={VIP}", f"--port={port}", *options)


def prepare_lab(lab: Path, file: Path) -> None:
    """Build the pair with pgbench's tables, and start the plain PgBouncer."""
    file.write_text(CLUSTER, encoding="utf-8")
    tuchanka(lab, "--topology", str(file), "up")
    tuchanka(lab, "psql", INSTANCE, "--", *(f"--command={statement}" for statement in CREATE))
    run_pgbench(lab, POOLED_PORT, "--initialize", "--init-steps=dtGvp", "--scale=8")
    (state,) = json.loads(tuchanka(lab, "status", "--json"))
    (holder,) = state["vips"][0]["nodes"]
    tuchanka(lab, "exec", holder, "--", "sh", "-ec", START_PLAIN)


def measure_rate(lab: Path, port: int, script: str, seconds: int) -> float:
    output = run_pgbench(lab, port, f"--builtin={script}", "--no-vacuum", "--client=8", f"--time={seconds}")
    return float(re.findall(r"tps = ([\d.]+)", output)[0])


def compare_poolers(lab: Path, script: str, turns: int) -> tuple[float, dict[str, str]]:
    """Return the median ratio of the turns, and the workload's figures."""
    rates: dict[int, list[float]] = {POOLED_PORT: [], PLAIN_PORT: []}
    for port in rates:  # opens the server connections
        measure_rate(lab, port, script, 2)
    for turn in range(turns):
        for port in sorted(rates, reverse=bool(turn % 2)):
            rates[port].append(measure_rate(lab, port, script, SECONDS))
    ratios = [pooled / plain for pooled, plain in zip(rates[POOLED_PORT], rates[PLAIN_PORT], strict=True)]
    return median(ratios), {
        "pooled port": f"{median(rates[POOLED_PORT]):,.0f} TPS",
        "plain PgBouncer": f"{median(rates[PLAIN_PORT]):,.0f} TPS",
        "ratio": f"{median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})",
    }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--lab", type=lambda text: Path(text).resolve(), required=True)
    parser.add_argument("--turns", type=int, default=TURNS, help=f"of each workload; only {TURNS} are recorded")
    arguments = parser.parse_args()
    if arguments.lab.exists():
        parser.error("--lab must name a new directory")
    watch_host()
    with tempfile.TemporaryDirectory(prefix="tuchanka-pooler-") as folder:
        try:
            prepare_lab(arguments.lab, Path(folder, "pair.toml"))
            results = {
                name: compare_poolers(arguments.lab, script, arguments.turns) for name, script in WORKLOADS.items()
            }
        finally:
            tuchanka(arguments.lab, "destroy", "--yes")
    rows = {name: figures for name, (_, figures) in results.items()}
    print(rows, flush=True)
    if arguments.turns == TURNS:
        record("pooler", "benchmarks/pooler.py", rows)
    return int(any(ratio < LEAST_RATIO for ratio, _ in results.values()))


if __name__ == "__main__":
    sys.exit(main())
