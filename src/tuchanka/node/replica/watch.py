"""On a node: compares the replicas with the primary, and stops the cluster when a detached replica supersedes it.

Commands and the monitor read only this program's findings, so a silent replica delays none of them.
"""

import asyncio
import sys
import time
from collections import deque
from contextlib import closing
from pathlib import Path

from tuchanka.base.errors import TuchankaError
from tuchanka.base.instance_paths import HELPERS_RUN
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import UNLIMITED_S, together
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.rejoin.state import read_text, replace_text
from tuchanka.node.replica import files
from tuchanka.node.replica.gate import ask_replica, check_start
from tuchanka.node.replica.rules import judge_replica
from tuchanka.node.restore.node_state import KeptInstance
from tuchanka.node.session import Session, as_postgres

EVERY_S = 5
HELD = Path(HELPERS_RUN, "held-units")
"""Has a file for each unit whose start at boot waits for a replica's answer."""
POSITION = """select case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_flush_lsn() end
 - '0/0', pg_size_bytes(current_setting('wal_segment_size')), string_agg(host(client_addr), ' ')
 from pg_stat_activity where application_name = '{}' and usename = '{}'"""


async def watch_instance(machine: Runner, settings: files.WatchSettings, kept: KeptInstance) -> None:
    """Write the findings of one instance. A standby records its positions too, for the time after its promotion."""
    positions = {replica.name: deque([(0.0, 0)]) for replica in settings.replicas}
    while True:
        with closing(Session(kept.paths.sockets, kept.port, "replica-watch")) as session:
            row = session.ask(POSITION.format(files.HERALD, kept.paths.replicator))
        for replica in settings.replicas:
            if row and replica.is_promotable and replica.address in row[2].split():
                await step_down(machine, settings, replica.name)
        answers = await together(*(ask_replica(machine, kept, replica) for replica in settings.replicas))
        now, findings = time.monotonic(), []
        for replica, answer in zip(settings.replicas, answers, strict=True):
            past = positions[replica.name]
            if row:
                while past[-1][1] > int(row[0]):  # a rewind or PITR has abandoned these positions
                    past.pop()
                past.append((now, int(row[0])))
                while past[1][0] <= now - replica.allowed_s:
                    past.popleft()
                if problem := judge_replica(replica, answer, past[0][1], int(row[1])):
                    findings.append(f"{replica.name} {problem}\n")
        if row:
            with as_postgres():
                replace_text(files.FINDINGS.format(sockets=kept.paths.sockets, instance=kept.name), "".join(findings))
        await start_held_units(machine)
        await asyncio.sleep(EVERY_S)


async def step_down(machine: Runner, settings: files.WatchSettings, replica: str) -> None:
    """Mark the node as superseded, and stop its cluster software."""
    if not Path(files.SUPERSEDED).exists():
        sys.stderr.write(f"the cluster stops, because the detached replica {replica} has taken its place\n")
        replace_text(files.SUPERSEDED, replica)
    await machine.run(["systemctl", "stop", *settings.units], timeout=UNLIMITED_S)


async def find_objection(machine: Runner) -> str:
    """Return why the cluster may not start by itself; empty if it may."""
    try:
        await check_start(machine)
    except TuchankaError as error:
        return str(error)
    return ""


async def start_held_units(machine: Runner) -> None:
    """Start the units that the boot has left out, as soon as that is safe."""
    if any(HELD.glob("*")) and not await find_objection(machine):
        for unit in HELD.glob("*"):
            await machine.run(["systemctl", "start", "--no-block", unit.name])


async def permit_unit(machine: Runner, unit: str) -> int:
    """Return the status of a unit's ``ExecCondition``. A start after the boot is an administrator's decision."""
    is_booting = (await machine.run(["systemctl", "is-active", "--quiet", "multi-user.target"], check=False)).status
    if is_booting and (objection := await find_objection(machine)):
        sys.stderr.write(f"{objection}\n")
        HELD.mkdir(parents=True, exist_ok=True)
        (HELD / unit).touch()
        return 1
    (HELD / unit).unlink(missing_ok=True)
    return 0


def main() -> int:
    """Watch without end; with a unit as the argument, only say whether that unit may start."""
    settings = files.parse_watch_settings(read_text(files.WATCH_SETTINGS))
    machine = ThisMachine(settings.node)
    if sys.argv[1:]:
        return asyncio.run(permit_unit(machine, sys.argv[1]))
    asyncio.run(together(*(watch_instance(machine, settings, kept) for kept in settings.instances)))
    return 0
