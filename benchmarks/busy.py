"""Ordinary events under load, beside Patroni: ``sudo .venv/bin/python benchmarks/busy.py --out DIR``.

``README.md`` describes the method. The labs run in turn, for up to four hours, and are removed.
A run goes on with the trials that ``DIR`` has, and records each row whose trials are there. The exit status is 1
if a goal is missed. A lost commit, or a pair that needs a command, ends the program.
"""

import argparse
import asyncio
import json
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import nullcontext
from functools import partial
from itertools import product
from pathlib import Path
from random import Random
from typing import NamedTuple

import shop
from pgbench import changed
from results import LOAD, read, record, watch_host
from unattended import FAST, POWER_LOSS, TOPOLOGIES, Client, create_lab, find_roles, run_client

from tuchanka.base.waiting import truth, wait_until
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.rejoin import pause_rejoin, reset_rejoin, resume_rejoin
from tuchanka.manage.crash_recovery import read_recoveries
from tuchanka.measure.analysis.roles import measure_time_alone
from tuchanka.trials.campaign.evidence import keep_evidence
from tuchanka.trials.campaign.unattended import wait_for_rejoin
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.targets import make_target

ROUND_TRIP_MS, BANDWIDTH_MBIT, FAILOVER_S = 10, 400, 90
SWITCHOVER, CRASH, SWITCH, BLACKOUT = "switchover", "crash of a backend", "reboot of the switch", "blackout"
INDEX, INDEX_LOSS = "`CREATE INDEX`", "power loss during `CREATE INDEX`"
FAULTS = (POWER_LOSS, INDEX_LOSS, CRASH, SWITCH, BLACKOUT)
EVENTS, DARK_S = (SWITCHOVER, *FAULTS, INDEX), {SWITCH: 20, BLACKOUT: 3}
IN_CATALOGUE = {POWER_LOSS: "power-off", INDEX_LOSS: "power-off", SWITCH: "network-outage", BLACKOUT: "full-blackout"}
BULK_ROWS = (50_000, 100_000, 200_000)
"""The update before each event, by round."""
WRITTEN, INDEX_PART = "select pg_current_wal_lsn() - '0/0';", 100 << 20
"""The power fails when the index has written this much WAL, about a quarter."""


class Series(NamedTuple):
    lab: str
    databases: int
    events: Sequence[str]
    wal_mb: int = 0
    """The WAL since the last checkpoint at each event, in place of the round's update."""
    is_idle: bool = False
    """One client, and no update before an event."""


OURS, THEIRS, SMALL, QUICK = "recommended pair", "Patroni", "0.5 GB", "fast"
SHORT, LONG, THEIR_SHORT, THEIR_LONG = (f"{name}, {size} GB" for name in (OURS, THEIRS) for size in (0.1, 2))
POOLED, THEIR_POOLED, IDLE, THEIR_IDLE = (
    f"{name}, {kind}" for kind in ("pooled", "pooled and idle") for name in (OURS, THEIRS)
)
OWN_VIP, POOLERS = 'primary_vip = "', 'proxy.machines = ["tuchanka2a", "tuchanka2b"]\nproxy.pooling = "transaction"\n'
POOLED_LABS = {
    POOLED: changed(TOPOLOGIES["Pacemaker"], [(OWN_VIP, f'{POOLERS}proxy.vip = "')]),
    THEIR_POOLED: changed(TOPOLOGIES["Patroni"], [(OWN_VIP, f"{POOLERS}# {OWN_VIP}")]),
}
"""Patroni has no VIP for the proxies, so its clients list both."""
SERIES = {
    SMALL: Series("Pacemaker", 1, (POWER_LOSS, CRASH)),
    OURS: Series("Pacemaker", 10, EVENTS),
    THEIRS: Series("Patroni", 10, EVENTS),
    QUICK: Series(FAST, 10, (POWER_LOSS,)),
    SHORT: Series("Pacemaker", 10, (CRASH, SWITCH), 100),
    LONG: Series("Pacemaker", 10, (CRASH, SWITCH), 2000),
    THEIR_SHORT: Series("Patroni", 10, (CRASH, SWITCH), 100),
    THEIR_LONG: Series("Patroni", 10, (CRASH, SWITCH), 2000),
    IDLE: Series(POOLED, 1, (SWITCHOVER,), is_idle=True),
    THEIR_IDLE: Series(THEIR_POOLED, 1, (SWITCHOVER,), is_idle=True),
    POOLED: Series(POOLED, 10, (SWITCHOVER, POWER_LOSS, CRASH)),
    THEIR_POOLED: Series(THEIR_POOLED, 10, (SWITCHOVER, POWER_LOSS, CRASH)),
}
TABLES = {
    "headline": (OURS, THEIRS),
    "little WAL": (SHORT, THEIR_SHORT),
    "much WAL": (LONG, THEIR_LONG),
}
"""The manual's tables of outages. Series that are in no table serve only the goals."""
POOLED_ROWS = {"{}, idle": (IDLE, THEIR_IDLE), "{}": (POOLED, THEIR_POOLED)}
"""The names of the rows in the table of pooled clients, and their series."""
SERVICES = """archive.host = "witness"\nnotify.command = 'logger -t notified "$TUCHANKA_TEXT"'\n"""
RARE_CHECKPOINTS = """alter system set max_wal_size = '6GB'; alter system set checkpoint_timeout = '1h';
select pg_reload_conf();"""
SINCE_CHECKPOINT = "select ((pg_current_wal_lsn() - redo_lsn) / 2 ^ 20)::int from pg_control_checkpoint();"


