"""The program archive-check, which a timer starts on each node of an archived instance.

When a check is due, the primary verifies the archive's files, and a standby restores the newest backup beside its own
data. Every run copies the outcomes from the archive to the node, where ``status`` reads them.

A check with a time of day starts within 20 minutes of that time.
"""

import argparse
import asyncio
import fcntl
import json
import os
import shutil
import socket
import sys
import time
from collections.abc import Mapping
from dataclasses import asdict, replace
from pathlib import Path

from tuchanka.base.errors import DeploymentError, TuchankaError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.runner import Runner
from tuchanka.node.archive.aside import Aside, check_aside, discard_aside, make_aside
from tuchanka.node.archive.damage import find_unreplaced, read_marked_info
from tuchanka.node.archive.outcomes import CHECKS, WEEK_S, Check, Outcome, read_outcomes, store_outcome
from tuchanka.node.archive.owner import find_write_obstacle
from tuchanka.node.archive.paths import KEPT, KeptInstance, Repository
from tuchanka.node.archive.permit import explain_missing_permit
from tuchanka.node.archive.pgbackrest import Info, Unavailable
from tuchanka.node.archive.repositories import use_repository
from tuchanka.node.archive.resolve import Scope, resolve_target
from tuchanka.node.archive.schedule import DAY_S
from tuchanka.node.archive.target import LATEST
from tuchanka.node.archive.verify import verify_files
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.work_state import ignore_note
from tuchanka.node.timers import read_entry, report_exit

RESERVE = 0.15
"""The share of the data disk that a test restore leaves free; the slot guard acts below 10 %."""
WATCH_S = 2.0
ROLES: dict[str, Check] = {"f": "verify", "t": "restore"}
"""The result of pg_is_in_recovery() → the node's check."""


class Promoted(Exception):
    """The node is no longer a standby, so its test restore has ended without an outcome."""


class CheckHost(ThisMachine):
    """This node, with the files that the checks write."""

    async def put(self, files: Mapping[str, File]) -> None:
        """Replace files in directories of postgres, as postgres."""
        for path, file in files.items():
            script = 'cat > "$0.new" && mv "$0.new" "$0"'
            await self.run(["sh", "-c", script, path], stdin=file.content.encode(), user="postgres")


def _describe_server(node: str, kept: KeptInstance, port: int = 0) -> Aside:
    return Aside(kept.instance, kept.postgresql, node, port, kept.paths.found, kind="check")


def _connect(machine: CheckHost, kept: KeptInstance) -> Runner:
    return use_repository(machine, Repository(kept.repository))


async def verify_archive(machine: CheckHost, kept: KeptInstance, found: Info) -> tuple[str, bool]:
    """Return what is damaged, and whether the newest full backup is among it.

    Damage that was known before is no failure once a later backup has replaced what is damaged.
    """
    damage = await verify_files(_connect(machine, kept), kept.instance, kept.paths.data)
    sys.stdout.writelines(f"{kept.name}: repaired {name}\n" for name in damage.repaired)
    if damage.names and damage.names | damage.unread <= found.damaged and not find_unreplaced(found):
        return "", False
    newest = f"backup: {found.last_full.label}:" if found.last_full else ""
    return "; ".join(damage.lines[:3]), any(line.startswith((newest, "pgbackrest verify")) for line in damage.lines)


async def _recover_latest(machine: CheckHost, kept: KeptInstance, server: Aside) -> None:
    """An older backup that succeeded would hide the failure, so only the chosen backup is tried."""
    point = await resolve_target(machine, server.original, LATEST, scope=Scope((Repository(kept.repository),)))
    point = replace(point, target=replace(LATEST, backup=point.backup.label))
    await make_aside(machine, server, point, "127.0.0.1/32", ignore_note)


async def try_restore(machine: CheckHost, kept: KeptInstance, found: Info) -> tuple[str, bool]:
    """Recover to the end of the archive, and delete the result. Return the failure, and whether there was one.

    Raises:
        DeploymentError: the node can't spare the resources, which says nothing about the backup.
        Promoted: the node is no longer a standby.
    """
    with socket.create_server(("127.0.0.1", 0)) as unused:
        server = _describe_server(machine.name, kept, unused.getsockname()[1])
    disk = Path(kept.paths.data).parent
    reserve = int(RESERVE * shutil.disk_usage(disk).total)
    await check_aside(machine, server, found.backups[-1].size + reserve)
    signal = Path(kept.paths.data, "standby.signal")
    restoring = asyncio.create_task(_recover_latest(machine, kept, server))
    try:
        while not (await asyncio.wait([restoring], timeout=WATCH_S))[0]:
            if shutil.disk_usage(disk).free < reserve:
                raise DeploymentError(f"it was cancelled, because the data disk of {machine.name} is nearly full")
            if not signal.exists():
                raise Promoted
        try:
            restoring.result()
        except TuchankaError as error:
            if not signal.exists():  # the failover may have caused the failure
                raise Promoted from error
            return error.what, True
        return "", False
    finally:
        restoring.cancel()
        await asyncio.wait([restoring])
        await discard_aside(machine, server)


