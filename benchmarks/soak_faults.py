"""A round of the soak: a fault, the pair's own repair, and the notifications about both.

A machine that has lost its power boots after a random delay. Each node also loses its power during an automatic
rewind, and again during the copy that follows.
"""

import argparse
import asyncio
import json
import re
import time
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from random import Random

from pair_trials import LOSSES, Result, Trial
from unattended import Client, find_roles

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.cluster.rejoin import resume_rejoin
from tuchanka.machines.base import Machine, make_ready
from tuchanka.manage.operations.up import bring_up
from tuchanka.node.common.files import RECORD
from tuchanka.node.rejoin.limits import MAX_STARTS, STABLE_S, Record
from tuchanka.trials.campaign.evidence import keep_evidence
from tuchanka.trials.campaign.unattended import wait_for_rejoin
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.targets import make_target

NOTIFIED = "/var/tmp/notified"  # noqa: S108 - on a node
INTERRUPTED, WAITS = "interrupted-rejoin", "waits for you"
FAULTS = (*LOSSES, "witness", "shut-down", "kill-postgres", *("network-outage", "full-blackout") * 2)
LIMITS = re.compile(
    "waits for an administrator: .*(an attempt was interrupted|has rejoined|another full copy|does not fit)"
)
FREEZE = 'until pid=$(pgrep -of "^[^ ]*/$1 .* ") && sleep "$2" && kill -STOP "$pid"; do sleep 0.02; done'
"""Stops a program in the middle of its work, which in a lab is over before a power cut could hit it."""
STEADY_SCALE, MOST_ATTEMPTS = 2.2, 3
HOLD_S, BOOT_S, WORK_S, NOTIFY_S = (3.0, 30.0), (0.0, 45.0), 90.0, 180.0


@dataclass
class Round(Result):
    """``cuts`` are the programs that a power cut has interrupted, and ``untold`` the missing notifications.

    ``stale`` counts the reads on a primary that lacked an acknowledged commit.
    """

    cuts: list[str] = field(default_factory=list)
    untold: list[str] = field(default_factory=list)
    stale: int = 0

    @property
    def is_bad(self) -> bool:
        is_stranded = self.waited and not LIMITS.search(self.waited)
        return bool(self.lost or self.stale or self.failed or self.untold or is_stranded)


async def read_files(lab: Lab, path: str) -> dict[str, str]:
    """Return node → the text of a file, which may be missing."""
    command = ["sh", "-c", f"test ! -e {path} || cat {path}"]
    return {node.name: (await node.run(command)).stdout for node in lab.nodes(lab.topology.clusters[0])}


async def read_records(lab: Lab) -> dict[str, Record]:
    return {node: Record(**json.loads(text or "{}")) for node, text in (await read_files(lab, RECORD)).items()}


def parse_notifications(text: str) -> dict[str, str]:
    """Return ID → the state of each message about the service, or ``WAITS`` if a node waits for an administrator.

    A message that a power cut has torn is sent again, and continues that line.
    """
    lines = ('{"' + line.rpartition('{"')[2] for line in text.split("\n") if line.endswith('"}'))
    notifications = {}
    for line in lines:
        with suppress(json.JSONDecodeError):
            message = json.loads(line)
            if message["incident"].endswith("/service"):
                notifications[message["id"]] = WAITS if WAITS in message["action"] else message["state"]
    return notifications


async def read_notifications(lab: Lab) -> dict[str, str]:
    return parse_notifications("\n".join((await read_files(lab, NOTIFIED)).values()))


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


async def play(trial: Trial, result: Round, name: str, delay_share: float) -> None:
    """Inject a fault, and end it. No command reaches the cluster's software."""
    lab, cluster, random = trial.lab, trial.cluster, trial.random

    async def boot(machine: Machine, delay_s: float) -> None:
        await asyncio.sleep(delay_share * delay_s if await machine.power_state() == "off" else 0)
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
    await asyncio.sleep(max(HOLD_S[0], delay_share * random.uniform(*HOLD_S)))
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
    trial = Trial(lab, cluster, result.primary, standby, random, result, STEADY_SCALE)
    await play(trial, result, name, delay_share=0.3 if wanted.smoke else 1)
    result.waited = await wait_for_rejoin(lab, cluster)
    result.outage_s = round(client.sum_outages(began), 1)
    if result.waited:
        result.untold = await list_untold(
            lab, {WAITS} if "waits for an administrator" in result.waited else set(), told
        )
        result.evidence = await keep_evidence(lab, cluster, wanted.out, result.number, "unrepaired")
        await bring_up(lab, cluster, Silent())
        await resume_rejoin(lab)
        return
    await client.wait_for_redundancy(began)
    standby, primary = await find_roles(lab)
    result.failover = primary != result.primary
    has_rejoined = (await read_records(lab))[standby].starts > before[standby].starts
    if (result.failover or has_rejoined) and name != "shut-down":  # an orderly stop is planned work
        result.untold = await list_untold(lab, {"closed"}, told)


async def keep_round(lab: Lab, result: Round, out: Path) -> None:
    if result.is_bad:
        result.evidence = await keep_evidence(lab, lab.topology.clusters[0], out, result.number)
    line = json.dumps({key: value for key, value in asdict(result).items() if value})
    with (out / "rounds.jsonl").open("a", encoding="utf-8") as file:
        file.write(f"{line}\n")
    print(time.strftime("%T"), line, flush=True)