class Trial(NamedTuple):
    """The figures from ``transactions_per_s`` to ``predicted_recovery_s`` are from before the event.

    ``bulk_alone_s`` is the time alone during batch jobs. The last two figures are only those of pooled clients.
    """

    outage_s: float
    redundancy_s: float
    bulk_alone_s: float
    transactions_per_s: float
    wal_mb: float
    predicted_recovery_s: float
    unix_time: float = 0.0
    longest_wait_s: float = 0.0
    failures: float = 0


class Goal(NamedTuple):
    needs: set[tuple[str, str]]
    """Series and events."""
    measure: Callable[[], float]
    most: float

    def judge(self, played: Collection[tuple[str, str]]) -> str:
        if not self.needs.issubset(played):
            return "not measured"
        value = self.measure()
        return f"{'met' if value <= self.most else 'MISSED'}, {value:.2f} against {self.most}"


Trials = Mapping[str, Sequence[Trial]]


async def strike(lab: Lab, client: Client, event: str, primary: str) -> float:
    """Play an event, and return when the power or the network was back, or else when the event took effect."""
    if event == CRASH:
        await lab.machine(primary).run(["pkill", "-KILL", "--newest", "--full", "^postgres: .* shop shop0 "])
        return time.monotonic()
    (cluster,), fault = lab.topology.clusters, CATALOGUE[IN_CATALOGUE.get(event, event)]
    hit = cluster.name if event in {SWITCHOVER, *DARK_S} else primary
    target = make_target(lab, cluster, cluster.instances[0], fault, hit, primary)
    if event == SWITCHOVER:  # as the operation's own command does
        await pause_rejoin(lab, cluster, command="switchover")
    back = struck = await fault.apply(target)
    if fault.name == "power-off":
        serves = truth(lambda: max(client.writer.acknowledged.values()) > struck + 1)
        await wait_until(serves, deadline_s=FAILOVER_S, what="the failover")
    if event != SWITCHOVER:
        await asyncio.sleep(DARK_S.get(event, 3))
        back = time.monotonic()
    await fault.heal(target)
    if event == SWITCHOVER:
        await resume_rejoin(lab, cluster)
    return back


