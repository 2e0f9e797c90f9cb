"""Verifies the files of a repository, repairs those that exist twice, and records the other damage."""

import re
from collections.abc import Collection
from dataclasses import dataclass, replace
from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.runner import Runner
from tuchanka.node.archive import pgbackrest
from tuchanka.node.archive.contents import (
    find_reused_timeline,
    must_answer,
    push_file,
    read_way,
    require_archive,
)
from tuchanka.node.archive.damage import LABEL, is_damage, read_marked_info, record_damage
from tuchanka.node.archive.lineage import read_lineage
from tuchanka.node.archive.permit import refuse_without_permit
from tuchanka.node.archive.pgbackrest import Info, Unavailable
from tuchanka.node.archive.repositories import get_repository
from tuchanka.node.archive.timelines import list_histories
from tuchanka.node.postgres.long_work import run_long

REPAIR = Path(__file__).with_name("repair_twins.sh").read_text(encoding="utf-8")
BAD_SEGMENT = re.compile(r"invalid \w+ '?\d+-\d+/\w{16}/([0-9A-F]{24})")
BACKUP_RESULT = re.compile(r"backup: (\S+), status: ([^,]+),(.*(?:\n +missing:.*)?)")
LOG_ENTRY = re.compile(r"^\S.*(?:\n[ \t].*)*", re.MULTILINE)
READ_ERROR = "invalid result "
"""The verification logs these words for every error while it reads a file, also for a broken connection."""


@dataclass(frozen=True, slots=True)
class Damage:
    """A line for each thing that is wrong, and the ``names`` of the damaged backups and WAL segments.

    The backups and segments that are ``unread`` are neither known to be whole, nor to be damaged.
    """

    lines: tuple[str, ...] = ()
    names: frozenset[str] = frozenset()
    repaired: tuple[str, ...] = ()
    unread: frozenset[str] = frozenset()


async def verify_files(machine: Runner, instance: str, data: str) -> Damage:
    """Verify a repository, and record and repair its damage; raise ``DeploymentError`` if it is unreadable."""
    with require_archive(machine.name, instance):
        catalogue = await read_marked_info(machine, instance)
    if not catalogue.exists:
        return Damage()
    damage = await find_damage(machine, instance)
    if damage.lines and _list_labels(await must_answer(machine, machine.name, instance)) != _list_labels(catalogue):
        damage = await find_damage(machine, instance)  # files came or expired meanwhile
    try:
        for name in (damage.names ^ catalogue.damaged) - damage.unread if damage.names or not damage.lines else ():
            await record_damage(machine, instance, name, "its verification has failed" * (name in damage.names))
        repaired = (
            *await repair_twins(machine, instance, catalogue),
            *await _repair_histories(machine, instance, catalogue, data),
        )
    except (Unavailable, DeploymentError) as error:
        return replace(damage, lines=(*damage.lines, f"damage can't be recorded or repaired: {error}"))
    if damage.names:
        name = get_repository(machine).qualify(instance)
        await machine.run(["rm", "-f", f"{PG_SOCKETS}/{name}.archive-rest"], user="postgres")  # wakes the keeper
    return replace(damage, repaired=repaired)


def _list_labels(found: Info) -> set[str]:
    return {backup.label for backup in (*found.pre_upgrade_backups, *found.backups)}


async def find_damage(machine: Runner, instance: str, label: str = "") -> Damage:
    """Have pgBackRest compare the files of a backup, or all files, with their checksums; nothing is changed."""
    labels = {label} if label else _list_labels(await must_answer(machine, machine.name, instance))
    options = [
        "--output=text",
        "--verbose",
        "--log-level-console=off",
        "--log-level-stderr=detail",
        "--job-retry-interval=1",
    ]
    command = pgbackrest.command(instance, *options, *([f"--set={label}"] if label else []), "verify")
    done = await run_long(machine, command, user="postgres", what="the verification", check=False)
    if label and "option 'set' not valid" in done.stdout + done.stderr:  # before pgBackRest 2.55
        return await find_damage(machine, instance)
    if not done.stdout.strip():
        what = f"the archive of {instance} can't be verified: {pgbackrest.reason(done.stderr)}"
        raise DeploymentError(what, hint="run 'tuchanka archive status' for details")
    damage = read_report(done.stdout, done.stderr, labels)
    if damage.lines:  # an outage lets every file look damaged
        await must_answer(machine, machine.name, instance)
    return damage


