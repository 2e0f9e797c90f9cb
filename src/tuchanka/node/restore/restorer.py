"""The restore of one node: inspects its copies, plans, and carries the steps out until the standbys stream.

A subclass gives ``Restorer`` its access to the cluster: from the node, from tuchanka, or to an adopted cluster.
"""

import re
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, field, replace
from functools import partial

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, NeedsAdministrator
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import wait_until
from tuchanka.node.archive.damage import BackupUnreadable
from tuchanka.node.archive.recovery import BackupDamaged, delta_restore
from tuchanka.node.archive.restore import has_old_data, put_old_data_back
from tuchanka.node.crm import make_score_command
from tuchanka.node.postgres import own_files, pg_ctl, replicator, trial_start
from tuchanka.node.postgres.base_backup import base_backup
from tuchanka.node.postgres.copy_checks import WalLost, check_pages
from tuchanka.node.postgres.data_files import handle
from tuchanka.node.postgres.discarded_wal import list_unsaved, save_wal
from tuchanka.node.postgres.identity import RECORDS, forget_identifier_command, refuse_other_server
from tuchanka.node.postgres.long_work import Meter
from tuchanka.node.postgres.pages import describe_rejection
from tuchanka.node.postgres.recover import make_standby, recover
from tuchanka.node.postgres.storage import flush_command
from tuchanka.node.postgres.work_state import Note
from tuchanka.node.postgres.work_unit import Command, find_work, wait_for_work
from tuchanka.node.restore import copy_facts
from tuchanka.node.restore.facts import METHODS, Capabilities, CopySeen, NodeSeen, PrimarySeen, Seen, ServerSeen
from tuchanka.node.restore.node_state import KeptInstance, NodeSettings
from tuchanka.node.restore.plan import RestoreStep, make_plan

Steps = tuple[RestoreStep, ...]
STREAM_S = 20.0
"""A standby that answers and makes no progress streams within this time, or its data does not fit the primary's."""
RECORDED = frozenset({"stop-server", "save-wal", "delete-data", "rewind", "delta", "base-backup"})
"""The steps that end sessions or discard data, and the step that says where discarded WAL is."""
PAGE_CHECK = "page-check"
"""Stands for a method that has not begun, because the copy has pages beyond the end of its WAL."""
AGAINST_DATA = re.compile(r"has already been removed|this server's history|minimum recovery point|identifier differs")
"""Only these errors, or the plan's own facts, let a node replace its data without an administrator."""


