"""Two hours of random faults without any command: ``sudo .venv/bin/python benchmarks/soak.py --out DIR``.

The example pair serves a load, the heartbeat, and a writer at each node's own address. A machine that has lost its
power boots after a random delay. Each node also loses its power during an automatic rewind, and again during the copy
that follows. The run rests before a node would reach its limit of rejoins. Every quarter of an hour, the run checks
the invariants of the load's habits, runs pg_amcheck on both nodes, and draws another mix of habits.

The exit status is 1 if a commit is lost, a check fails, an event is not notified, or the pair needs a command for
another reason than a documented limit. Each stop for a person is listed and then repaired. ``DIR`` gets
``rounds.jsonl`` and the journals of bad rounds; the file ``DIR/stop`` ends the run early. Only a run of the full
length on a quiet host is recorded.
"""

import argparse
import asyncio
import json
import re
import sys
import time
from contextlib import AsyncExitStack, suppress
from dataclasses import asdict, dataclass, field
from itertools import count, takewhile
from pathlib import Path
from random import Random

from pair_trials import LOSSES, PINNED_RATE, Result, Trial, count_lost
from pairs import PACEMAKER
from results import LOAD, record, watch_host
from unattended import Client, create_lab, find_roles, run_client

from tuchanka.base.errors import DeadlineExceeded, TuchankaError
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.cluster.rejoin import resume_rejoin
from tuchanka.machines.base import Machine, make_ready
from tuchanka.manage.operations.up import bring_up
from tuchanka.measure.analysis.beats import find_lost
from tuchanka.measure.events.habits import AmcheckRun, InvariantChecked
from tuchanka.measure.events.kinds import Event, LoadCounted, LoadServed
from tuchanka.measure.load.config import Load
from tuchanka.measure.load.habits import draw_mix
from tuchanka.measure.ranges import length
from tuchanka.node.rejoin.files import RECORD
from tuchanka.node.rejoin.limits import MAX_STARTS, STABLE_S, Record
from tuchanka.trials.campaign.evidence import keep_evidence
from tuchanka.trials.campaign.loaded import TrialHabits, loaded
from tuchanka.trials.campaign.pinned import write_to
from tuchanka.trials.campaign.unattended import wait_for_rejoin
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.targets import make_target

NOTIFIED = "/var/lib/postgresql/notified"
TOPOLOGY = f"""{PACEMAKER}failover_slots = true
settings = {{ max_connections = 400, max_prepared_transactions = 10 }}

[machine]
memory = "4GiB"
data_disk = "8GiB"

[notify]
command = "cat >> {NOTIFIED} && sync {NOTIFIED} {Path(NOTIFIED).parent}"
"""
INTERRUPTED = "interrupted-rejoin"
FAULTS = (*LOSSES, "witness", "shut-down", "kill-postgres", *("network-outage", "full-blackout") * 2)
LIMITS = re.compile(
    "waits for an administrator: .*(attempts to rejoin have failed|has rejoined|another full copy|does not fit)"
)
FREEZE = 'until pid=$(pgrep -ox "$1") && sleep "$2" && kill -STOP "$pid"; do sleep 0.02; done'
"""Stops a program in the middle of its work, which in a lab is over before a power cut could hit it."""
MINUTES, MIX_S, STEADY_SCALE, MOST_ATTEMPTS = 120.0, 900.0, 2.2, 3
HOLD_S, BOOT_S, WORK_S, NOTIFY_S = (3.0, 30.0), (0.0, 45.0), 90.0, 180.0


@dataclass
class Round(Result):
    """``cuts`` are the programs that a power cut has interrupted, and ``untold`` the missing notifications."""

    cuts: list[str] = field(default_factory=list)
    untold: list[str] = field(default_factory=list)

    @property
    def is_bad(self) -> bool:
        return bool(self.lost or self.failed or self.untold or (self.waited and not LIMITS.search(self.waited)))


async def read_files(lab: Lab, path: str) -> dict[str, str]:
    """Return node → the text of a file, which may be missing."""
    command = ["sh", "-c", f"test ! -e {path} || cat {path}"]
    return {node.name: (await node.run(command)).stdout for node in lab.nodes(lab.topology.clusters[0])}


async def read_records(lab: Lab) -> dict[str, Record]:
    return {node: Record(**json.loads(text or "{}")) for node, text in (await read_files(lab, RECORD)).items()}


async def read_notifications(lab: Lab) -> dict[str, str]:
    """Return ID → event and node. A line that a power cut has torn is sent again."""
    lines = re.findall(r"(?m)\{[^{\n]*\}$", "\n".join((await read_files(lab, NOTIFIED)).values()))
    return {message["id"]: f"{message['event']} {message['node']}" for message in map(json.loads, lines)}


