"""The keeper of one copy on a replica: starts its server, restores it when it cannot follow, and reports."""

import asyncio
import time
from pathlib import Path

from tuchanka.base.errors import NeedsAdministrator, RestoreRefused, TuchankaError
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.controldata import parse_controldata
from tuchanka.node.postgres.data_files import handle
from tuchanka.node.postgres.work_state import thin_out
from tuchanka.node.postgres.work_unit import find_work, wait_for_work
from tuchanka.node.rejoin.state import read_text, replace_text
from tuchanka.node.replica import delayed, files, server
from tuchanka.node.replica.files import ReplicaSettings
from tuchanka.node.replica.restorer import ReplicaRestorer
from tuchanka.node.replica.rules import has_left
from tuchanka.node.replica.server import ReplicaSeen
from tuchanka.node.replica.slots import advance_slots
from tuchanka.node.restore.node_state import KeptInstance

ROUND_S, STUCK_S, RETRY_S = 5, 10.0, 60
PASSING = frozenset({"no-primary", "two-primaries", "state-unknown", "not-yet"})
COPY_PAUSE_S = 6 * 3600.0
"""Without an administrator, a full copy is not repeated sooner, since it loads the primary and its link."""


class Keeper:
    """Its report begins with ``following``, ``working``, ``rescued``, or ``waiting`` for an administrator."""

    def __init__(self, machine: Runner, settings: ReplicaSettings, kept: KeptInstance) -> None:
        self.machine, self.settings, self.kept = machine, settings, kept
        self.request, self.followed = Path(files.REQUEST.format(kept.name)), files.FOLLOWED.format(kept.name)
        self.replayed, self.advanced_at, self.may_copy_at = "", time.monotonic(), 0.0
        self.timeline = 1
        self.has_tried_start, self.log = False, thin_out(lambda text: print(text, flush=True))  # noqa: T201

    async def run(self) -> None:
        """Run until the unit is stopped. A command that leaves a request restarts the unit."""
        while True:
            request, pause_s = read_text(str(self.request)).strip(), ROUND_S
            try:
                await self._take_round(request)
            except TuchankaError as error:
                is_passing = error.code in PASSING
                if request and not is_passing:
                    self.request.unlink(missing_ok=True)
                self._report("working" if is_passing else "waiting", str(error).removeprefix(f"{error.where}: "))
                pause_s, self.has_tried_start = ROUND_S if is_passing else RETRY_S, False
            await asyncio.sleep(pause_s)

    def _report(self, state: str, text: str) -> None:
        if read_text(path := files.REPORT.format(self.kept.name)) != f"{state} {text}":
            replace_text(path, f"{state} {text}")
            self.log(text)

    def _note(self, text: str) -> None:
        self._report("working", text)

    def _has(self, name: str) -> bool:
        return Path(self.kept.paths.data, name).exists()

    async def _take_round(self, request: str) -> None:
        if request == "force":
            Path(files.RESCUE).unlink(missing_ok=True)
        if rescue := read_text(files.RESCUE):
            await self._keep_rescued(rescue)
            return
        seen = await server.observe_server(self.machine, self.kept)
        if not seen.runs and await find_work(self.machine, self.kept.paths):
            await wait_for_work(self.machine, self.kept.paths, self._note)
        if seen.replayed != self.replayed or seen.streams:
            self.replayed, self.advanced_at = seen.replayed, time.monotonic()
        is_whole = self._has("standby.signal") and not Path(self.kept.paths.rewinding).exists()
        is_known = self.settings.delay_s or Path(self.followed).exists()  # a former node's data is compared first
        if not (seen.runs or request or self.has_tried_start) and is_whole and is_known:
            await self._restart("the server starts")  # it answers queries even while there is no primary
        elif Path(files.DETACHING).exists():
            self._report("waiting", "a detach has begun; repeat that command, or run 'tuchanka up' to cancel it")
        elif seen.in_recovery is False and request != "force":
            raise RestoreRefused("it was promoted by hand", hint="save what you need, then use --force")
        elif seen.in_recovery and await server.is_outdated(self.machine, self.kept, seen):
            await self._restart("the server restarts with new settings")
        else:
            self.has_tried_start &= seen.in_recovery is None
            await (self._keep_delayed if self.settings.delay_s else self._keep_streaming)(seen, request)

    async def _restart(self, why: str) -> None:
        self._note(why)
        self.has_tried_start = True
        await server.stop_server(self.machine, self.kept)
        await server.start_server(self.machine, self.kept)

    async def _keep_streaming(self, seen: ReplicaSeen, request: str) -> None:
        is_stuck = seen.lacks_wal and time.monotonic() > self.advanced_at + STUCK_S
        if not seen.streams and (request or is_stuck or not seen.runs):
            await self._restore(request)
            seen = await server.observe_server(self.machine, self.kept)
        if not seen.streams:
            self._note(f"it does not stream, and has replayed up to {seen.replayed}")
            return
        forced = await advance_slots(self.machine, self.kept, seen.received)
        if forced is not None and not (Path(self.followed).exists() and forced == read_text(self.followed)):
            replace_text(self.followed, forced)
        if Path(self.kept.paths.old).exists():
            await handle(self.machine, self.kept.paths, "drop-old")
        if request:
            self.request.unlink(missing_ok=True)
        self._report("following", "it streams from the primary")

    async def _restore(self, request: str) -> None:
        restorer = ReplicaRestorer(self.machine, self.settings.cluster, self.kept, self._note, request)
        steps = await restorer.plan()
        if not request and any(step.action in {"delta", "base-backup"} for step in steps):
            if time.monotonic() < self.may_copy_at:
                raise NeedsAdministrator("it needs another full copy soon after the last one", hint="find the cause")
            self.may_copy_at = time.monotonic() + COPY_PAUSE_S
        await restorer.carry_out(steps)

    async def _keep_delayed(self, seen: ReplicaSeen, request: str) -> None:
        """A running server would replay an abandoned timeline to its end; a restart selects the newest timeline."""
        is_empty = not self._has("PG_VERSION") or Path(self.kept.paths.rewinding).exists()
        if request == "force" or (request and is_empty):
            await delayed.rebuild_copy(self.machine, self.kept, self.settings.delay_s, self._note)
        if request:
            self.request.unlink(missing_ok=True)
            await server.start_server(self.machine, self.kept)
            return
        hint = "save what you need, then use --force for a new copy from the archive"
        if not seen.runs:
            raise NeedsAdministrator(
                f"its server does not start ('journalctl -t postgres-{self.kept.name}')", hint=hint
            )
        control = parse_controldata(await server.read_control_file(self.machine, self.kept))
        if seen.in_recovery is None:
            self._note(f"it recovers the backup, and has passed {control.redo}")
            return
        _, way = await delayed.read_archive(self.machine, self.kept.name)
        if has_left(way, control.timeline, control.position):
            raise NeedsAdministrator(f"it has replayed WAL that timeline {way.timeline} has abandoned", hint=hint)
        if way.timeline != self.timeline:
            self.timeline = way.timeline
            await self._restart(f"the server restarts to follow timeline {way.timeline}")
        else:
            self._report("following", f"it replays the archive {self.settings.delay_s} s late")
            await delayed.show_position(self.machine, self.kept, seen.replayed)

    async def _keep_rescued(self, target: str) -> None:
        """The recovery needs the archive. Afterwards, the server runs in a unit that can open no connection."""
        self.request.unlink(missing_ok=True)
        seen = await server.observe_server(self.machine, self.kept)
        if self._has("standby.signal"):
            if not (seen.runs or self.has_tried_start) or seen.in_recovery:
                await self._restart(f"it recovers to {target}")
            elif not seen.runs:
                log = f"journalctl -u {files.SERVER.format(self.kept.name)}"
                raise NeedsAdministrator(f"the recovery to {target} has failed", hint=f"see '{log}'")
        elif seen.in_recovery is False or not seen.runs:
            await server.start_server(self.machine, self.kept, files.RESCUED)
            if (await server.observe_server(self.machine, self.kept)).in_recovery is False:
                self._report("rescued", f"it has the data of {target}, and is isolated")
