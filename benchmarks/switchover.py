"""What a planned switchover costs: ``sudo .venv/bin/python benchmarks/switchover.py``.

``nodes``  the write downtime of Pacemaker and of Patroni on two, three and four nodes. Both clusters are in one lab,
           and take turns, so that a busy host slows both alike.
``dirty``  the write downtime of Pacemaker on two nodes with 600 MB of dirty buffers, in turn with an idle switchover.
``cache``  the time until clients have 90 % of their throughput again, with and without prewarming. They read 250 MB
           at random, 2000 times a second; the standby has none of it cached, and its disk does 1000 reads a second.

The tables have medians, and the host's load average. The labs are removed afterwards. Exit status 1 if a goal is
missed: 0.6 of Patroni's time, and 1.3 times the idle time.
"""

# ruff: noqa: S608 - the statements hold constants only

import argparse
import json
import os
import re
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from results import record, watch_host

from tuchanka.machines.providers.paths import LabPaths

COMMAND = Path(sys.executable).with_name("tuchanka")
PROGRAMS = "/usr/lib/postgresql/17/bin"
STACKS = ("pacemaker", "patroni")
OF_PATRONI, OF_IDLE = 0.6, 1.3
DIRTY_MB, READ_MB, READS_PER_S, DISK_READS_PER_S = 600, 250, 2000, 1000
ROWS_PER_MB = 128 * 6
READ_ROWS = READ_MB * ROWS_PER_MB
VIP = "192.168.98.101"

HEAD = """\
name = "switchover"
profile = "fast"
machine = { memory = "2560MiB", data_disk = "8GiB" }
network = { subnet = "192.168.98.0/24", host = "192.168.98.254" }
sites = { dc1 = {}, dc2 = {}, dc3 = {} }
"""
WITNESS = 'witness = { name = "witness", address = "192.168.98.251", site = "dc3" }\n'
CLUSTER = """
[clusters.{stack}]
stack = "{stack}"
witness = {witness}
rejoin = "manual"
patroni.watchdog = "automatic"
nodes = {{ {nodes} }}

[clusters.{stack}.instances.{stack}db]
port = 5432
home = "{stack}1"
synchronous = false
failover_slots = false
primary_vip = {{ name = "{stack}db", address = "192.168.98.10{number}" }}
settings = {{ shared_buffers = "1GB", max_wal_size = "2GB", checkpoint_timeout = "15min" }}
"""
FILL = f"""\
create role reader login password 'reader';
create table pages (id int, changes int, filler char(84)) with (fillfactor = 10, autovacuum_enabled = off);
insert into pages select id, 0, '' from generate_series(1, {DIRTY_MB * ROWS_PER_MB}) as id;
alter table pages add primary key (id);
grant select on pages to reader;
vacuum analyze pages;
checkpoint;
"""
# pgbench ends when it loses its connections.
READERS = f"""\
printf '%s\\n' '\\set id random(1, {READ_ROWS})' 'select changes from pages where id = :id' > /run/read.sql
while :; do
    PGPASSWORD=reader {PROGRAMS}/pgbench -n -M prepared -c 4 -R {READS_PER_S} -L 200 -T 900 -P 1 \\
        --progress-timestamp -f /run/read.sql 'host={VIP} user=reader dbname=postgres connect_timeout=2'
    sleep 0.1
done > /run/readers.log 2>&1
"""


class Sample(NamedTuple):
    """One measurement in seconds, and the load average of the last minute."""

    seconds: float
    load: float


Rows = dict[str, dict[str, str]]


def write_topology(nodes: int) -> str:
    """Return a topology with a cluster of each stack; an even number of nodes is in two sites, with a witness."""
    sites = 3 if nodes % 2 else 2
    text = HEAD + WITNESS * (sites == 2)
    for number, stack in enumerate(STACKS, 1):
        members = ", ".join(
            f'{stack}{node + 1} = {{ address = "192.168.98.{number}{node + 1}", site = "dc{node % sites + 1}" }}'
            for node in range(nodes)
        )
        text += CLUSTER.format(stack=stack, witness=str(sites == 2).lower(), nodes=members, number=number)
    return text