class Restorer(ABC):
    """Restores the instances with these ``names`` on one node; without names, all its instances."""

    capabilities = Capabilities()
    streaming_timeout_s = 120.0

    def __init__(self, machine: Runner, settings: NodeSettings, names: Sequence[str], *, force: bool) -> None:
        self.machine, self.settings, self.node, self.force = machine, settings, settings.node, force
        self.instances = tuple(map(settings.instance, names)) or settings.instances
        self.failed_methods: dict[str, set[str]] = {instance.name: set() for instance in self.instances}
        self.has_later_pages: set[str] = set()
        """The instances whose copies have pages beyond the end of their WAL."""

    @abstractmethod
    def show(self, stage: str) -> AbstractContextManager[Note]:
        """Show a stage to the user; the yielded function reports details."""

    @abstractmethod
    async def observe(self) -> NodeSeen:
        """Return the node's present state, which may lack the primaries on other nodes."""

    @abstractmethod
    async def survey(self) -> NodeSeen:
        """Return the node's state with all that a plan depends on, or raise if any of that is unknown."""

    @abstractmethod
    async def locate_primary(self, kept: KeptInstance) -> str:
        """Return the node that has the primary of the instance ``kept`` now, or raise ``DeploymentError``."""

    @abstractmethod
    async def inspect_primary(self, kept: KeptInstance, primary: str, copy: CopySeen) -> PrimarySeen:
        """Return the timeline history, LSN and size of the instance ``kept`` on the node ``primary``.

        ``copy`` is the failed local copy that will be compared with it.
        """

    @abstractmethod
    async def ask_position(self, kept: KeptInstance, primary: str) -> str:
        """Return the current LSN of the instance ``kept`` on the node ``primary``."""

    @abstractmethod
    async def start_cluster(self) -> None:
        """Start the cluster stack on the node; safe to repeat."""

    @abstractmethod
    async def stop_cluster(self) -> None:
        """Stop the cluster stack on the node."""

    @abstractmethod
    async def tell_pacemaker(self, kept: KeptInstance, command: list[str]) -> None:
        """Run a Pacemaker command that concerns the instance ``kept``, on a node that is in the cluster."""

    async def plan(self) -> Steps:
        """Return the steps that make the node's failed copies standbys again, and change no data.

        An unfinished PITR, or a copy or rewind that still runs, is dealt with first: only its step is returned, and a
        new plan must follow. An unsafe or impossible restore raises, as ``make_plan`` and ``check_method`` do.
        """
        unfinished = [kept.name for kept in self.instances if await has_old_data(self.machine, kept.paths)]
        if unfinished:
            return tuple(map(self._plan_putting_back, unfinished))
        work = {instance.name: await find_work(self.machine, instance.paths) for instance in self.instances}
        if running := {name: f"attach to the running {state}" for name, state in work.items() if state}:
            return tuple(RestoreStep("attach", name, f"{what}, then plan again") for name, what in running.items())
        node = await self.survey()
        copies = [await self.inspect(instance, node.servers[instance.name]) for instance in self.instances]
        steps = make_plan(copies, node, force=self.force, capabilities=self.capabilities)
        for step in (step for step in steps if step.action in METHODS):
            await self.check_method(self.settings.instance(step.instance), step.action, node)
        for wal in (step.wal for step in steps if step.wal):
            (await list_unsaved(self.machine, self.settings.instance(wal.instance).paths, wal)).check_space(self.node)
        return steps

    def _plan_putting_back(self, name: str) -> RestoreStep:
        """Return the step that abandons an instance's unfinished PITR; without an administrator, raise instead."""
        if not self.capabilities.is_attended:  # the administrator may want to continue the recovery
            what, hint = f"{name} has an unfinished recovery", f"run 'tuchanka restore {self.node}' to abandon it"
            raise NeedsAdministrator(what, where=self.node, hint=hint)
        return RestoreStep(
            "put-back", name, "abandon the unfinished recovery, put the old data back, then plan again"
        )

    async def inspect(self, kept: KeptInstance, server: ServerSeen) -> Seen:
        """Return what a restore must know about the local copy of the instance ``kept``, and about its primary.

        The primary is asked only if the copy does not stream, and after the copy, which could otherwise seem ahead.
        """
        machine, paths, primary = self.machine, kept.paths, server.primary
        await refuse_other_server(machine, paths, kept.port)
        copy = await copy_facts.inspect_copy(machine, paths)
        takes_writes = server.in_recovery is False
        facts = Seen(kept.name, self.node, copy, primary, streaming=server.streams, takes_writes=takes_writes)
        if server.streams or primary is None or primary == self.node:
            return facts
        source = await self.inspect_primary(kept, primary, copy)
        copy = await copy_facts.scan_back_to_fork(machine, paths, copy, source)
        copy = copy_facts.note_lost_wal(copy, source, has_failed_check=kept.name in self.has_later_pages)
        facts = replace(
            facts,
            copy=replace(copy, room=await copy_facts.measure_free_space(machine, paths, copy, source)),
            source=source,
            needed_standbys=kept.needed_standbys,
            accepts_loss=kept.accepts_loss,
            tried=frozenset(self.failed_methods[kept.name]),
            tail=await copy_facts.count_own_commits(machine, paths, copy, source),
            other_log=await self._has_diverged_wal(kept, primary, copy, source),
        )
        facts = await copy_facts.subtract_saved_wal(machine, facts, paths, self.capabilities)
        return await copy_facts.add_expected_wal(
            facts, paths, lambda: self.ask_position(kept, primary), self.capabilities
        )

    async def _has_diverged_wal(
        self, kept: KeptInstance, primary: str, copy: CopySeen, source: PrimarySeen
    ) -> bool | None:
        """Return whether the copy's WAL differs from the primary's at the same LSN; ``None`` if that is unknown.

        A comparison that fails twice raises ``NotCompared``, unless an administrator has passed ``--force``.
        """
        compare = partial(copy_facts.has_other_wal, self.machine, kept.paths, copy, source, kept.others[primary])
        try:
            return await compare(kept.port)
        except replicator.NotCompared:
            await self.check_login(kept, primary)  # explains a rejected login, and may replace a lost password
        try:
            return await compare(kept.port)
        except replicator.NotCompared:
            if self.force and self.capabilities.is_attended:
                return None
            raise

    async def check_method(self, kept: KeptInstance, method: str, node: NodeSeen) -> None:
        """Raise ``DeploymentError`` if restoring the instance ``kept`` is futile, whatever data it gets.

        That is so if the primary refuses its replication login, or if a test start of its server fails.
        """
        await self.check_login(kept, str(node.servers[kept.name].primary))
        if method == "restart" and kept.name not in node.failed:
            return  # the cluster's own start takes no longer than a test
        if complaint := await trial_start.refusal(self.machine, kept.paths):
            raise self._explain_failed_start(kept.name, complaint)

    async def check_login(self, kept: KeptInstance, peer: str, pattern: str = ".") -> None:
        """Try a replication login for the instance ``kept`` at ``peer``; raise if the error matches ``pattern``."""
        refusal = await replicator.refusal(self.machine, kept.others[peer], kept.port, kept.paths)
        if re.search(pattern, refusal):
            hint = f"check the network path to {peer} and its pg_hba.conf"
            if "password" in refusal:
                role, file = kept.paths.replicator, kept.paths.pgpass
                hint = f"set the password of '{role}' on the primary to that in {file}, or correct that file"
            raise DeploymentError(f"{kept.name}: {peer} rejects the login: {refusal}", where=self.node, hint=hint)

    def _explain_failed_start(self, instance: str, complaint: str) -> DeploymentError:
        hint = "correct the cause on that node, then restore again; a new copy would not help"
        return DeploymentError(f"{instance} can't start: {complaint}", where=self.node, hint=hint)

    async def carry_out(self, steps: Steps) -> None:
        """Carry out the steps, and after a method has failed, those of a new plan without that method.

        Raises ``DeploymentError`` if a standby does not stream after a full copy, or if a copy would not help.
        """
        began = time.monotonic()
        while (failed := await self._attempt(steps)) or any(step.action in {"attach", "put-back"} for step in steps):
            for name, method in failed.items():
                if method == PAGE_CHECK:
                    self.has_later_pages.add(name)
                    continue
                paths, since_s = self.settings.instance(name).paths, time.monotonic() - began + 1
                complaint = await trial_start.last_words(self.machine, paths, since_s=since_s)
                if trial_start.NOT_THE_DATA.search(complaint):
                    raise self._explain_failed_start(name, complaint)
                if method == "restart" and not (self.capabilities.is_attended or AGAINST_DATA.search(complaint)):
                    what = f"{name} does not stream after a restart: {complaint or 'its server has logged no error'}"
                    raise DeploymentError(what, where=self.node)
                if method == "base-backup":
                    what = f"{name} does not stream although its data was copied from the primary"
                    what += f": {complaint}" if complaint else ""
                    hint = f"'journalctl -t postgres-{name}' on that node has the server's log"
                    raise DeploymentError(what, where=self.node, hint=hint, code="not-streaming")
                self.failed_methods[name].add(method)
            steps, began = await self.plan(), time.monotonic()

    def confirm_losses(self, steps: Steps) -> None:  # noqa: B027 - an unattended plan has refused such losses
        """Do nothing by default; an override raises ``NotConfirmed`` unless the user accepts losing commits."""

    async def _attempt(self, steps: Steps) -> dict[str, str]:
        """Run the restore steps until a method, such as a rewind, fails; return instance → the failed method.

        The result is empty on success. ``PAGE_CHECK`` stands for a copy with data pages beyond the end of its WAL.
        """
        self.confirm_losses(steps)
        methods = {step.instance: step.action for step in steps if step.action in METHODS}
        last_start = [step for step in steps if step.action in {"start-cluster", "clean-up"}][-1:]
        for step in steps:
            try:
                with self.show("restore") as note:
                    note(step.summary)
                    if step.damage and step.instance not in self.has_later_pages:  # the page check has reported it
                        await self._write_journal(describe_rejection(step.instance, step.damage))
                    if step.action in RECORDED:
                        await self._record_event(step)
                    if step.evidence:
                        await self._write_journal(step.text)
                    await self.do_step(step, note)
            except WalLost:
                return {step.instance: PAGE_CHECK}
            except (CommandFailed, DeadlineExceeded, BackupDamaged, BackupUnreadable) as error:
                if step.action not in {"rewind", "delta", "recover"}:
                    raise
                await self._write_journal(f"{step.summary}: {error.what}")
                return {step.instance: methods[step.instance]}
            if step.action in {"delta", "base-backup"}:
                self.has_later_pages.discard(step.instance)
            if step in last_start and (missing := await self.wait_for_standbys(methods)):
                return {name: methods[name] for name in missing}
        return {}

    async def _record_event(self, step: RestoreStep) -> None:
        """Write a destructive restore step to the journal, tagged for the event log with the number of lost commits.

        An automatic restore without ``accept_loss`` discards no confirmed commit, and the line then says so.
        """
        text = step.text.partition("; ")[0]
        may_lose = self.capabilities.is_attended or self.settings.instance(step.instance).accepts_loss
        if step.discards_wal and not may_lose:
            text += "; the standby had confirmed none of that"
        cancelled = f" cancelled={step.cancelled}" * bool(step.cancelled)
        await self._write_journal(f"{text} [event: restore commits={step.commits}{cancelled}]")

    async def _write_journal(self, line: str) -> None:
        await self.machine.run(["logger", "--tag=restore", "--", line], check=False)

    async def do_step(self, step: RestoreStep, note: Note) -> None:
        """Carry out one step; ``note`` gets the progress of a long step."""
        match step.action:
            case "stop-cluster":
                await self.stop_cluster()
            case "start-cluster":
                await self.start_cluster()
            case "forget-score":  # scores are permanent, and a stale score could win an election
                delete = make_score_command(step.instance, self.node, None)
                await self.tell_pacemaker(self.settings.instance(step.instance), delete)
            case "clean-up":
                await self.clean_up(self.settings.instance(step.instance))
            case _:
                await self.change_data(self.settings.instance(step.instance), step, note)

    async def clean_up(self, kept: KeptInstance) -> None:
        """Reset the fail count of the instance ``kept`` on this node, so that Pacemaker tries to start it again."""
        await self.tell_pacemaker(kept, ["crm_resource", "--cleanup", "--resource", kept.name, "--node", self.node])

    async def change_data(self, kept: KeptInstance, step: RestoreStep, note: Note) -> None:
        """Carry out a restore step on the local data or server of the instance ``kept``; ``note`` gets progress."""
        machine, paths = self.machine, kept.paths
        match step.action:
            case "save-wal" if step.wal:
                await save_wal(machine, paths, step.wal)
            case "put-back":
                await put_old_data_back(machine, paths)
            case "attach":
                await wait_for_work(machine, paths, note)
            case "stop-server":
                await pg_ctl.stop(machine, paths)
            case "restart":
                await self._keep_data(kept, step, note)
            case "recover":
                await recover(machine, paths)
            case "keep-copy":
                await handle(machine, paths, "keep-copy", note=note)
            case "delete-data":
                await own_files.handle(machine, paths, "save-before-deletion")
                await handle(machine, paths, "delete")
            case "delta":
                address = kept.others[await self.locate_primary(kept)]
                locations = await replicator.tablespaces(machine, paths, address, kept.port)
                await handle(machine, paths, "prepare", locations)
                await own_files.handle(machine, paths, "save")
                await delta_restore(machine, paths, note)
                await own_files.handle(machine, paths, "put-back")
            case "base-backup":
                await self.copy_data(kept, await self.locate_primary(kept), note)
            case "drop-old":
                await self._wait_for(lambda node: node.servers[kept.name].streams, f"{kept.name} streaming", note)
                await handle(machine, paths, "drop-old")
            case _:
                raise AssertionError(f"{step.action} was planned without the capability for it")

    async def _keep_data(self, kept: KeptInstance, step: RestoreStep, note: Note) -> None:
        """Turn the existing data of the instance ``kept`` into a standby's, without copying anything.

        After a crash its pages are checked first. The leftovers of an interrupted restore are undone.
        """
        machine, paths = self.machine, kept.paths
        if step.fork:
            await check_pages(machine, paths, step.fork, note)
        await handle(machine, paths, "drop-copies")
        await own_files.handle(machine, paths, "put-back")  # after an interrupted restore
        await make_standby(machine, paths)

    async def copy_data(self, kept: KeptInstance, primary: str, note: Note) -> None:
        """Replace the local data of the instance ``kept`` with a base backup from the node ``primary``.

        The node's own configuration and certificates in the data directory are carried over, and the recorded system
        identifier of the old data is deleted.
        """
        forget = [Command(argv, user=None) for argv in (forget_identifier_command(kept.name), flush_command(RECORDS))]
        finish = (*forget, Command(["rm", "-f", kept.paths.rewinder]), own_files.as_command(kept.paths, "put-back"))
        await own_files.handle(self.machine, kept.paths, "save")
        try:
            await base_backup(self.machine, kept.paths, kept.others[primary], kept.port, note=note, afterwards=finish)
        except CommandFailed as error:
            if file := find_unreadable_file(error.output):
                raise explain_unreadable_file(primary, kept.name, file) from error
            raise

    async def wait_for_standbys(self, names: Iterable[str]) -> list[str]:
        """Wait until the standbys receive WAL or it is clear that they will not; return those that do not."""
        watch = StreamingWatch(tuple(names))
        with self.show("streaming") as note:
            with suppress(DeadlineExceeded):  # the standbys that are still waiting have failed
                await self._wait_for(lambda node: watch.is_decided(time.monotonic(), node), "streaming", note)
            if missing := watch.hopeless or watch.waiting:
                note(f"{', '.join(missing)} does not stream")
        return missing

    async def _wait_for(self, holds: Callable[[NodeSeen], bool], what: str, note: Note) -> None:
        """Wait until ``holds`` is true of the node's state, as long as its servers make progress.

        Pacemaker is started again if it exits. It does so if the DC does not admit it, as after the node was lost
        while the DC was fetching its configuration. That says nothing about the data, and the next start is admitted.
        """
        meter = Meter(self.machine, servers=[instance.paths.data for instance in self.instances])
        node = NodeSeen(self.node)

        async def observe_once() -> bool:
            nonlocal node
            node = await self.observe()
            await meter.measure()
            if node.can_start and not node.stack_running:
                note("Pacemaker has exited, and is started again")
                await self.start_cluster()
            return holds(node)

        await wait_until(
            observe_once,
            deadline_s=self.streaming_timeout_s,
            interval_s=0.3,
            what=f"{what} on {self.node}",
            remaining=lambda: {**meter.remaining, **node.backlog},
            hint="the old data is kept; restore again later",
        )


