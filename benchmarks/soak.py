"""Two hours of the recommended cluster without any command.

    sudo PYTHONPATH=. .venv/bin/python benchmarks/soak.py --out DIR

``README.md`` describes the method. The run rests before a node would reach its limit of rejoins.

The exit status is 1 if a commit is lost, a read is stale, a check fails, an incident is not notified, or the pair
needs a command for another reason than a documented limit.

Each stop for a person is listed and then repaired. ``DIR`` gets the rounds, the samples, the messages, the journals
and ``figures.json``; the file ``DIR/stop`` ends the faults early. Only a run of the full length on a quiet host is
recorded. ``--smoke`` goes through all parts in a few minutes.
"""

import argparse
import asyncio
import json
import math
import sys
import time
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from random import Random

from growth import Sample, collect_samples, summarize_files, summarize_memory
from pair_trials import PINNED_RATE, count_lost
from pairs import PACEMAKER
from pgbench import changed
from results import LOAD, record, watch_host
from soak_clients import DATABASE, OWNER, PASSWORD, StockClients, run_stock_clients
from soak_copies import (
    Moment,
    Recovery,
    check_archive,
    check_final_recovery,
    check_recovery,
    check_replica,
    check_standby,
    list_transfers,
    read_clocks,
    wait_for_first_backup,
)
from soak_faults import FAULTS, INTERRUPTED, NOTIFIED, Round, keep_round, rest, run_round
from unattended import Client, create_lab, find_roles, run_client

from tuchanka.base.errors import TuchankaError
from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.measure.analysis.beats import find_lost
from tuchanka.measure.events.habits import AmcheckRun, InvariantChecked
from tuchanka.measure.events.kinds import Event, LoadCounted
from tuchanka.measure.load.config import Load
from tuchanka.measure.load.habits import draw_mix
from tuchanka.measure.ranges import length
from tuchanka.trials.campaign.loaded import TrialHabits, loaded
from tuchanka.trials.campaign.pinned import Writer, write_to

DISTANCE = ("[network]\n", "[network]\nround_trip_ms = 10\nbandwidth_mbit = 400\n")
PROXIES = ("primary_vip", 'proxy.machines = ["tuchanka2a", "tuchanka2b"]\nproxy.pooling = "transaction"\nproxy.vip')
TOPOLOGY = f"""{changed(PACEMAKER, [DISTANCE, PROXIES])}\
databases.{DATABASE}.owner = "{OWNER}"
settings = {{ max_connections = 400, max_prepared_transactions = 10 }}

[clusters.tuchanka2.replicas.reports]
address = "192.168.88.21"
site = "dc3"

[machine]
memory = "4GiB"
data_disk = "16GiB"

[archive]
host = "witness"
full = "7d"
differential = "1d"
block_incremental = true

[notify.receivers.on-call]
command = "cat >> {NOTIFIED} && sync {NOTIFIED} {Path(NOTIFIED).parent}"
"""
MINUTES, MIX_S = 120.0, 900.0
CALM_SHARE, SMOKE_CALM_S = 1 / 8, 30.0
"""The run ends without faults, so that every daemon has one long life under load."""
FULL_LOAD, SMOKE_LOAD = "habits,16MB", "bulk-update,tablespace,8MB"


@dataclass
class Totals:
    """``checks`` counts the invariants, the runs of pg_amcheck, and the comparisons of copies."""

    rounds: list[Round] = field(default_factory=list)
    acknowledged: int = 0
    lost: int = 0
    reads: int = 0
    stale: int = 0
    checks: int = 0
    findings: list[str] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)
    recovery: Recovery | None = None
    has_full_length: bool = False

    def add_check(self, findings: list[str]) -> None:
        self.checks += 1
        self.findings += findings

    def add_load(self, events: list[Event]) -> None:
        """Count the commits and the checks of a mix that has ended."""
        served = list_transfers(events, math.inf)
        self.acknowledged += length(served)
        for event in events:
            self.checks += isinstance(event, InvariantChecked | AmcheckRun)
            if isinstance(event, LoadCounted):
                self.lost += length(find_lost(served, event.ranges))
            elif isinstance(event, InvariantChecked):
                self.lost += event.lost
                self.findings += [f"{event.habit}: {text}" for text in (*event.violations, *event.problems)]
            elif isinstance(event, AmcheckRun):
                texts = filter(None, (*event.corruptions, event.problem))
                self.findings += [f"pg_amcheck on {event.node}: {text}" for text in texts]

    async def add_stock_clients(self, clients: StockClients) -> None:
        self.acknowledged += len(clients.list_ids("committed", "warned"))
        self.lost += await clients.count_lost()
        self.reads, self.stale = len(clients.list_ids("read", "stale")), len(clients.list_ids("stale"))
        if not self.reads:
            self.findings.append("the stock clients have read nothing")

    def summarize(self) -> dict[str, dict[str, dict[str, str]]]:
        """Return the tables for Figures."""
        expected, missing, surplus = self.recovery or ("unknown",) * 3
        figures = {
            "faults": len(self.rounds),
            "failovers": sum(done.failover for done in self.rounds),
            "power cuts during a rewind or a copy": sum(len(done.cuts) for done in self.rounds),
            "stops for a person": sum(bool(done.waited) for done in self.rounds),
            "missing notifications": sum(len(done.untold) for done in self.rounds),
            "commits acknowledged": self.acknowledged,
            "commits lost": self.lost,
            "reads on a primary": self.reads,
            "stale reads": self.stale,
            "checks of the data": self.checks,
            "findings": len(self.findings),
            "PITR: acknowledged commits compared": expected,
            "PITR: commits missing": missing,
            "PITR: commits from after the target": surplus,
        }
        return {
            "soak": {name: {"in two hours": str(value)} for name, value in figures.items()},
            "soak memory": summarize_memory(self.samples),
            "soak files": summarize_files(self.samples),
        }


