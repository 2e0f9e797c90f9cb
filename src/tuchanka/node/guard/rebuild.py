"""Gives Patroni's rewinds and base backups the checks that a restore has under Pacemaker. It runs as postgres.

    copy-check VERB NODE INSTANCE VERSION DATA WAL [ARGUMENTS OF PG_REWIND, OR THE GUARD'S SETTINGS]

``rewind`` stands for pg_rewind, ``copied`` follows pg_basebackup, and ``start`` precedes Patroni's start.
Patroni deletes nothing after a failed rewind, and takes a base backup when it finds no data directory.
"""

import asyncio
import json
import re
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

from tuchanka.base.connections import format_environment
from tuchanka.base.errors import DeploymentError, TuchankaError
from tuchanka.base.instance_paths import STANDBY_MARK, InstancePaths
from tuchanka.base.queries import TIMELINE
from tuchanka.base.runner import Completed
from tuchanka.node.guard.peers import Etcd, EtcdUnreachable
from tuchanka.node.guard.rewind import HISTORY
from tuchanka.node.guard.settings import NOT_REWOUND, GuardSettings
from tuchanka.node.postgres import data_files, pages, prepared
from tuchanka.node.postgres.controldata import find_divergence, lsn, parse_controldata, parse_history, position_text
from tuchanka.node.postgres.discarded_wal import ALL_WAL, DiscardedWal, save_wal
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.pg_ctl import runs
from tuchanka.node.postgres.pg_rewind import FLUSH, make_fetch_command
from tuchanka.node.postgres.probes import render_controldata
from tuchanka.node.postgres.psql import NOT_CONNECTED
from tuchanka.node.postgres.storage import flush_command
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.wal_reader import READER, read_wal
from tuchanka.node.restore import copy_facts
from tuchanka.node.restore.facts import CopySeen, PrimarySeen

SQL = f"select json_build_array({TIMELINE}, {HISTORY}) where not pg_is_in_recovery()"
REJECTED = "tuchanka.rejected"
"""Marks old data that is kept only until the base backup is complete."""
HOLE = ".wal-hole"
"""The suffix of the note on a crashed primary's invalid record: its timeline, its LSN, and that of a later record."""
NOTE_WORDS = 3
INVALID_RECORD = re.compile(r"could not find previous WAL record at ([0-9A-F/]+): ")
"""Crash recovery has written over the fork, because the WAL ended before it. A missing file has no such reason."""
MISSING_SEGMENT = re.compile(r'could not open file "[^"]*/pg_wal/([0-9A-F]{24})"')
BEGINS_TO_COPY = "need to copy"
"""pg_rewind prints this before it changes a file."""


def add_noted_hole(copy: CopySeen, note: str) -> CopySeen:
    """Return the copy's facts with the invalid WAL record at which its crash recovery has ended. Pure.

    ``note`` is "TIMELINE LSN LATER_LSN", as written before that recovery. It is ignored if the copy has served since.
    """
    if copy.data is None or len(words := note.split()) != NOTE_WORDS:
        return copy
    timeline, end, later = map(int, words)
    has_ended_there = 0 <= lsn(copy.data.position) - end < 2 * copy.data.segment_bytes
    if timeline != copy.data.timeline or not has_ended_there:
        return copy
    return replace(copy, log=replace(copy.log, end=position_text(end), later=position_text(later)))


def read_leader(settings_file: str) -> tuple[str, int]:
    """Return the node that has the leader key, and its timeline; 0 without a leader. Raise without an answer."""
    settings = GuardSettings(**json.loads(Path(settings_file).read_text(encoding="utf-8")))
    try:
        keys = Etcd(settings).read_keys(settings.keys)
    except EtcdUnreachable as error:
        raise DeploymentError(f"etcd does not name the leader: {error}", hint="start etcd") from error
    leader = keys.get("leader", "")
    return leader, json.loads(keys.get(f"members/{leader}", "{}")).get("timeline", 0)


