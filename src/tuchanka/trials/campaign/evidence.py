"""What is asked of the clusters in the course of a trial: versions, journals, commits, alarms, evidence."""

import asyncio
import json
import os
import re
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from tuchanka import __version__
from tuchanka.base.errors import CommandFailed, DeadlineExceeded, MachineError, TuchankaError
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.stack import primary_of, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Console, Node, Power
from tuchanka.machines.systems import system_of
from tuchanka.measure.events.kinds import AlarmsSeen, ClocksCompared, Journal, LogWaits, RunStarted
from tuchanka.postgres.waiting import COUNT, read_count
from tuchanka.topology.instance import Instance
from tuchanka.topology.traits import NAMES, traits_of
from tuchanka.topology.types import Cluster
from tuchanka.trials.campaign import clocks

JOURNAL_S = 30.0
MARGIN_S = 2.0
HELPERS = (
    *("first_aid", "postgres_watch", "pacemaker_watch", "paf_order", "paf_shortcuts", "forget_address"),
    *("refuse_elsewhere", "caught_up", "fencing_at_once"),
)
"""The names under which a history records the helpers."""
# Everything that takes part in a failover; the rest of a journal is of no use to the anatomy.
UNITS = re.compile("|".join(("postgres-.*", *(traits_of(name).journal_units for name in NAMES))))

COLOURS = re.compile(r"\x1b\[[0-9;]*m")


async def read_journal(
    machine: Node, since: float, earlier: Sequence[ClocksCompared]
) -> tuple[list[Journal], list[ClocksCompared]]:
    """Return a machine's journal since ``since`` in this host's monotonic time, and the clock samples used.

    ``earlier`` are the samples taken during the trial. An unreachable machine gives no entries.
    """
    latest = await clocks.sample(machine)
    if latest is None:
        return [], list(earlier)
    samples = [*earlier, latest]
    # By its wall clock, whichever way that was set meanwhile.
    begin = min(clocks.wall_at(sample, since) for sample in samples) - MARGIN_S
    command = ["journalctl", "--quiet", "--output=json", f"--since=@{begin:.0f}"]
    try:
        done = await machine.run(command, timeout=JOURNAL_S, check=False)
    except MachineError, DeadlineExceeded:
        return [], samples
    return [line for line in in_our_time(machine.name, done.stdout, samples) if line.t >= since], samples


def in_our_time(node: str, text: str, samples: Sequence[ClocksCompared]) -> list[Journal]:
    """Parse the failover-related entries of ``journalctl --output=json``, in this host's monotonic time. Pure."""
    # All entries say whether the clock was set.
    entries = [entry for entry in map(_parse, text.splitlines()) if entry]
    moments = clocks.translate([_stamp(entry) for entry in entries], samples)
    return [
        Journal(moment, node, entry["SYSLOG_IDENTIFIER"], entry["MESSAGE"].strip())
        for moment, entry in zip(moments, entries, strict=True)
        if _is_of_interest(entry)
    ]


def _parse(line: str) -> dict[str, Any] | None:
    """Parse a JSON journal entry (systemd.journal-fields(7)); ``None`` if it is cut off or has no timestamps."""
    try:
        entry: dict[str, Any] = json.loads(line)
    except ValueError:  # cut off by a power loss
        return None
    if isinstance(message := entry.get("MESSAGE"), list):
        plain = COLOURS.sub("", bytes(message).decode(errors="replace")).replace("\t", " ")
        if plain.isprintable():  # but for its colours
            entry["MESSAGE"] = plain
    return entry if {"_BOOT_ID", "__MONOTONIC_TIMESTAMP", "__REALTIME_TIMESTAMP"} <= entry.keys() else None


def _stamp(entry: dict[str, Any]) -> clocks.Stamp:
    sent = entry.get("_SOURCE_REALTIME_TIMESTAMP")
    return clocks.Stamp(
        entry["_BOOT_ID"],
        int(entry["__MONOTONIC_TIMESTAMP"]) / 1e6,
        int(entry["__REALTIME_TIMESTAMP"]) / 1e6,
        None if sent is None else int(sent) / 1e6,
    )