async def write_wal(lab: Lab, series: Series, random: Random) -> None:
    """Update orders until both nodes have the series' WAL since their last checkpoint."""
    standby, primary = await find_roles(lab)
    for node in (primary, standby):
        await shop.query(lab, node, f"{RARE_CHECKPOINTS} checkpoint;")
        await shop.wait_for_replay(lab, primary)
    while (missing_mb := series.wal_mb - int(await shop.query(lab, primary, SINCE_CHECKPOINT))) > 0:
        rows = min(1000 * missing_mb, max(BULK_ROWS))
        update = shop.UPDATE.format(random.randrange(shop.ROWS - rows), rows)
        await shop.query(lab, primary, update, f"shop{random.randrange(series.databases)}")


async def play(lab: Lab, client: Client, event: str, series: Series, rows: int, random: Random) -> Trial:
    if event in {SWITCHOVER, CRASH, SWITCH} and (problem := await wait_for_rejoin(lab, lab.topology.clusters[0])):
        sys.exit(problem)
    (_, primary), bulk_began = await find_roles(lab), time.monotonic()
    rate = await shop.measure_rate(lab, primary, series.databases)
    update = shop.UPDATE.format(random.randrange(shop.ROWS - rows), rows)
    if series.wal_mb:
        await write_wal(lab, series, random)
    elif not series.is_idle:
        await shop.query(lab, primary, shop.DROP_INDEX if event in {INDEX, INDEX_LOSS} else update, "shop0")
    await shop.wait_for_replay(lab, primary)
    recovery = (await read_recoveries(lab, lab.topology.clusters[0].instances[0]))[primary]
    if recovery is None:
        sys.exit(f"{primary} does not answer before the {event}")
    written = int(await shop.query(lab, primary, WRITTEN))
    job = asyncio.create_task(shop.query(lab, primary, shop.INDEX if event in {INDEX, INDEX_LOSS} else "", "shop0"))

    async def is_building() -> bool:
        return int(await shop.query(lab, primary, WRITTEN)) > written + INDEX_PART

    if event == INDEX_LOSS:
        await wait_until(is_building, deadline_s=FAILOVER_S, interval_s=0.2, what="the index's WAL")
    began, unix_time = time.monotonic(), time.time()
    if event != INDEX_LOSS:
        await job
    back = bulk_ended = time.monotonic()
    if event != INDEX:
        back = await strike(lab, client, event, primary)
    await asyncio.gather(job, return_exceptions=True)  # the power loss has ended the job
    redundancy_s = await client.wait_for_redundancy(back)
    states = [state for state in client.states if bulk_began - 2 < state.t < bulk_ended]
    alone_s = measure_time_alone(states, [(t, t) for t in client.writer.acknowledged.values()])
    outage_s = client.sum_outages(began, back if event in DARK_S else 0.0)
    alone_s = bulk_ended - bulk_began if alone_s is None else alone_s
    return Trial(outage_s, redundancy_s, alone_s, rate, recovery.wal_bytes / 2**20, recovery.seconds, unix_time)


async def play_pooled(lab: Lab, client: Client, event: str, series: Series, rows: int, random: Random) -> Trial:
    """Play an event with clients of its own, whose logs are complete only when they have ended."""
    with tempfile.TemporaryDirectory() as logs:
        async with shop.run_clients(lab, series.databases, 1 if series.is_idle else shop.CLIENTS, Path(logs)):
            trial = await play(lab, client, event, series, rows, random)
        waits = shop.read_waits(Path(logs), trial.unix_time)
    return trial._replace(longest_wait_s=waits.longest_s, failures=waits.failures)


async def play_series(lab: Lab, series: Series, folder: Path) -> Trials:
    """Each round has another amount of WAL and another order of events, which are the same for both stacks."""
    (cluster,), trials = lab.topology.clusters, {event: list[Trial]() for event in series.events}
    await shop.create_databases(lab, series.databases)
    is_pooled = series.lab in POOLED_LABS
    play_event = play_pooled if is_pooled else play
    try:
        async with nullcontext() if is_pooled else shop.run_clients(lab, series.databases), run_client(lab) as client:
            for rows in BULK_ROWS:
                random = Random(rows)  # noqa: S311 - repeatable
                await reset_rejoin(lab, cluster)
                for event in random.sample(series.events, len(series.events)):
                    trials[event].append(await play_event(lab, client, event, series, rows, random))
                    figures = (f"{name} {value:.2f}" for name, value in trials[event][-1]._asdict().items())
                    print(time.strftime("%T"), f"{event}: {', '.join(figures)}", flush=True)
                    if objection := LOAD.find_objection():
                        sys.exit(f"the series is not recorded, because {objection}")
    finally:
        await keep_evidence(lab, cluster, folder, series.databases)
    if lost := await client.writer.count_lost():
        sys.exit(f"{lost} acknowledged commits are lost; see {folder}")
    return trials