@dataclass
class Soak:
    """A run on a lab. ``targets`` are the possible times of the recovery, each with the events of its mix."""

    lab: Lab
    wanted: argparse.Namespace
    totals: Totals
    client: Client
    writers: list[Writer]
    stock: StockClients
    faults_end: float
    targets: list[tuple[Moment, list[Event]]] = field(default_factory=list)

    def is_cut_short(self) -> bool:
        is_broken = self.totals.lost or any(done.lost or done.failed for done in self.totals.rounds)
        return bool(is_broken) or (self.wanted.out / "stop").exists()

    def has_more_faults(self) -> bool:
        if self.wanted.smoke and len(self.totals.rounds) >= len(self.wanted.fault):
            return False
        return time.monotonic() < self.faults_end and not self.is_cut_short()

    async def play_rounds(self, until: float) -> None:
        lab, rounds = self.lab, self.totals.rounds
        await rest(lab, until)
        while self.has_more_faults() and time.monotonic() < until:
            rounds.append(result := Round(len(rounds) + 1, lab.topology.clusters[0].name))
            stale = len(self.stock.list_ids("stale"))
            try:
                await run_round(lab, self.client, result, self.wanted)
                result.lost = await count_lost(self.writers) + await self.stock.count_lost()
                result.stale = len(self.stock.list_ids("stale")) - stale
                if not result.waited:  # otherwise the repair is under way, and the next comparison covers it
                    self.totals.add_check(await check_standby(lab, *await find_roles(lab)))
                await rest(lab, until)
            except TuchankaError as error:
                result.failed = str(error)
            await keep_round(lab, result, self.wanted.out)

    async def collect_targets(self, events: list[Event]) -> None:
        while True:
            self.targets.append((read_clocks(), events))
            await asyncio.sleep(1)

    async def play_mix(self, number: int) -> bool:
        """Play faults under a mix of habits, check the data, and return whether that was the last mix."""
        lab, wanted, totals, (cluster,) = self.lab, self.wanted, self.totals, self.lab.topology.clusters
        mix, events = draw_mix(wanted.load.habits, wanted.seed, number), list[Event]()
        print(time.strftime("%T"), f"mix {number}:", *mix.names, flush=True)
        habits, instance = TrialHabits(mix, keeps_commits=True, is_upgraded=False), cluster.instances[0]
        async with loaded(lab, cluster, instance, wanted.load, number, events.append, Silent(), habits) as switch:
            await switch.start()
            collecting = asyncio.create_task(self.collect_targets(events))
            try:
                await self.play_rounds(min(self.faults_end, time.monotonic() + MIX_S))
            finally:
                collecting.cancel()
            is_last = not self.has_more_faults()
            if is_last and not self.is_cut_short():
                print(time.strftime("%T"), "the load goes on without faults", flush=True)
                await asyncio.sleep(SMOKE_CALM_S if wanted.smoke else 60 * wanted.minutes * CALM_SHARE)
                totals.has_full_length = True
        totals.add_load(events)
        standby, primary = await find_roles(lab)
        totals.add_check(await check_standby(lab, standby, primary) + await check_replica(lab, primary))
        print(time.strftime("%T"), f"{totals.checks} checks, {totals.lost} lost", *totals.findings, flush=True)
        return is_last