async def run_check(machine: CheckHost, kept: KeptInstance, check: Check, found: Info, last: Outcome) -> Outcome:
    """Run one check, and store its beginning and its outcome in the archive."""
    outcome, began = replace(last, began=time.time()), time.monotonic()
    try:
        await store_outcome(_connect(machine, kept), kept.instance, check, outcome)
        try:
            problem, doubts = await (verify_archive if check == "verify" else try_restore)(machine, kept, found)
        except TuchankaError as error:
            problem, doubts = error.what, last.doubts_newest
        except Promoted:  # the check stays due, for the next standby
            sys.stdout.write(f"{kept.name}: {check}: cancelled, because {machine.name} is no longer a standby\n")
            await store_outcome(_connect(machine, kept), kept.instance, check, last)
            return last
        outcome = replace(outcome, ended=time.time(), problem=problem, doubts_newest=doubts)
        if not problem:
            outcome = replace(outcome, passed=outcome.ended, seconds=round(time.monotonic() - began, 1))
        await store_outcome(_connect(machine, kept), kept.instance, check, outcome)
    except Unavailable as error:
        outcome = replace(outcome, problem=f"the archive is unavailable: {error}")
    sys.stdout.write(f"{kept.name}: {check}: {outcome.problem or f'passed in {outcome.seconds} s'}\n")
    return outcome


async def run_due_checks(
    machine: CheckHost, kept: KeptInstance, intervals: Mapping[Check, int], *, at_once: bool
) -> None:
    """Run the check of this node's role if it is due, and publish the outcomes; an interval of 0 means never."""
    if Path(_describe_server(machine.name, kept).paths.data).exists():  # a killed run has left it
        await discard_aside(machine, _describe_server(machine.name, kept))
    client = _connect(machine, kept)
    found = await read_marked_info(client, kept.instance)
    if not found.backups:
        return
    own = ROLES.get((await psql(machine, kept.port, "select pg_is_in_recovery()", check=False)).stdout.strip())
    if own and await find_write_obstacle(client, kept.instance, kept.port, kept.postgresql, found):
        return  # the keeper reports it
    if own == "verify" and await explain_missing_permit(machine, kept.instance, kept.paths.data):
        return
    outcomes, now = await read_outcomes(client, kept.instance), time.time()
    for check, interval_s in intervals.items():
        path = f"{PG_SOCKETS}/{kept.name}.archive-{check}"
        if not interval_s:
            await machine.run(["rm", "-f", path], user="postgres")
            continue
        schedule, first_backup = kept.find_schedule(check), found.backups[0].ended
        # The first test restore is due at once, or else when its time of day first comes.
        known_since = first_backup if now - first_backup < DAY_S else now
        first_restore = known_since + DAY_S if schedule.at and interval_s >= DAY_S else now - 1
        outcome = outcomes.get(check) or Outcome(first_backup if check == "verify" else first_restore - interval_s)
        if check == own and (at_once or outcome.is_due(interval_s, now, schedule)):
            outcome = await run_check(machine, kept, check, found, outcome)
        elif own and check not in outcomes and now - found.backups[0].ended >= DAY_S:  # before that backup expires
            await store_outcome(_connect(machine, kept), kept.instance, check, outcome)
        elif now - outcome.ended > interval_s + WEEK_S:
            outcome = replace(outcome, problem=outcome.problem or "it is more than a week overdue")
        await machine.put({path: File(json.dumps(asdict(outcome)) + "\n")})


def main() -> int:
    """Run once, as root, and return the exit status."""
    parser = argparse.ArgumentParser(prog="archive-check", description="Runs the checks of an archive that are due.")
    parser.add_argument("instance")
    parser.add_argument("--now", action="store_true", help="run this node's check even if it is not due")
    arguments = parser.parse_args()
    kept = read_entry(KEPT, arguments.instance, KeptInstance)
    intervals = dict(zip(CHECKS, (kept.verify_s, kept.test_restore_s), strict=True))
    try:
        lock = os.open(f"/run/archive-check-{kept.instance}.lock", os.O_WRONLY | os.O_CREAT, 0o600)
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        asyncio.run(run_due_checks(CheckHost(socket.gethostname()), kept, intervals, at_once=arguments.now))
    except BlockingIOError:
        return report_exit(f"{kept.name}: a check is already running", int(arguments.now))
    except Unavailable as error:  # the archive's keeper raises the alarm for that
        return report_exit(f"{kept.name}: the archive is unavailable: {error}", int(arguments.now))
    except (TuchankaError, OSError) as error:
        return report_exit(f"{kept.name}: {error}", 1)
    return 0