def describe(event: str, median: Trial, trials: Sequence[Trial]) -> str:
    least, most = (Trial(*map(bound, zip(*trials, strict=True))) for bound in (min, max))
    outage = f"{median.outage_s:.1f} s ({least.outage_s:.1f} to {most.outage_s:.1f})"
    if event == INDEX:
        return f"{outage}, {'alone' if median.bulk_alone_s else 'synchronous throughout'}"
    return (
        f"{outage}, redundant after {median.redundancy_s:.0f} s ({least.redundancy_s:.0f} to {most.redundancy_s:.0f})"
    )


def describe_waits(stack: str, trials: Sequence[Trial]) -> dict[str, str]:
    """Return the cells of one stack in the table of pooled clients."""
    waits, failures = sorted(trial.longest_wait_s for trial in trials), sum(trial.failures for trial in trials)
    return {
        f"{stack}: longest wait": f"{statistics.median(waits):.2f} s ({waits[0]:.2f} to {waits[-1]:.2f})",
        f"{stack}: failed transactions": f"{failures:.0f}",
    }


def record_changes(table: str, rows: Mapping[str, Mapping[str, str]]) -> None:
    """Record the rows that differ from the recorded rows; the others keep their version."""
    recorded = {result.row: result.figures for result in read() if result.table == table}
    if changes := {row: figures for row, figures in rows.items() if figures != recorded.get(row)}:
        record(table, "benchmarks/busy.py", changes)


def record_tables(found: Mapping[str, Trials], medians: Mapping[str, Mapping[str, Trial]]) -> None:
    """Record each event that both stacks have played."""

    def list_events(ours: str, theirs: str) -> list[str]:
        return [event for event in found.get(ours, ()) if event in found.get(theirs, ())]

    for table, names in TABLES.items():
        rows = {
            event: {name: describe(event, medians[name][event], found[name][event]) for name in names}
            for event in list_events(*names)
        }
        record_changes(table, rows)
    pooled_rows = {
        row.format(event): describe_waits(OURS, found[ours][event]) | describe_waits(THEIRS, found[theirs][event])
        for row, (ours, theirs) in POOLED_ROWS.items()
        for event in list_events(ours, theirs)
    }
    record_changes("pooled clients", pooled_rows)