async def list_untold(lab: Lab, expected: set[str], earlier: dict[str, str]) -> list[str]:
    async def have_arrived() -> bool:
        told = await read_notifications(lab)
        expected.difference_update(told[name] for name in told.keys() - earlier.keys())
        return not expected

    with suppress(DeadlineExceeded):  # what is still expected is the result
        await wait_until(have_arrived, deadline_s=NOTIFY_S, interval_s=2, what="the notifications")
    return sorted(expected)


async def rest(lab: Lab, end: float) -> None:
    """Leave the pair healthy until the next round cannot be a node's last allowed rejoin."""

    async def may_go_on() -> bool:
        starts = max(attempts.starts for attempts in (await read_records(lab)).values())
        return starts + MOST_ATTEMPTS < MAX_STARTS or time.monotonic() > end

    await wait_until(may_go_on, deadline_s=2 * STABLE_S, interval_s=10, what="the end of the count of rejoins")


async def interrupt_rejoin(trial: Trial, result: Round) -> None:
    """Give the primary WAL that its successor lacks, and cut its power during the rewind and during the copy."""
    machine = trial.lab.machine(trial.primary)
    await trial.cut_replication()
    await asyncio.sleep(1)
    await machine.power_off()
    await trial.undo.pop()()
    result.faults = [INTERRUPTED]
    await asyncio.sleep(10)
    for program in ("pg_rewind", "pg_basebackup"):
        await make_ready(machine)
        freeze = ["sh", "-c", FREEZE, "freeze", program, f"{trial.random.uniform(0.05, 0.2):.2f}"]
        if (await machine.run(["timeout", f"{WORK_S:g}", *freeze], timeout=2 * WORK_S, check=False)).status:
            return
        await machine.power_off()
        result.cuts.append(program)


async def play(trial: Trial, result: Round, name: str) -> None:
    """Inject a fault, and end it. No command reaches the cluster's software."""
    lab, cluster, random = trial.lab, trial.cluster, trial.random

    async def boot(machine: Machine, delay_s: float) -> None:
        await asyncio.sleep(delay_s if await machine.power_state() == "off" else 0)
        await make_ready(machine)

    if name == INTERRUPTED:
        await interrupt_rejoin(trial, result)
    elif fault := CATALOGUE.get(name):
        hit = trial.choose(name)[0] if fault.scope == "node" else cluster.name
        result.faults = result.faults or [name]
        target = make_target(lab, cluster, cluster.instances[0], fault, hit, trial.primary)
        await fault.apply(target)
        if fault.family == "network":
            trial.undo.append(lambda: fault.heal(target))
    else:
        await getattr(trial, name)()
    await asyncio.sleep(random.uniform(*HOLD_S))
    for undo in trial.undo:
        await undo()
    await together(*(boot(lab.machine(machine.name), random.uniform(*BOOT_S)) for machine in lab.topology.machines))
    await asyncio.sleep(10)  # a node can be reset after its fault has ended


async def run_round(lab: Lab, client: Client, result: Round, wanted: argparse.Namespace) -> None:
    (cluster,), random = lab.topology.clusters, Random(f"{wanted.seed} {result.number}")  # noqa: S311 - repeatable
    standby, result.primary = await find_roles(lab)
    before, told, began = await read_records(lab), await read_notifications(lab), time.monotonic()
    name = random.choice(FAULTS)
    if wanted.fault:
        name = wanted.fault[(result.number - 1) % len(wanted.fault)]
    elif result.number % 4 == 0 and not before[result.primary].begun_copies:  # a node makes only one copy an hour
        name = INTERRUPTED
    await play(Trial(lab, cluster, result.primary, standby, random, result, STEADY_SCALE), result, name)
    result.waited = await wait_for_rejoin(lab, cluster)
    result.outage_s = round(client.sum_outages(began), 1)
    if result.waited:
        waiting = re.findall(r"(\S+) waits for an administrator", result.waited)
        result.untold = await list_untold(lab, {f"needs-administrator {node}" for node in waiting}, told)
        result.evidence = await keep_evidence(lab, cluster, wanted.out, result.number, "unrepaired")
        await bring_up(lab, cluster, Silent())
        await resume_rejoin(lab)
        return
    await client.wait_for_redundancy(began)
    standby, primary = await find_roles(lab)
    result.failover = primary != result.primary
    events = {
        f"promoted {primary}": result.failover,
        f"running-alone {primary}": name in {"power", "shut-down", INTERRUPTED},
        f"rejoined {standby}": (await read_records(lab))[standby].starts > before[standby].starts,
    }
    result.untold = await list_untold(lab, {event for event, has_happened in events.items() if has_happened}, told)