def read_report(report: str, log: str, labels: Collection[str]) -> Damage:
    """Return the damaged and the unread backups and segments, from the output of ``pgbackrest verify``. Pure.

    ``labels`` are the backups in the catalogue; the ``report`` omits one whose files were deleted.
    """
    results = {label: (status, counts) for label, status, counts in BACKUP_RESULT.findall(report)}
    entries = LOG_ENTRY.findall(log)
    proofs = [entry for entry in entries if is_damage(entry)]
    lines, names, unread = damaged(report), set[str](), set[str]()
    for label in sorted(labels) if results else ():
        status, counts = results.get(label, ("deleted", ""))
        if status == "valid":
            continue
        is_damaged = _is_backup_damaged(label, counts, proofs)
        (names if is_damaged else unread).add(label)
        if f"{label}:" not in str(lines):
            lines += (f"backup: {label}: its manifest {'is missing or damaged' if is_damaged else 'was not read'}",)
    for entry in entries:
        is_damaged = READ_ERROR not in entry or is_damage(entry)
        (names if is_damaged else unread).update(BAD_SEGMENT.findall(entry))
    return Damage(lines, frozenset(names), unread=frozenset(unread - names))


def _is_backup_damaged(label: str, counts: str, proofs: Collection[str]) -> bool:
    """Say whether a backup that ``pgbackrest verify`` calls invalid is corrupt, and not merely unreadable now.

    ``counts`` is its line of the report, and ``proofs`` are the log entries about corrupt or missing files.
    """
    if "files checked: 0," in counts:  # the log does not name a corrupt manifest
        return any(READ_ERROR not in proof for proof in proofs)
    if "missing: 0, checksum invalid: 0, size invalid: 0," in counts:
        full_label = label.partition("_")[0]
        return any(owner in {label, full_label} for proof in proofs for owner in LABEL.findall(proof))
    return True


async def repair_twins(machine: Runner, instance: str, found: Info) -> list[str]:
    """Repair info files and manifests from their ``.copy`` twins, or pgBackRest may drop backups; return them."""
    files = [f"{kind}/{instance}/{kind}.info" for kind in ("archive", "backup")]
    files += (f"backup/{instance}/{label}/backup.manifest" for label in sorted(_list_labels(found)))
    argv = ["sh", "-c", REPAIR, "repair", instance, *files]
    done = await run_long(machine, argv, user="postgres", what="the check of the catalogues", check=False)
    if done.status:
        raise Unavailable(pgbackrest.reason("".join(done.stderr.rpartition("ERROR:")[1:])))
    return done.stdout.split()


async def _repair_histories(machine: Runner, instance: str, found: Info, data: str) -> list[str]:
    """Archive and return the primary's history files that are missing or damaged; pgBackRest verifies none."""
    names = []
    for timeline in await list_histories(machine, data) if found.archive_id else ():
        path = f"{data}/pg_wal/{timeline:08X}.history"
        lineage = read_lineage(timeline, (await machine.run(["cat", path], user="postgres")).stdout)
        if not lineage.left or (await read_way(machine, instance, found, timeline, [timeline])).left:
            continue
        if await find_reused_timeline(machine, instance, found, lineage):
            continue
        await refuse_without_permit(machine, instance, data)
        await push_file(machine, instance, path)
        names.append(f"{timeline:08X}.history")
    return names


def damaged(text: str) -> tuple[str, ...]:
    """Return a line for each backup or archive with errors in the report of ``pgbackrest verify``."""
    problems, subject = [], ""
    for line in map(str.strip, text.splitlines()):
        if re.search(r": [1-9]\d*(,|$)", line) and line.startswith("missing:"):
            problems.append(f"{subject}: {line}")
        elif line.startswith(("archiveId:", "backup:")):
            subject = line.partition(",")[0]
    if not problems and not re.search(r"^\s*status: ok$", text, re.MULTILINE):
        problems.append(f"pgbackrest verify: {' '.join(text.split())[:200]}")
    return tuple(problems)