def report(found: Mapping[str, Trials]) -> int:
    """Record the medians and the ranges, print each goal, and return the exit status."""
    medians = {
        name: {event: Trial(*map(statistics.median, zip(*trials[event], strict=True))) for event in trials}
        for name, trials in found.items()
    }
    record_tables(found, medians)

    def compare(other: str, figure: str, events: Sequence[str], own: str = OURS) -> float:
        ours, others = (sum(getattr(medians[name][event], figure) for event in events) for name in (own, other))
        return float(ours / others)

    def exceed_range(event: str) -> float:
        return min(found[OURS][event]).outage_s / max(found[THEIRS][event]).outage_s

    def by(other: str, figure: str, events: Sequence[str], most: float, own: str = OURS) -> Goal:
        return Goal({*product((own, other), events)}, lambda: compare(other, figure, events, own), most)

    goals = {
        "summed outage of the faults, by Patroni's": by(THEIRS, "outage_s", FAULTS, 0.35),
        **{
            f"shortest outage of {event}, by Patroni's longest": Goal(
                {(OURS, event), (THEIRS, event)}, partial(exceed_range, event), 1
            )
            for event in EVENTS
        },
        f"outage of {SWITCH}, by Patroni's": by(THEIRS, "outage_s", [SWITCH], 0.6),
        f"outage of {SWITCHOVER}, by Patroni's": by(THEIRS, "outage_s", [SWITCHOVER], 0.6),
        f"longest pooled wait in a {SWITCHOVER}, by Patroni's": by(
            THEIR_POOLED, "longest_wait_s", [SWITCHOVER], 0.4, POOLED
        ),
        f"seconds of the longest pooled wait in an idle {SWITCHOVER}": Goal(
            {(IDLE, SWITCHOVER)}, lambda: medians[IDLE][SWITCHOVER].longest_wait_s, 1
        ),
        f"failed pooled transactions in a {SWITCHOVER}": Goal(
            {(IDLE, SWITCHOVER), (POOLED, SWITCHOVER)},
            lambda: sum(trial.failures for name in (IDLE, POOLED) for trial in found[name][SWITCHOVER]),
            0,
        ),
        f"outage of {CRASH} at 2 GB of WAL, by Patroni's": by(THEIR_LONG, "outage_s", [CRASH], 0.3, LONG),
        **{
            f"outage of {event} at 2 GB of WAL, by 0.1 GB": by(SHORT, "outage_s", [event], 1.5, LONG)
            for event in SERIES[LONG].events
        },
        "summed time to redundancy, by Patroni's": by(THEIRS, "redundancy_s", FAULTS, 0.7),
        "seconds alone in batch jobs": Goal(
            {*product([OURS], EVENTS)},
            lambda: sum(trial.bulk_alone_s for trials in found[OURS].values() for trial in trials),
            0,
        ),
        "seconds of a power loss under fast": Goal(
            {(QUICK, POWER_LOSS)}, lambda: medians[QUICK][POWER_LOSS].outage_s, 3
        ),
        "outage at 5 GB, by 0.5 GB": by(SMALL, "outage_s", SERIES[SMALL].events, 1.5),
        "time to redundancy at 5 GB, by 0.5 GB": by(SMALL, "redundancy_s", SERIES[SMALL].events, 1.5),
    }
    played = {(name, event) for name, trials in found.items() for event in trials}
    verdicts = {name: goal.judge(played) for name, goal in goals.items()}
    for name, verdict in verdicts.items():
        print(f"{name}: {verdict}")
    return int(any(verdict.startswith("MISSED") for verdict in verdicts.values()))


def read_trials(file: Path) -> Trials:
    """Return the trials of a series that earlier runs have stored."""
    stored = json.loads(file.read_bytes()) if file.exists() else {}
    return {event: [Trial(*figures) for figures in trials] for event, trials in stored.items()}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--out", type=lambda text: Path(text).resolve(), required=True)
    parser.add_argument("--only", action="append", choices=SERIES, help="play only this series now")
    parser.add_argument("--event", action="append", choices=EVENTS, help="play only this event now")
    wanted = parser.parse_args()
    files, missing = {name: wanted.out / f"{name}.json" for name in SERIES}, {}
    for name in (name for name in SERIES if name in (wanted.only or SERIES)):
        unplayed = {*(wanted.event or EVENTS)} - read_trials(files[name]).keys()
        if events := [event for event in SERIES[name].events if event in unplayed]:
            missing[name] = SERIES[name]._replace(events=events)
    for kind in dict.fromkeys(series.lab for series in missing.values()):
        folder = wanted.out / f"{kind.replace(', ', '-').replace(' ', '-')}-{time.strftime('%H%M%S')}"
        topology = shop.enlarge(SERVICES + (TOPOLOGIES | POOLED_LABS)[kind], ROUND_TRIP_MS, BANDWIDTH_MBIT)
        with create_lab(folder, topology) as lab:
            for name in (name for name, series in missing.items() if series.lab == kind):
                print(name, flush=True)
                trials = asyncio.run(play_series(lab, missing[name], folder))
                files[name].write_text(json.dumps({**read_trials(files[name]), **trials}), encoding="utf-8")
    return report({name: read_trials(file) for name, file in files.items()})


if __name__ == "__main__":
    watch_host()
    sys.exit(main())