@dataclass(slots=True)
class StreamingWatch:
    """The standbys that were started: ``waiting`` receive no WAL yet, and of these, ``hopeless`` never will."""

    names: tuple[str, ...]
    receiving: frozenset[str] = frozenset()
    hopeless: list[str] = field(default_factory=list)
    stuck_since: dict[tuple[str, str], float] = field(default_factory=dict)

    @property
    def waiting(self) -> list[str]:
        """The standbys that were not seen receiving WAL."""
        return [name for name in self.names if name not in self.receiving]

    def is_decided(self, now: float, node: NodeSeen) -> bool:
        """Record the node's state, and say whether all standbys receive WAL, or one of them never will."""
        self.receiving = frozenset(name for name, server in node.servers.items() if server.receives)
        self.hopeless = [name for name in self.waiting if self._is_hopeless(name, now, node)]
        return bool(self.hopeless) or not self.waiting

    def _is_hopeless(self, name: str, now: float, node: NodeSeen) -> bool:
        """Say whether the standby of the instance ``name`` has failed, or replayed nothing for ``STREAM_S`` s.

        Each replay LSN is recorded with the time ``now`` at which it first appears; replay from an archive counts
        too.
        """
        server = node.servers[name]
        if server.in_recovery is None:
            return name in node.failed
        return now - self.stuck_since.setdefault((name, server.position), now) > STREAM_S


def find_unreadable_file(output: str) -> str:
    """Return the file that the primary could not read, according to pg_basebackup's output; empty if none."""
    match = re.search(r'ERROR:.*could not open (?:file|directory) "([^"]+)": Permission denied', output)
    return match[1] if match else ""


def explain_unreadable_file(primary: str, instance: str, file: str) -> DeploymentError:
    """Return the error for a file that the primary's server cannot read."""
    what = f"{instance}: its server can't read {file}, so its data can't be copied"
    return DeploymentError(what, where=primary, hint="make postgres the owner of that file, and repeat the command")