def _is_of_interest(entry: dict[str, Any]) -> bool:
    unit, message = entry.get("SYSLOG_IDENTIFIER"), entry.get("MESSAGE")
    return isinstance(unit, str) and isinstance(message, str) and UNITS.fullmatch(unit) is not None


# What is measured, with what, on what: the first things that a history says.


async def run_started(deployment: Deployment, clusters: tuple[Cluster, ...], command: str) -> RunStarted:
    """Return the event that records a run's host, profile and software versions. The machines must be on."""
    system = system_of(deployment.topology)
    of_stacks = dict.fromkeys(name for cluster in clusters for name in system.packages.stacks[cluster.stack].measured)
    packages = (*map(system.packages.server.format, deployment.topology.versions), *of_stacks)
    versions = {
        cluster.name: await system.installer.read_versions(deployment.nodes(cluster)[0], packages)
        for cluster in clusters
    }
    return RunStarted(
        time.monotonic(),
        lab=deployment.topology.name,
        profile=deployment.topology.profile,
        provider=deployment.topology.provider,
        cores=os.cpu_count() or 0,
        versions={
            "tuchanka": __version__,
            "Python": ".".join(map(str, sys.version_info[:3])),
            "kernel": os.uname().release,
            **joined_versions(versions),
        },
        memory_bytes=os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES"),
        command=command,
        records_completion=True,
        helpers=dict.fromkeys(HELPERS, not deployment.topology.helpers.stock),
    )


def joined_versions(found: Mapping[str, Mapping[str, str]]) -> dict[str, str]:
    """Reduce cluster → program → version to program → version; differing versions are listed with their cluster."""
    joined = {}
    for program in dict.fromkeys(program for versions in found.values() for program in versions):
        by_cluster = {cluster: installed.get(program, "none") for cluster, installed in found.items()}
        first, *others = set(by_cluster.values())
        listed = ", ".join(f"{version} ({cluster})" for cluster, version in by_cluster.items())
        joined[program] = listed if others else first
    return joined


# Questions to an instance's primary in the middle of a trial, when that may go at any moment.

ANSWER_S = 60.0


async def ask_primary[T](
    deployment: Deployment,
    cluster: Cluster,
    instance: Instance,
    question: Callable[[str], Awaitable[T]],
    *,
    what: str,
) -> T:
    """Return ``question(node)`` for the primary's node; after a failure, retry on whichever node is the primary.

    Raises:
        DeadlineExceeded: none answered within a minute; ``what`` says for what one was needed.
    """
    trouble = "there is none"

    async def answered() -> list[T]:
        nonlocal trouble
        primary = primary_of(await stack_of(cluster).read_roles(deployment, cluster, instance))
        if primary is None:
            return []
        try:
            return [await question(primary)]
        except (CommandFailed, MachineError) as error:
            trouble = str(error)
            return []

    wanted = f"a primary of {instance.name} {what}"
    (answer,) = await wait_until(answered, deadline_s=ANSWER_S, interval_s=0.5, what=wanted, why_not=lambda: trouble)
    return answer


# Looks a few times a minute how much log waits for the archive on each node, while a trial runs.

LOG_EVERY_S = 10.0
COUNT_S = 5.0


@asynccontextmanager
async def waiting_log_sampled(
    deployment: Deployment, cluster: Cluster, add: Callable[[LogWaits], None]
) -> AsyncIterator[None]:
    """While the block runs, pass samples of each archived instance's unarchived WAL to ``add``."""
    archived = [instance for instance in cluster.instances if instance.archive]
    if not archived or deployment.topology.archive is None:
        yield
        return
    sampler = asyncio.create_task(_look_at_log(deployment, archived, add))
    try:
        yield
    finally:
        sampler.cancel()
        await asyncio.wait([sampler])


async def _look_at_log(deployment: Deployment, archived: list[Instance], add: Callable[[LogWaits], None]) -> None:

    async def one(instance: Instance, node: str) -> None:
        folder = f"{instance.paths.data}/pg_wal"
        # A node that the fault took away has nothing to say.
        with suppress(TuchankaError):
            done = await deployment.machine(node).run(
                ["sh", "-c", COUNT, "count", folder], timeout=COUNT_S, check=False
            )
            if (backlog := read_count(done.stdout)) is not None:
                add(LogWaits(time.monotonic(), instance.name, node, backlog[1]))

    while True:
        await together(*(one(instance, node) for instance in archived for node in instance.nodes))
        await asyncio.sleep(LOG_EVERY_S)