class Rebuild:
    """The stopped copy of one instance."""

    def __init__(self, machine: ThisMachine, paths: InstancePaths) -> None:
        self.machine, self.paths, self.data = machine, paths, Path(paths.data)
        self.page_list, self.hole_note = Path(f"{paths.data}{pages.LIST}"), Path(f"{paths.data}{HOLE}")

    async def rewind(self, arguments: list[str]) -> bool:
        """Save the WAL that the primary lacks, rewind, and say whether the copy has passed its checks.

        If not, the data is set aside, or deleted if it is half rewound. It stays while the primary does not answer.

        Raises:
            TuchankaError: the WAL can't be saved, or the data can't be set aside. The data is unchanged.
        """
        source = arguments[arguments.index("--source-server") + 1]
        if await self.discard_unfinished() or (primary := await self._ask_primary(source)) is None:
            return False
        copy = await copy_facts.inspect_copy(self.machine, self.paths)
        await self._save_discarded_wal(copy, primary)
        try:
            await self._rewind_and_check(arguments, copy, primary)
        except pages.Rejection as rejection:
            pages.report_rejection(self.paths.instance, str(rejection))
        except (TuchankaError, SystemExit) as error:  # begin_rewind exits if this version's pg_rewind is unsafe
            sys.stderr.write(f"{error}\n")
        else:
            return True
        if not await self.discard_unfinished() and await self._ask_primary(source):
            await self._put_aside(copy, primary)
        return False

    async def _save_discarded_wal(self, copy: CopySeen, primary: PrimarySeen) -> None:
        """Copy the WAL that the primary lacks to a directory of its own, before the rewind discards it."""
        if (data := copy.data) is None:
            raise DeploymentError(f"{self.data} has no readable pg_control", hint="move it away to get a new copy")
        begin = primary.history.get(data.timeline, ALL_WAL)
        wal = DiscardedWal(self.paths.instance, data.system, data.timeline, begin, data.segment_bytes)
        await self._record_step(wal.description)
        await save_wal(self.machine, self.paths, wal)

    async def _record_step(self, step: str) -> None:
        line = f"{self.paths.instance}: {step} [event: restore]"
        await self.machine.run(["logger", "--tag=restore", "--", line], check=False)

    async def _rewind_and_check(self, arguments: list[str], copy: CopySeen, primary: PrimarySeen) -> None:
        """Run pg_rewind with these arguments, and verify that no diverged page remains.

        Raise ``Rejection`` if the copy is damaged, and ``TuchankaError`` if the rewind fails otherwise.
        """
        copy = await copy_facts.scan_back_to_fork(self.machine, self.paths, copy, primary)
        copy = add_noted_hole(copy, self.hole_note.read_text(encoding="utf-8") if self.hole_note.exists() else "")
        timelines = {**copy.history, copy.data.timeline: ""} if copy.data else {}
        fork = find_divergence(timelines, {**primary.history, primary.timeline: ""})
        if fork is None:
            raise DeploymentError(f"the history of {self.paths.instance} shows no fork from the primary's")
        if damage := copy.find_damage(fork):
            raise pages.Rejection(pages.WAL_LOST, damage)
        pages.begin_rewind(self.paths.programs, self.data, copy.describe_fork(fork)._replace(is_routine=0))
        done = await self._run_pg_rewind(arguments)
        if done.status and BEGINS_TO_COPY not in done.stderr:
            pages.restore_sizes(self.data)
            self._forget_pages()
        if invalid := INVALID_RECORD.search(done.stderr):
            raise pages.Rejection(pages.WAL_LOST, f"its WAL has no valid record at {invalid[1]}")
        if done.status:
            raise DeploymentError(f"pg_rewind has failed with the status {done.status}")
        pages.finish_rewind(self.data)
        self._remove_future_files()
        await run_long(self.machine, ["sh", "-ec", FLUSH, self.paths.data], what="the flush of the data")
        self._forget_pages()

    async def _ask_primary(self, source: str) -> PrimarySeen | None:
        """Return the source's timeline and history; ``None`` if it accepts no connection, or is no primary."""
        psql = ["env", format_environment(), f"{self.paths.programs}/psql", "-XAtqw", "-d", source, "-c", SQL]
        done = await self.machine.run(psql, check=False)
        if done.status not in {0, NOT_CONNECTED}:
            raise DeploymentError(f"the primary does not report its timeline: {done.stderr.strip()}")
        if not done.stdout.strip():
            return None
        timeline, history = json.loads(done.stdout)
        return PrimarySeen(timeline, "0/0", parse_history(history or ""), "", None)

    async def _run_pg_rewind(self, arguments: list[str]) -> Completed:
        """Run pg_rewind, again after each segment that it has missed: before PostgreSQL 15, it fetches none here."""
        argv = [f"{self.paths.programs}/pg_rewind", *arguments, "--progress"]
        while True:
            done = await run_long(self.machine, argv, what="pg_rewind", check=False)
            sys.stderr.writelines(f"{line}\n" for line in done.stderr.splitlines() if " kB (" not in line)
            missing = MISSING_SEGMENT.search(done.stderr)
            if not (missing and await self._fetch_segment(missing[1])):
                return done

    async def _fetch_segment(self, name: str) -> bool:
        """Say whether the segment was missing from pg_wal, and has come from the archive."""
        if (target := self.data / "pg_wal" / name).exists():
            return False
        fetch = [*make_fetch_command(self.paths.instance), name, str(target)]
        await run_long(self.machine, fetch, what="the fetch of a WAL segment", check=False)
        return target.exists()

    def _remove_future_files(self) -> None:
        """Remove the pg_twophase files of transactions that were prepared after the start of the copy's replay."""
        fetch = make_fetch_command(self.paths.instance)
        prepared.remove_future_files(self.paths.programs, self.paths.data, READER, fetch)

    def _forget_pages(self) -> None:
        """Durably delete the list of diverged pages, whose presence marks a rewind as unfinished."""
        if self.page_list.exists():
            self.page_list.unlink()
            subprocess.check_call(["sync", self.data.parent])

    async def _handle(self, verb: data_files.Verb) -> None:
        command = data_files.as_command(self.paths, verb)
        await run_long(self.machine, command.argv, stdin=command.stdin.encode(), what=verb)

    async def _put_aside(self, copy: CopySeen, primary: PrimarySeen) -> None:
        """Rename the data to ``DATA.old``, so that Patroni takes a base backup; raise if both don't fit."""
        obstacle = ""
        if any((self.data / "pg_tblspc").iterdir()):
            obstacle = "Patroni's pg_basebackup needs empty tablespace locations"
        elif Path(self.paths.old).exists():
            obstacle = f"{self.paths.old} is in the way"
        elif (await copy_facts.measure_free_space(self.machine, self.paths, copy, primary)).too_small_for_both:
            obstacle = "the disk has no space for a second copy"
        if obstacle:
            what = f"the data can be neither rewound nor set aside: {obstacle}"
            raise DeploymentError(what, hint=f"move or delete {self.data} and its tablespaces to get a new copy")
        await self._record_step(f"keep its data as {self.paths.old} until a new copy is complete")
        (self.data / REJECTED).touch()
        await self._handle("put-aside")

    async def discard_unfinished(self) -> bool:
        """Delete a copy whose rewind was interrupted or rejected, and say whether there was such a copy."""
        is_unfinished = pages.is_unfinished(self.data)
        if is_unfinished:
            await self._handle("delete")
        self._forget_pages()
        return is_unfinished

    async def prepare_start(self, settings: str) -> None:
        """Before Patroni starts, delete a half rewound copy, or raise ``DeploymentError`` if the copy is unsafe.

        ``settings`` is the path of the guard's settings. An invalid record amid a crashed primary's WAL is noted for
        a later rewind; if that fails, the rewind still checks the pages.
        """
        if await self.discard_unfinished():
            return
        self._refuse_selective_restore()
        if (self.data / STANDBY_MARK).exists() and not (self.data / "standby.signal").exists():
            await self._refuse_run_by_hand(settings)
        try:
            await self._note_hole()
        except (TuchankaError, OSError) as error:
            sys.stderr.write(f"warning: the end of the WAL was not checked: {error}\n")

    async def _note_hole(self) -> None:
        """If a crashed primary's WAL has valid records after an invalid one, write both LSNs to a file.

        Patroni's crash recovery ends with a WAL switch, which erases the later records of the last segment.
        """
        script = f"{runs(self.paths.data)} || {render_controldata(self.paths)}"
        control = (await self.machine.run(["sh", "-c", script], check=False)).stdout
        if not (control and (data := parse_controldata(control)).crashed):
            return
        wal = await read_wal(self.machine, self.paths, data.timeline, None, "--quiet")
        if wal.later:
            self.hole_note.write_text(f"{data.timeline} {wal.end} {wal.later}\n", encoding="utf-8")
            await self.machine.run(flush_command(str(self.hole_note), str(self.data.parent)))

    async def _refuse_run_by_hand(self, settings: str) -> None:
        """Raise if a standby has run as a primary on the leader's timeline: Patroni would let it follow unchanged.

        ``settings`` is the path of the guard's settings, which say how to reach etcd.
        """
        control = await self.machine.run(["sh", "-c", render_controldata(self.paths)], check=False)
        if control.status or not ((data := parse_controldata(control.stdout)).crashed or data.state == "shut down"):
            return
        leader, timeline = read_leader(settings)
        if leader != self.machine.name and timeline == data.timeline:
            what = f"{self.paths.instance} has run as a primary beside {leader}, on the same timeline"
            raise DeploymentError(what, hint=f"move {self.data} away to get a new copy")

    def _refuse_selective_restore(self) -> None:
        """Raise if pgBackRest has omitted a database, whose files it fills with zeros."""
        label = self.data / "backup_label"
        if not label.exists() or b"\nLABEL: pgBackRest" not in label.read_bytes():
            return
        for file in (*self.data.glob("base/*/pg_filenode.map"), *self.data.glob("pg_tblspc/*/*/*/pg_filenode.map")):
            if set(file.read_bytes()) == {0}:
                hint = f"restore all databases, or delete {self.data} to get a new copy"
                raise DeploymentError(f"the database in {file.parent} was not restored", hint=hint)

    async def finish_base_backup(self) -> None:
        """After pg_basebackup, remove too recent pg_twophase files, and delete the old data that was set aside."""
        self._remove_future_files()
        self.hole_note.unlink(missing_ok=True)
        if Path(self.paths.old, REJECTED).exists():
            await self._handle("drop-old")


def main() -> int:
    """Run ``copy-check`` for Patroni, and return the exit status."""
    verb, node, instance, version, data, wal, *arguments = sys.argv[1:]
    rebuild = Rebuild(ThisMachine(node), InstancePaths(int(version), instance, found={"data": data, "wal": wal}))
    try:
        if verb == "rewind":
            return 0 if asyncio.run(rebuild.rewind(arguments)) else NOT_REWOUND
        asyncio.run(rebuild.finish_base_backup() if verb == "copied" else rebuild.prepare_start(*arguments))
    except TuchankaError as error:
        sys.stderr.write(f"error: {error}\n")
        if verb == "rewind":  # Patroni would log the line above, but is killed first
            line = f"{instance}: Patroni is stopped: {error}; then run 'tuchanka restore {node}' [event: waiting]"
            subprocess.call(["logger", "--tag=restore", "--priority=err", "--", line])
        return 1
    return 0