@dataclass
class Totals:
    """``checks`` counts the invariants and the runs of pg_amcheck, and ``findings`` are those that did not pass."""

    rounds: list[Round] = field(default_factory=list)
    acknowledged: int = 0
    lost: int = 0
    checks: int = 0
    findings: list[str] = field(default_factory=list)

    def add_load(self, events: list[Event]) -> None:
        """Count the commits and the checks of a mix that has ended."""
        served = sorted((a, b) for event in events if isinstance(event, LoadServed) for a, b in event.acknowledged)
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


async def keep_round(lab: Lab, result: Round, out: Path) -> None:
    if result.is_bad:
        result.evidence = await keep_evidence(lab, lab.topology.clusters[0], out, result.number)
    line = json.dumps({key: value for key, value in asdict(result).items() if value})
    with (out / "rounds.jsonl").open("a", encoding="utf-8") as file:
        file.write(f"{line}\n")
    print(time.strftime("%T"), line, flush=True)


async def soak(lab: Lab, wanted: argparse.Namespace) -> Totals:
    (cluster,), totals = lab.topology.clusters, Totals()
    instance, end = cluster.instances[0], time.monotonic() + 60 * wanted.minutes

    def may_go_on(until: float) -> bool:
        is_broken = totals.lost or any(done.lost or done.failed for done in totals.rounds)
        return not is_broken and time.monotonic() < until and not (wanted.out / "stop").exists()

    async def play_rounds(until: float) -> None:
        await rest(lab, until)
        while may_go_on(until):
            totals.rounds.append(result := Round(len(totals.rounds) + 1, cluster.name))
            try:
                await run_round(lab, client, result, wanted)
                result.lost = await count_lost(writers)
                await rest(lab, until)
            except TuchankaError as error:
                result.failed = str(error)
            await keep_round(lab, result, wanted.out)

    async with AsyncExitStack() as running:
        start = running.enter_async_context
        writers = [await start(write_to(lab, cluster, instance, node.address, PINNED_RATE)) for node in cluster.nodes]
        client = await start(run_client(lab))
        writers.append(client.writer)
        for number in takewhile(lambda _: may_go_on(end), count(1)):
            mix, events = draw_mix(wanted.load.habits, wanted.seed, number), list[Event]()
            print(time.strftime("%T"), f"mix {number}:", *mix.names, flush=True)
            habits = TrialHabits(mix, keeps_commits=True, is_upgraded=False)
            async with loaded(lab, cluster, instance, wanted.load, number, events.append, Silent(), habits) as switch:
                await switch.start()
                await play_rounds(min(end, time.monotonic() + MIX_S))
            totals.add_load(events)
            print(time.strftime("%T"), f"{totals.checks} checks, {totals.lost} lost", *totals.findings, flush=True)
    totals.acknowledged += sum(len(writer.acknowledged) for writer in writers)
    totals.lost += await count_lost(writers)
    return totals


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=lambda text: Path(text).resolve(), required=True, help="a new directory")
    parser.add_argument("--minutes", type=float, default=MINUTES)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--load", type=Load.of, default="habits,32MB", help="as for 'tuchanka test'")
    parser.add_argument("--fault", action="append", choices=sorted({*FAULTS, INTERRUPTED}), help="these, in turn")
    wanted, began = parser.parse_args(), time.monotonic()
    with create_lab(wanted.out, TOPOLOGY) as lab:
        totals = asyncio.run(soak(lab, wanted))
    rounds = totals.rounds
    for done in (done for done in rounds if done.waited or done.is_bad):
        print(f"round {done.number}, {done.faults}:", done.waited, done.failed, *done.untold, done.evidence)
    figures = {
        "faults": len(rounds),
        "failovers": sum(done.failover for done in rounds),
        "power cuts during a rewind or a copy": sum(len(done.cuts) for done in rounds),
        "stops for a person": sum(bool(done.waited) for done in rounds),
        "missing notifications": sum(len(done.untold) for done in rounds),
        "commits acknowledged": totals.acknowledged,
        "lost": totals.lost,
        "checks of the data": totals.checks,
        "findings": len(totals.findings),
    }
    print(json.dumps(figures, indent=2))
    if objection := LOAD.find_objection():  # the verdict holds on a busy host too
        print(f"not recorded, because {objection}")
    elif wanted.minutes == MINUTES and time.monotonic() > began + 60 * MINUTES and not wanted.fault:
        record("soak", "benchmarks/soak.py", {"two hours": {name: str(value) for name, value in figures.items()}})
    return int(bool(totals.lost or totals.findings) or any(done.is_bad for done in rounds))


if __name__ == "__main__":
    watch_host()
    sys.exit(main())