# Whether an alarm reports the fault, and whether the alarm ends afterwards.

RAISED_S = 30.0
CLOSED_S = 60.0
AGAIN_S = 2.0


Add = Callable[[AlarmsSeen], None]


async def alarms_raised(deployment: Deployment, cluster: Cluster, trial: int, add: Add) -> None:
    """Wait until the cluster has active alarms exactly if it has problems, or for ``RAISED_S`` seconds at most.

    The last sample of both is passed to ``add``, as an event of the fault test with the number ``trial``.
    """
    await _look_at_alarms(
        deployment, cluster, trial, add, lambda seen: bool(seen.alarms) == bool(seen.wrong), RAISED_S
    )


async def alarms_closed(deployment: Deployment, cluster: Cluster, trial: int, add: Add) -> None:
    """Wait until the cluster has neither alarms nor problems, or for ``CLOSED_S`` seconds at most.

    The last sample of both is passed to ``add``, as an event of the fault test with the number ``trial``.
    """
    await _look_at_alarms(deployment, cluster, trial, add, lambda seen: not seen.alarms and not seen.wrong, CLOSED_S)


async def _look_at_alarms(
    deployment: Deployment,
    cluster: Cluster,
    trial: int,
    add: Add,
    enough: Callable[[AlarmsSeen], bool],
    seconds: float,
) -> None:
    """Poll the alarms and problems until ``enough`` accepts them or ``seconds`` pass; ``add`` the last sample."""
    seen = AlarmsSeen(time.monotonic(), trial, [], ["the cluster's state can't be read"])

    async def as_wanted() -> bool:
        nonlocal seen
        try:
            alarms, wrong = await stack_of(cluster).read_alarms(deployment, cluster)
        except (DeadlineExceeded, MachineError) as error:
            alarms, wrong = (), (str(error),)
        seen = AlarmsSeen(time.monotonic(), trial, list(alarms), list(wrong))
        return enough(seen)

    with suppress(DeadlineExceeded):  # what was seen last says so
        await wait_until(as_wanted, deadline_s=seconds, interval_s=AGAIN_S, what="alarms that fit")
    add(seen)


# Keeps what the machines themselves say about a failed trial, in files beside the report.

ASK_S = 15.0
FOLDER = "evidence"


async def keep_evidence(deployment: Deployment, cluster: Cluster, folder: Path, trial: int, moment: str = "") -> str:
    """Save diagnostics of the cluster's nodes and witness, and return their directory relative to ``folder``.

    ``moment`` names a subdirectory for a collection in mid-trial. A machine that is off gives only its console log.
    """
    directory = Path(FOLDER) / f"trial-{trial}" / moment
    machines = deployment.machines_of((cluster,))
    await together(
        *(_of_machine(machine, folder / directory / machine.name, stack_of(cluster).evidence) for machine in machines)
    )
    return str(directory)


async def _of_machine(machine: Node, folder: Path, commands: Mapping[str, str]) -> None:
    """Save a machine's console log and, unless it is off, the output of ``commands`` (file name → script)."""
    folder.mkdir(parents=True, exist_ok=True)
    if isinstance(machine, Console):
        _write(folder / "console.txt", machine.console_log())
    if isinstance(machine, Power) and await machine.power_state() == "off":
        _write(folder / "off.txt", "the machine was off\n")
        return
    await together(*(_ask(machine, folder / name, command) for name, command in commands.items()))


async def _ask(machine: Node, file: Path, command: str) -> None:
    try:
        done = await machine.run(["sh", "-c", f"exec 2>&1; {command}"], timeout=ASK_S, check=False)
    except (MachineError, DeadlineExceeded) as error:
        _write(file, f"{error}\n")
    else:
        _write(file, done.stdout)


def _write(file: Path, text: str) -> None:
    file.write_text(text, encoding="utf-8", errors="replace")
