"""Which stack loses writes for how long: ``sudo .venv/bin/python benchmarks/stacks.py --out stacks``.

Three nodes in three sites, kept by Pacemaker and by Patroni, each as many run it and at its quickest, asynchronous
and synchronous: the same machines, the same faults on the primary, the same client. Writes a table
for each, and leaves every report in ``--out``. Uses labs of its own and takes them away again.
Five rounds are about 185 trials, of most of a minute each. A run that was stopped goes on where it was, and one that
had fewer rounds gets the rest.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from results import record, watch_host

COMMAND = Path(sys.executable).with_name("tuchanka")
FAULTS = ("power-off", "unlink", "kill-postgres", "freeze-postgres", "switchover")
"""Of every asynchronous cluster; the synchronous ones have the first two, after which commits can be lost."""

TOPOLOGY = """\
name = "{name}"
profile = "fast"
{top}
[network]
subnet = "192.168.99.0/24"
host = "192.168.99.254"

[sites.dc1]
[sites.dc2]
[sites.dc3]

[clusters.shop]
rejoin = "manual"
{cluster}
[clusters.shop.nodes]
{nodes}

[clusters.shop.instances.db]
port = 5432
home = "shopa"
failover_slots = false
primary_vip = {{ name = "db", address = "192.168.99.101" }}
{instance}"""


class Kind(NamedTuple):
    """A way to run a cluster: what its topology has of its own, and which faults tell something new.

    ``hangs`` is the fault of each stack's own process whose silence the others notice.
    """

    title: str
    hangs: str
    top: str = ""
    cluster: str = ""
    bmc: bool = False
    faults: Sequence[str] = FAULTS


KINDS = {
    "stock": Kind("three nodes without helpers", "freeze-corosync", top="\n[helpers]\nstock = true\n"),
    "helpers": Kind("three nodes", "freeze-corosync"),
    # A device changes what follows from a silent node only.
    "bmc": Kind(
        "three nodes with BMCs",
        "freeze-corosync",
        cluster='fencing.levels = ["device", "watchdog"]\n',
        bmc=True,
        faults=FAULTS[:2],
    ),
    # Debian's package gives Patroni no watchdog.
    "patroni": Kind("Patroni, default", "freeze-patroni", cluster='stack = "patroni"\npatroni.watchdog = "off"\n'),
    "tight": Kind(
        "Patroni, tight, watchdog",
        "freeze-patroni",
        cluster='stack = "patroni"\npatroni = { profile = "tight", watchdog = "required" }\n',
    ),
}


class Run(NamedTuple):
    """One cluster of a kind."""

    name: str
    kind: Kind
    synchronous: bool

    @property
    def faults(self) -> tuple[str, ...]:
        """What is tried on it."""
        return FAULTS[:2] if self.synchronous else (*self.kind.faults, self.kind.hangs)

    @property
    def table(self) -> str:
        """The name of its table among the results."""
        return f"{self.kind.title}, synchronous" if self.synchronous else self.kind.title

    @property
    def topology(self) -> str:
        """Its topology file."""
        nodes = "\n".join(
            f'shop{letter} = {{ address = "192.168.99.{number}", site = "dc{number}"'
            + (f', bmc = "192.168.99.{200 + number}"' if self.kind.bmc else "")
            + " }"
            for number, letter in enumerate("abc", 1)
        )
        instance = 'synchronous = { method = "ANY", count = 1 }\n' if self.synchronous else "synchronous = false\n"
        return TOPOLOGY.format(
            name=self.name, top=self.kind.top, cluster=self.kind.cluster, nodes=nodes, instance=instance
        )


def runs(chosen: Iterable[str]) -> Iterator[Run]:
    """Return every cluster of these kinds."""
    for name in chosen:
        yield Run(name, KINDS[name], synchronous=False)
        yield Run(f"{name}-synchronous", KINDS[name], synchronous=True)


def measure(run: Run, out: Path, rounds: int, faults: Sequence[str] = (), options: Sequence[str] = ()) -> None:
    """Try the faults, or what is left of them; a failed trial is a result like another, and doesn't stop it."""
    folder, faults = out / run.name, faults or run.faults
    folder.mkdir(exist_ok=True)
    topology = folder / "topology.toml"
    topology.write_text(run.topology, encoding="utf-8")
    lab = ["--lab", str(folder / "lab"), "--topology", str(topology)]
    print(f"{run.name}: {', '.join(faults)}", flush=True)
    with (folder / "log").open("ab") as log:

        def test(report: Path, *how: str) -> None:
            command = [str(COMMAND), *lab, "test", *how, "--out", str(report)]
            done = subprocess.run(command, stdout=log, stderr=log, check=False).returncode
            if done > 1:
                sys.exit(f"{run.name} ended with {done}: see {folder / 'log'}")

        reports = reports_of(run, out)
        try:
            for report in reports:
                test(report, "--resume")
            tried = Counter(trial["fault"] for trial in trials_of(run, out))
            left = rounds - min(tried[fault] for fault in faults)
            if left > 0:
                named = (f"--fault={fault}" for fault in faults if tried[fault] < rounds)
                test(folder / f"test-{len(reports) + 1}", "--target=primary", f"--rounds={left}", *named, *options)
        finally:
            subprocess.run([COMMAND, *lab, "destroy", "--yes"], stdout=log, stderr=log, check=False)


def reports_of(run: Run, out: Path) -> list[Path]:
    """Return the folders of a cluster's reports: one, and another for each time that more rounds were wanted."""
    return sorted((out / run.name).glob("test*"))


def trials_of(run: Run, out: Path) -> list[dict[str, Any]]:
    """Return what was measured of a cluster, now or by an earlier run."""
    summaries = (report / "summary.json" for report in reports_of(run, out))
    return [trial for one in summaries if one.exists() for trial in json.loads(one.read_text("utf-8"))["trials"]]


def rows(run: Run, trials: Iterable[Mapping[str, Any]]) -> dict[str, dict[str, str]]:
    """Return a row for each fault: the median time without writes, each of them, and what else happened to clients.

    A trial that failed for another reason, like a second primary, has its time without writes all the same.
    """
    found = {}
    for fault in run.faults:
        tried = [one for one in trials if one["fault"] == fault]
        mine = [one for one in tried if one["recovered"] or one["reaction_s"] is not None]
        if not mine:
            continue
        away = sorted(one["away_s"] or 0.0 for one in mine)
        both = max(one["dual_primary_s"] or 0.0 for one in mine)
        lost, acknowledged = (sum(one[key] or 0 for one in mine) for key in ("lost", "acknowledged"))
        found[fault] = {
            "write outage": f"{statistics.median(away):.1f} s" + (f", two primaries for {both:.0f} s" * (both >= 1)),
            "each": ", ".join(f"{seconds:.1f}" for seconds in away),
            "lost": f"{lost} of {acknowledged}",
        }
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=Path, required=True, help="a folder for all reports; an earlier one goes on")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--kind", action="append", choices=KINDS, help="only this one; may be repeated")
    cores = len(os.sched_getaffinity(0))
    parser.add_argument("--labs", type=int, default=max(1, cores // 2), help="how many are measured at once")
    wanted = parser.parse_args()
    wanted.out.mkdir(parents=True, exist_ok=True)
    with ThreadPoolExecutor(wanted.labs) as pool:
        list(pool.map(lambda run: measure(run, wanted.out.resolve(), wanted.rounds), runs(wanted.kind or KINDS)))
    for run in runs(KINDS):
        if found := rows(run, trials_of(run, wanted.out)):
            record(run.table, "benchmarks/stacks.py", found)


if __name__ == "__main__":
    watch_host()
    main()
