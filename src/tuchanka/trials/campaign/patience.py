"""Interrupts a primary for random times, and sees what the cluster makes of it."""

import asyncio
import json
import math
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, replace
from pathlib import Path
from random import Random

from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.base.files import read_text
from tuchanka.base.waiting import truth, wait_until
from tuchanka.cluster.contract.stack import primary_of, stack_of
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Progress, Silent
from tuchanka.cluster.rejoin import reset_rejoin
from tuchanka.machines.base import DiskHang, Machine, PowerLog
from tuchanka.manage.heartbeat import configure, recording
from tuchanka.manage.operations.up import bring_up
from tuchanka.measure.analysis.patience import EDGES, KINDS, Interruption, Kind, without_writes
from tuchanka.measure.events.kinds import Event, Write
from tuchanka.measure.events.shape import validate
from tuchanka.measure.load.config import Load
from tuchanka.topology.instance import Instance
from tuchanka.topology.prediction import Reaction
from tuchanka.topology.types import Cluster
from tuchanka.trials.campaign.loaded import loaded
from tuchanka.trials.campaign.unattended import wait_for_rejoin

FILE = "interruptions.jsonl"
LEAST_S = EDGES[0]
# Storage takes longer: paths change over, and a failed command is tried again.
MOST_S: Mapping[Kind, float] = {"pause": 10.0, "cut": 10.0, "storage": 25.0}
BEATS_S = 1.0
# A node that is to be fenced may look healthy for some seconds more: a reaction is waited for as long as one takes.
MARGIN_S = 3.0
PRIMARY_S = 30.0


def drawn(seed: int, count: int, kinds: Sequence[Kind] = KINDS) -> Iterator[tuple[Kind, float]]:
    """Yield ``count`` interruptions, the same for the same seed: the kinds in turn, with log-uniform seconds."""
    random = Random(seed)  # noqa: S311 - to be repeated, not to be secret
    for number in range(count):
        kind = kinds[number % len(kinds)]
        yield kind, math.exp(random.uniform(math.log(LEAST_S), math.log(MOST_S[kind])))


def kept(folder: Path) -> tuple[Interruption, ...]:
    """Return the interruptions recorded in a run's directory; raise ``InputError`` if their file is damaged."""
    file, hint = folder / FILE, "pass a new directory as --out"
    lines = read_text(file, hint=hint).splitlines() if file.exists() else []
    try:
        return tuple(validate(Interruption, json.loads(line)) for line in lines)
    except (ValueError, RecursionError) as error:
        raise InputError("is damaged", where=str(file), hint=hint) from error


async def interrupt_all(
    lab: Lab,
    cluster: Cluster,
    instance: Instance,
    seed: int,
    count: int,
    kinds: Sequence[Kind],
    load: Load | None,
    folder: Path,
    progress: Progress,
) -> None:
    """Pause, disconnect or stall the primary ``count`` times, for random durations, and append each result to a file.

    A result says whether a failover or reset followed, and the longest time without a write (``away``). Those already
    in ``folder`` are skipped. ``load`` only keeps the cluster busy. A missing primary or a failed repair raises
    ``DeadlineExceeded``.
    """
    done = len(kept(folder))
    await bring_up(lab, cluster, progress)
    acknowledged: list[float] = []

    def take(event: Event) -> None:
        if isinstance(event, Write) and event.outcome == "acknowledged":
            acknowledged.append(event.t)

    writer_config = configure(lab, [(cluster, instance)])
    async with loaded(lab, cluster, instance, load, 0, lambda _: None, progress), recording(lab, writer_config, take):
        for number, (kind, seconds) in enumerate(drawn(seed, count, kinds), 1):
            if number <= done:
                continue
            with progress.step(f"{number} of {count}", f"{kind} of {seconds:.2f} s") as note:
                acknowledged.clear()
                await wait_until(truth(lambda: bool(acknowledged)), deadline_s=PRIMARY_S, what="the first beat")
                await asyncio.sleep(BEATS_S)
                result = await interrupt(lab, cluster, instance, kind, seconds)
                result = replace(result, away=round(without_writes(acknowledged), 2))
                note("another primary" if result.failover else "reset" if result.reset else "nothing happened")
            with (folder / FILE).open("a", encoding="utf-8") as file:
                file.write(json.dumps(asdict(result)) + "\n")


async def interrupt(lab: Lab, cluster: Cluster, instance: Instance, kind: Kind, seconds: float) -> Interruption:
    """Interrupt the primary's machine once, restore the cluster, and return whether it failed over or was reset."""
    await reset_rejoin(lab, cluster)
    before = await _primary(lab, cluster, instance)
    machine = lab.machine(before)
    stops = _stops(machine)
    lasted = await _interrupted(machine, kind, seconds)
    expected: Reaction = "stuck stop" if kind == "storage" else "failover"
    reaction = stack_of(cluster).predict(lab.topology, cluster, expected)
    await asyncio.sleep((reaction.seconds if reaction else 0.0) + MARGIN_S)
    if cluster.heals_itself:
        await wait_for_rejoin(lab, cluster)
    await bring_up(lab, cluster, Silent())
    after = await _primary(lab, cluster, instance)
    return Interruption(kind, round(lasted, 3), failover=after != before, reset=_stops(machine) > stops)


async def _interrupted(machine: Machine, kind: Kind, seconds: float) -> float:
    """Pause the machine, cut its link or hang its disk for ``seconds``; return the actual duration."""
    if kind == "storage":
        return await _without_storage(machine, seconds)
    began = await (machine.pause() if kind == "pause" else machine.link(up=False))
    try:
        await asyncio.sleep(max(0.0, began + seconds - time.monotonic()))
    finally:
        ended = await (machine.resume() if kind == "pause" else machine.link(up=True))
    return ended - began


async def _without_storage(machine: Machine, seconds: float) -> float:
    if not isinstance(machine, DiskHang):
        raise DeploymentError(
            "this provider can't make a disk hang", where=machine.name, hint="choose another --kind"
        )
    began = await machine.hang_disk()
    try:
        await asyncio.sleep(max(0.0, began + seconds - time.monotonic()))
    finally:
        await machine.release_disk()
    return time.monotonic() - began


async def _primary(lab: Lab, cluster: Cluster, instance: Instance) -> str:

    async def found() -> str | None:
        return primary_of(await stack_of(cluster).read_roles(lab, cluster, instance))

    # Under a load that takes all processors a node may be too busy for one look.
    what, hint = f"a primary of {instance.name}", "run 'tuchanka status' for the cause"
    return await wait_until(found, deadline_s=PRIMARY_S, what=what, hint=hint)


def _stops(machine: Machine) -> int:
    return len(machine.stops()) if isinstance(machine, PowerLog) else 0
