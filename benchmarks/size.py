"""How the time and our memory grow with the data: ``sudo .venv/bin/python benchmarks/size.py --gigabytes 10``.

A pair of PostgreSQL 15 with an archive, in a lab of its own, which is removed afterwards. Clients write through the
VIP during every command: 50 transactions and 2 MB of WAL a second. The tables are pgbench's with a fill factor of 10,
so they are quick to make and compress well. The host needs disk space for about four times the data.

The memory is the peak resident size of the command, and of the supervisor of its units on the nodes.
"""

import argparse
import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from pgbench import CLIENT, GRANT, PGBENCH, ROLE, changed, load_on
from results import record, watch_host

from measure import COMMAND, tuchanka

CLUSTER, INSTANCE, VIP = "big", "bulk", "192.168.77.101"
SCALE_PER_GIGABYTE = 7.5
TOPOLOGY = """\
name = "size-benchmark"
machine = {{ memory = "2560MiB", data_disk = "{disk}GiB" }}
network = {{ subnet = "192.168.77.0/24", host = "192.168.77.254" }}
sites = {{ north = {{}}, south = {{}}, west = {{}} }}
witness = {{ name = "witness", address = "192.168.77.251", site = "west" }}
services.depot = {{ address = "192.168.77.250", site = "west", runs = ["store"] }}
archive = {{ store = "depot", full = "1d", differential = "6h", block_incremental = false }}
profile = "cautious"

[clusters.big]
witness = true
rejoin = "manual"

[clusters.big.nodes]
big1 = {{ address = "192.168.77.1", site = "north" }}
big2 = {{ address = "192.168.77.2", site = "south" }}

[clusters.big.instances.bulk]
postgresql = 15
port = 5432
home = "big1"
synchronous = false
failover_slots = false
primary_vip = {{ name = "bulk", address = "192.168.77.101" }}
settings = {{ shared_buffers = "256MB", max_wal_size = "512MB" }}
"""
THIRD_NODE = (
    ("witness = true", "witness = false"),
    ('site = "south" }', 'site = "south" }\nbig3 = { address = "192.168.77.3", site = "west" }'),
)
WAL = "select pg_logical_emit_message(true, 'x', repeat('x', 204800));"
LOAD = "--client=2 --rate=60 --builtin=simple-update@5 --file=/root/wal.sql@1"


@dataclass
class Benchmark:
    """The lab, and the figures so far: row → column → text."""

    lab: Path
    rows: dict[str, dict[str, str]] = field(default_factory=dict)
    failed: list[str] = field(default_factory=list)

    def execute(self, machine: str, *argv: str) -> str:
        return tuchanka(self.lab, "exec", machine, "--", *argv)

    def find_standby(self) -> str:
        shown = subprocess.run([COMMAND, "--lab", self.lab, "status", "--json"], capture_output=True, check=False)
        copies = json.loads(shown.stdout)[0]["instances"][0]["copies"]
        return str(next(copy["node"] for copy in copies if copy["role"] != "primary"))

    def measure(self, row: str, *arguments: str) -> None:
        """Run a command, and keep its time and memory; after a failure, repair the lab and go on."""
        print(f"--- {row}", flush=True)
        began = time.monotonic()
        with watch_supervisors() as peaks, subprocess.Popen([COMMAND, "--lab", self.lab, *arguments]) as command:
            _, status, usage = os.wait4(command.pid, 0)
        if status:
            self.failed.append(row)
            subprocess.run([COMMAND, "--lab", self.lab, "up"], check=False)
            return
        on_node = f" + {max(peaks) >> 10} MiB" if peaks else ""
        self.rows[row] = {
            "time": f"{time.monotonic() - began:.0f} s",
            "memory": f"{usage.ru_maxrss >> 10} MiB{on_node}",
        }
        print(f"=== {row}: {self.rows[row]}", flush=True)

    def trim(self) -> None:
        """Give the host the blocks back that the machines have freed."""
        for image in self.lab.glob("machines/*/upper/data.img"):
            devices = subprocess.check_output(["losetup", "-nO", "NAME", "-j", image], text=True).split()
            for device in devices:
                with tempfile.TemporaryDirectory() as point:
                    script = 'mount "$0" "$1" && fstrim "$1"'
                    subprocess.run(["unshare", "--mount", "sh", "-c", script, device, point], check=False)