class Lab:
    """A lab of that topology. Each switchover goes to the next node."""

    def __init__(self, folder: Path, nodes: int) -> None:
        self.folder, self.nodes = folder, nodes
        self.switchovers = dict.fromkeys(STACKS, 0)

    def run(self, *words: str, stdin: str = "", attempts: int = 1) -> str:
        command = [str(COMMAND), "--lab", str(self.folder), *words]
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
        if done.returncode and not done.stdout and attempts > 1:  # a busy node that answers late causes a refusal
            print(done.stderr.strip(), flush=True)
            return self.run(*words, stdin=stdin, attempts=attempts - 1)
        if done.returncode:
            sys.exit(f"tuchanka {' '.join(words)} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def find_node(self, stack: str = "pacemaker", *, ahead: int = 0) -> str:
        """Return the primary's node, or the node that is so many switchovers ahead."""
        return f"{stack}{(self.switchovers[stack] + ahead) % self.nodes + 1}"

    def run_sql(self, statements: str) -> None:
        psql = ("runuser", "-u", "postgres", "--", f"{PROGRAMS}/psql", "-Xq", "-v", "ON_ERROR_STOP=1")
        self.run("exec", self.find_node(), "--", *psql, stdin=statements)

    def switch_over(self, stack: str = "pacemaker", *, prewarm_s: int = 0) -> Sample:
        """Return the write downtime."""
        target = self.find_node(stack, ahead=1)
        words = ("switchover", f"{stack}db", "--to", target, f"--prewarm={prewarm_s}", "--json")
        gap = json.loads(self.run(*words, attempts=3))
        self.switchovers[stack] += 1
        sample = Sample(gap["write_s"], os.getloadavg()[0])
        print(f"{time.strftime('%T')} {target}: {sample.seconds:.2f} s, load {sample.load:.1f}", flush=True)
        return sample

    def limit_reads(self, node: str, per_second: int) -> None:
        """Limit the read requests to the node's data disk; 0 is no limit."""
        paths = LabPaths(self.folder)
        image = self.folder / "machines" / node / "upper" / "data.img"
        device = subprocess.check_output(["losetup", "-nO", "MAJ:MIN", "-j", image], text=True).strip()
        first, second = (Path(root) / paths.group / node for root in ("/sys/fs/cgroup/blkio", "/sys/fs/cgroup"))
        if not first.exists():
            (second / "io.max").write_text(f"{device} riops={per_second or 'max'}")
        for limit in first.rglob("blkio.throttle.read_iops_device"):
            limit.write_text(f"{device} {per_second}")


@contextmanager
def open_lab(nodes: int, stacks: Sequence[str]) -> Iterator[Lab]:
    with tempfile.TemporaryDirectory() as scratch:
        topology = Path(scratch, "switchover.toml")
        topology.write_text(write_topology(nodes), encoding="utf-8")
        lab = Lab(Path(f"/var/lib/tuchanka/switchover-{os.getpid()}"), nodes)
        try:
            lab.run("--topology", str(topology), "up", *stacks)
            yield lab
        finally:
            lab.run("destroy", "--yes")


def take_turns(rounds: int, kinds: Mapping[str, Callable[[], Sample]]) -> dict[str, list[Sample]]:
    """Measure each kind in every round; every other round has the reverse order."""
    samples: dict[str, list[Sample]] = {name: [] for name in kinds}
    for number in range(rounds):
        for name in reversed(list(kinds)) if number % 2 else kinds:
            samples[name].append(kinds[name]())
    return samples


def summarize(samples: Mapping[str, Sequence[Sample]]) -> tuple[float, dict[str, str]]:
    """Return the ratio of the first median to the second, and the cells of a row."""
    cells, medians = {}, []
    for name, taken in samples.items():
        seconds = [sample.seconds for sample in taken]
        medians.append(statistics.median(seconds))
        cells[name] = f"{medians[-1]:.2f} s ({min(seconds):.2f} to {max(seconds):.2f})"
    ratio = medians[0] / medians[1]
    load = statistics.median(sample.load for taken in samples.values() for sample in taken)
    return ratio, cells | {"ratio": f"{ratio:.2f}", "rounds": str(len(seconds)), "load average": f"{load:.0f}"}


def compare_stacks(lab: Lab, rounds: int) -> tuple[float, dict[str, str]]:
    kinds = {"Pacemaker": lambda: lab.switch_over("pacemaker"), "Patroni": lambda: lab.switch_over("patroni")}
    return summarize(take_turns(rounds, kinds))


def compare_dirty(lab: Lab, rounds: int) -> tuple[float, dict[str, str]]:
    def switch_dirty() -> Sample:
        lab.run_sql("update pages set changes = changes + 1 where id % 6 = 0")
        return lab.switch_over()

    return summarize(take_turns(rounds, {"dirty": switch_dirty, "idle": lab.switch_over}))


def find_recovery_s(log: str) -> float | None:
    """Return the seconds from the readers' loss of the primary to the first of three with 90 % of their rate."""
    before, _, after = log.partition("aborted")
    progress = re.compile(r"progress: ([\d.]+) s, ([\d.]+) tps")
    rates = [(float(at), float(rate)) for at, rate in progress.findall(after)]
    for index in range(len(rates) - 2):
        if statistics.median(rate for _, rate in rates[index : index + 3]) >= 0.9 * READS_PER_S <= rates[index][1]:
            return rates[index][0] - 1 - float(progress.findall(before)[-1][0])
    return None


def measure_recovery(lab: Lab, prewarm_s: int) -> Sample:
    target = lab.find_node(ahead=1)
    lab.run_sql(f"select sum(changes) from pages where id <= {READ_ROWS}")
    evict = r"sync -f $1; find $1/base -type f -size +1M -exec dd if={} iflag=nocache count=0 status=none \;"
    lab.run("exec", target, "--", "sh", "-c", evict, "evict", "/var/lib/postgresql/17/pacemakerdb")
    lab.limit_reads(target, DISK_READS_PER_S)
    lab.run("exec", "witness", "--", "systemd-run", "--collect", "--unit=readers", "sh", "-c", READERS)
    lab.switch_over(prewarm_s=prewarm_s)
    end = time.monotonic() + 180
    while (seconds := find_recovery_s(lab.run("exec", "witness", "--", "cat", "/run/readers.log"))) is None:
        if time.monotonic() > end:
            sys.exit("the readers did not reach 90 % of their rate within 180 s: the host is too busy")
        time.sleep(3)
    lab.run("exec", "witness", "--", "systemctl", "stop", "readers")
    lab.limit_reads(target, 0)
    print(f"prewarm for at most {prewarm_s} s: 90 % after {seconds:.1f} s", flush=True)
    return Sample(seconds, os.getloadavg()[0])


def compare_cache(lab: Lab, rounds: int) -> tuple[float, dict[str, str]]:
    """The target of each switchover was restarted by the one before, so its shared buffers are empty."""
    lab.run_sql("vacuum freeze pages")  # or reading would write WAL, whose replay fills the standby's buffers
    lab.switch_over()
    kinds = {"prewarmed": lambda: measure_recovery(lab, 60), "cold": lambda: measure_recovery(lab, 0)}
    return summarize(take_turns(rounds, kinds))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--part", action="append", choices=("nodes", "dirty", "cache"), help="may be repeated")
    parser.add_argument("--nodes", action="append", type=int, choices=(2, 3, 4), help="may be repeated")
    parser.add_argument("--rounds", type=int, default=5, help="of 'cache' there are half as many")
    wanted = parser.parse_args()
    parts, missed = wanted.part or ("nodes", "dirty", "cache"), []

    def report(table: str, row: str, result: tuple[float, dict[str, str]], goal: float = float("inf")) -> None:
        print(f"{table}, {row}: {result[1]}", flush=True)
        record(table, "benchmarks/switchover.py", {row: result[1]})
        missed.extend([f"{table}, {row}"] * (result[0] > goal))

    for nodes in wanted.nodes or ((2, 3, 4) if "nodes" in parts else (2,)):
        with open_lab(nodes, STACKS if "nodes" in parts else STACKS[:1]) as lab:
            if "nodes" in parts:
                report("switchover by nodes", f"{nodes} nodes", compare_stacks(lab, wanted.rounds), OF_PATRONI)
            if nodes != 2 or not {"dirty", "cache"} & {*parts}:
                continue
            if "nodes" in parts:
                lab.run("power-off", *(f"patroni{number}" for number in (1, 2)))
            lab.run_sql(FILL)
            if "dirty" in parts:
                report("switchover with dirty buffers", f"{DIRTY_MB} MB", compare_dirty(lab, wanted.rounds), OF_IDLE)
            if "cache" in parts:
                result = compare_cache(lab, max(wanted.rounds // 2, 1))
                report("switchover with a cold cache", "90 % of the throughput", result)
    sys.exit(f"goal missed: {'; '.join(missed)}" if missed else 0)


if __name__ == "__main__":
    watch_host()
    main()
