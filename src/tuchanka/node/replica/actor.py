"""Carries out the decision about a copy on a replica, and writes the keeper's report."""

import time
from pathlib import Path

from tuchanka.base.errors import NeedsAdministrator
from tuchanka.base.runner import Runner
from tuchanka.node.common.text import read_text, replace_text
from tuchanka.node.postgres.data_files import handle
from tuchanka.node.postgres.work_state import thin_out
from tuchanka.node.postgres.work_unit import stop_work, wait_for_work
from tuchanka.node.replica import delayed, files, server
from tuchanka.node.replica.decision import ReplicaFacts, State
from tuchanka.node.replica.restorer import ReplicaRestorer
from tuchanka.node.replica.slots import advance_slots
from tuchanka.node.restore.node_state import KeptInstance

COPY_PAUSE_S = 6 * 3600.0
"""Without an administrator, a full copy is not repeated sooner, since it loads the primary and its link."""


class Actor:
    """Changes the server, the data and the keeper's files."""

    def __init__(self, machine: Runner, settings: files.ReplicaSettings, kept: KeptInstance) -> None:
        self.machine, self.settings, self.kept = machine, settings, kept
        self.may_copy_at = 0.0
        self.log = thin_out(lambda text: print(text, flush=True))  # noqa: T201

    async def act(self, state: State, facts: ReplicaFacts) -> None:
        """Take the state's action, if it has one."""
        machine, kept = self.machine, self.kept
        match state:
            case State.STREAMING:
                await self._follow_primary(facts)
            case State.DELAYING:
                await delayed.show_position(machine, kept, facts.server.replayed)
            case State.COPYING:
                await wait_for_work(machine, kept.paths, self._note)
            case State.STARTING | State.RECONFIGURING | State.SWITCHING:
                if state is State.RECONFIGURING:
                    await server.drain_server(machine, kept)
                await server.stop_server(machine, kept)
                await server.start_server(machine, kept)
            case State.RESTORING:
                await self._restore(facts.request)
            case State.REBUILDING:
                await delayed.rebuild_copy(machine, kept, facts.delay_s, self._note)
                await server.start_server(machine, kept)
            case State.DROPPING_OLD:
                await handle(machine, kept.paths, "drop-old")
            case State.ISOLATING:
                await server.start_server(machine, kept, files.RESCUED)
            case State.RELEASING:
                await stop_work(machine, kept.paths)
                Path(files.RESCUE).unlink(missing_ok=True)

    def report(self, word: str, text: str) -> None:
        """Publish the state and its reason."""
        if read_text(path := files.REPORT.format(self.kept.name)) != f"{word} {text}":
            replace_text(path, f"{word} {text}")
            self.log(text)

    def end_request(self) -> None:
        """Remove an administrator's order."""
        Path(files.REQUEST.format(self.kept.name)).unlink(missing_ok=True)

    def _note(self, text: str) -> None:
        self.report("working", text)

    async def _follow_primary(self, facts: ReplicaFacts) -> None:
        followed = files.FOLLOWED.format(self.kept.name)
        forced = await advance_slots(self.machine, self.kept, facts.server.received)
        if forced is not None and not (facts.has_followed and forced == read_text(followed)):
            replace_text(followed, forced)

    async def _restore(self, request: str) -> None:
        restorer = ReplicaRestorer(self.machine, self.settings.cluster, self.kept, self._note, request)
        steps = await restorer.plan()
        if not request and any(step.action in {"delta", "base-backup"} for step in steps):
            if time.monotonic() < self.may_copy_at:
                raise NeedsAdministrator("it needs another full copy soon after the last one", hint="find the cause")
            self.may_copy_at = time.monotonic() + COPY_PAUSE_S
        await restorer.carry_out(steps)