@contextlib.contextmanager
def watch_supervisors() -> Iterator[list[int]]:
    """Collect the peak sizes, in KiB, of the units' supervisors while the block runs."""
    peaks, ended = list[int](), threading.Event()

    def watch() -> None:
        while not ended.wait(2):
            find = ["pgrep", "-f", rf"\-{INSTANCE}\S*/program.py$"]
            for pid in subprocess.run(find, capture_output=True, text=True, check=False).stdout.split():
                with contextlib.suppress(OSError):  # it has ended meanwhile
                    peaks.extend(map(int, re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())))

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        yield peaks
    finally:
        ended.set()
        watcher.join()


def fill(bench: Benchmark, gigabytes: float) -> None:
    as_postgres = ("runuser", "-u", "postgres", "--")
    for statement in (ROLE, "create database shop owner bench"):
        bench.execute("big1", *as_postgres, "psql", "-c", statement)
    options = ("--init-steps=dtGp", "--fillfactor=10", f"--scale={round(gigabytes * SCALE_PER_GIGABYTE)}")
    bench.execute("big1", *as_postgres, PGBENCH.format(15), "--initialize", "--quiet", *options, "shop")
    show_size = "select pg_size_pretty(pg_database_size('shop'))"
    print(bench.execute("big1", *as_postgres, "psql", "-Atqd", "shop", "-c", GRANT, "-c", show_size), flush=True)
    bench.execute(CLIENT, "sh", "-c", 'echo "$0" > /root/wal.sql', WAL)


def run_commands(bench: Benchmark, file: Path, method: str) -> None:
    tuchanka(bench.lab, "power-off", "big2")
    tuchanka(bench.lab, "power-on", "big2")
    bench.execute("big2", "rm", "-rf", f"/var/lib/postgresql/15/{INSTANCE}")
    bench.trim()
    bench.measure("`restore`, full copy", "restore", "big2")
    bench.measure("`switchover`", "switchover", INSTANCE)
    for node in ("big1", "big2"):
        bench.execute(node, "touch", "/run/reboot-required")
    bench.measure("`update --reboot`", "update", CLUSTER, "--reboot")
    bench.measure("`archive backup --full`", "archive", "backup", INSTANCE, "--full")
    standby = bench.find_standby()
    bench.measure("`archive restore --aside`", "archive", "restore", INSTANCE, "--latest", f"--aside={standby}:5499")
    tuchanka(bench.lab, "archive", "discard", INSTANCE, standby)
    bench.trim()
    bench.measure(f"`upgrade --method {method}`", "upgrade", INSTANCE, "--to=17", f"--method={method}", "--yes")
    if method != "link":
        tuchanka(bench.lab, "move", "finish", INSTANCE, "--yes")
    bench.trim()
    file.write_text(changed(file.read_text(), (*THIRD_NODE, ("postgresql = 15", "postgresql = 17"))))
    bench.measure("`apply`, a new node", "--topology", str(file), "apply", f"--yes={CLUSTER}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gigabytes", type=float, default=1)
    parser.add_argument("--method", choices=("link", "logical"), default="link", help="of the upgrade")
    wanted = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="tuchanka-benchmark-") as name:
        bench, file = Benchmark(Path(name) / "lab"), Path(name) / "topology.toml"
        file.write_text(TOPOLOGY.format(disk=round(3 * wanted.gigabytes + 8)))
        try:
            tuchanka(bench.lab, "--topology", str(file), "up")
            fill(bench, wanted.gigabytes)
            with load_on(bench.lab, VIP, 15, LOAD):
                run_commands(bench, file, wanted.method)
            count = "select count(*) || ' transactions were written meanwhile' from pgbench_history"
            print(bench.execute("big1", "runuser", "-u", "postgres", "--", "psql", "-Atd", "shop", "-c", count))
        finally:
            tuchanka(bench.lab, "destroy", "--yes")
            rows = {f"{row}, {wanted.gigabytes:g} GB": figures for row, figures in bench.rows.items()}
            record("large databases", "benchmarks/size.py", rows)
    if bench.failed:
        sys.exit(f"failed: {', '.join(bench.failed)}")


if __name__ == "__main__":
    watch_host()
    main()