async def run_soak(lab: Lab, wanted: argparse.Namespace, totals: Totals) -> None:
    (cluster,) = lab.topology.clusters
    await wait_for_first_backup(lab)
    async with AsyncExitStack() as running:
        start, instance = running.enter_async_context, cluster.instances[0]
        running.callback(asyncio.create_task(collect_samples(lab, totals.samples)).cancel)
        writers = [await start(write_to(lab, cluster, instance, node.address, PINNED_RATE)) for node in cluster.nodes]
        client = await start(run_client(lab))
        writers.append(client.writer)
        stock = await start(run_stock_clients(lab, wanted.out / "stock-clients.log"))
        faults_end = time.monotonic() + 60 * wanted.minutes * (1 - CALM_SHARE)
        soak = Soak(lab, wanted, totals, client, writers, stock, faults_end)
        for number in count(1):
            if await soak.play_mix(number):
                break
    sampled = {sample.machine for sample in totals.samples if sample.daemons and sample.t > time.monotonic() - 120}
    unsampled = sorted({machine.name for machine in lab.topology.machines} - sampled)
    totals.findings += [f"{machine} has no recent sample of its daemons" for machine in unsampled]
    totals.acknowledged += sum(len(writer.acknowledged) for writer in writers)
    totals.lost += await count_lost(writers)
    await totals.add_stock_clients(stock)
    totals.add_check(await check_archive(lab))
    # A late target makes the recovery cross many timelines.
    target, events = Random(wanted.seed).choice(soak.targets[len(soak.targets) // 2 :])  # noqa: S311 - repeatable
    print(time.strftime("%T"), f"recovery to {target.wall}", flush=True)
    standby, primary = await find_roles(lab)
    totals.recovery = await check_recovery(lab, standby, target, writers, events)
    totals.add_check(totals.recovery.list_findings())
    totals.add_check(await check_final_recovery(lab, primary))


async def keep_logs(lab: Lab, out: Path) -> None:
    """Save the journal and the messages of each machine that answers."""

    async def save(machine: str, suffix: str, *command: str) -> None:
        done = await lab.machine(machine).run(command)
        (out / f"{machine}.{suffix}").write_text(done.stdout, encoding="utf-8", errors="replace")

    for machine in lab.topology.machines:
        journal = save(machine.name, "journal", "journalctl", "--merge", "--output=short-precise", "--lines=50000")
        await apart(journal, save(machine.name, "messages", "cat", NOTIFIED))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=lambda text: Path(text).resolve(), required=True, help="a new directory")
    parser.add_argument("--minutes", type=float, default=MINUTES)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--load", type=Load.of, help=f"as for 'tuchanka test'; by default {FULL_LOAD}")
    parser.add_argument("--fault", action="append", choices=sorted({*FAULTS, INTERRUPTED}), help="these, in turn")
    parser.add_argument("--smoke", action="store_true", help=f"a small load, and each --fault or {INTERRUPTED} once")
    wanted, totals = parser.parse_args(), Totals()
    is_standard = wanted.minutes == MINUTES and not (wanted.smoke or wanted.fault or wanted.load)
    wanted.load = wanted.load or Load.of(SMOKE_LOAD if wanted.smoke else FULL_LOAD)
    if wanted.smoke and not wanted.fault:
        wanted.fault = [INTERRUPTED]
    with create_lab(wanted.out, TOPOLOGY, **{OWNER: PASSWORD}) as lab:
        try:
            asyncio.run(run_soak(lab, wanted, totals))
        except TuchankaError as error:
            totals.findings.append(f"the run broke off: {error}")
        finally:
            (wanted.out / "samples.json").write_text(json.dumps(totals.samples), encoding="utf-8")
            (wanted.out / "figures.json").write_text(json.dumps(totals.summarize(), indent=2), encoding="utf-8")
            asyncio.run(keep_logs(lab, wanted.out))
    tables = totals.summarize()
    for rows in tables.values():
        print(*(f"{name}: {' | '.join(cells.values())}" for name, cells in rows.items()), "", sep="\n")
    for done in (done for done in totals.rounds if done.waited or done.is_bad):
        print(f"round {done.number}, {done.faults}:", done.waited, done.failed, *done.untold, done.evidence)
    print(*totals.findings, sep="\n")
    if objection := LOAD.find_objection():  # the verdict holds on a busy host too
        print(f"not recorded, because {objection}")
    elif is_standard and totals.has_full_length and totals.recovery is not None:
        for table, rows in tables.items():
            record(table, "benchmarks/soak.py", rows)
    return int(bool(totals.lost or totals.stale or totals.findings) or any(done.is_bad for done in totals.rounds))


if __name__ == "__main__":
    watch_host()
    sys.exit(main())
