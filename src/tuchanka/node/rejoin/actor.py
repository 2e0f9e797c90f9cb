"""Carries out the decisions of a node that has no administrator, and records each attempt before its first change."""

import time
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, NeedsAdministrator
from tuchanka.base.instance_paths import START_AGREED
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together, wait_until
from tuchanka.node.common import files
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.recover import make_standby, recover
from tuchanka.node.postgres.work_state import Note
from tuchanka.node.postgres.work_unit import wait_for_work
from tuchanka.node.rejoin import head_start, state
from tuchanka.node.rejoin.decision import STARTS, Decision, State
from tuchanka.node.replica.gate import check_start
from tuchanka.node.restore.facts import CopySeen, Seen, ServerSeen
from tuchanka.node.restore.local import START_S, LocalRestorer
from tuchanka.node.restore.node_state import KeptInstance, NodeSettings, ask
from tuchanka.node.restore.pair_marks import record_run_by_hand
from tuchanka.node.restore.plan import RestoreStep
from tuchanka.node.restore.ranking import is_started_first
from tuchanka.node.restore.restorer import Steps
from tuchanka.node.restore.scores import keep_scores

PREPARATIONS = frozenset({State.COPYING, State.CLEANING, State.ANNOUNCING, State.STEPPING_ASIDE})
ACTIONS = PREPARATIONS | STARTS | {State.RESTORING}
FOLLOWERS_S = 16.0
"""The node with the newest copies waits this long for the nodes that start the cluster with it."""


class Actor(LocalRestorer):
    """One action. The node must not join its peers before the time ``fenced_at``."""

    capabilities = replace(LocalRestorer.capabilities, is_attended=False)

    def __init__(self, machine: Runner, settings: NodeSettings, say: Note, fenced_at: float) -> None:
        super().__init__(machine, settings, say)
        self.fenced_at, self.has_begun = fenced_at, False

    async def act(self, decision: Decision, copies: Mapping[str, CopySeen]) -> None:
        """Carry out the decided state's action: wait for a copy, start or stop Corosync, restore, or start."""
        match decision.state:
            case State.COPYING:
                await together(
                    *(wait_for_work(self.machine, instance.paths, self.say) for instance in self.instances)
                )
            case State.CLEANING:
                await self.stop_services([files.HEAD_START])
            case State.ANNOUNCING:
                await self.machine.run(["systemctl", "start", "corosync"], timeout=START_S)
            case State.STEPPING_ASIDE:
                await self.machine.run(["sh", "-c", files.LEAVE], timeout=START_S)
            case State.RESTORING:
                await self.carry_out(await self.plan())
            case _:
                await check_start(self.machine)
                await self._start(decision, copies)

    async def _start(self, decision: Decision, copies: Mapping[str, CopySeen]) -> None:
        """Prepare the copies as standbys, give the best copies the promotion scores, and start Pacemaker.

        Crashed copies are recovered first. Where a pair fences by blocking commits, they instead start early and
        replay their WAL meanwhile. A best copy that is a frozen primary is resumed.
        """
        self.begin_attempt()
        await self._record_runs_by_hand(copies)
        for instance in self.instances:
            data = copies[instance.name].data
            needs_recovery = data and data.crashed and not self.settings.has_commit_fence
            await (recover if needs_recovery else make_standby)(self.machine, instance.paths)
        best = {ranking.instance: ranking.best for ranking in decision.rankings}
        peers = {peer for instance in self.instances for peer in instance.others}
        if (leaders := {*best.values()} - {self.node}) or decision.state is State.JOINING:
            await self.join_membership(leaders)
        elif followers := {peer for peer in peers if best and is_started_first(peer, [*decision.rankings])}:
            with suppress(DeadlineExceeded):  # Pacemaker fences a follower that is later than this
                await self.wait_for_members(followers, FOLLOWERS_S)
        await self._give_head_start()
        if best:
            nodes = {instance.name: (self.node, *instance.others) for instance in self.instances}
            await keep_scores(self.machine, nodes, best)
        resumable = (ranking for ranking in decision.rankings if ranking.can_resume)
        await together(*(head_start.resume_primary(self.machine, self.node, ranking) for ranking in resumable))
        await self.start_units()
        if best:
            await self.machine.run(["install", "-D", "/dev/null", START_AGREED])

    async def _give_head_start(self) -> None:
        """Where a pair fences by blocking commits, start the standbys before Pacemaker, to replay WAL meanwhile."""
        for instance in self.instances if self.settings.has_commit_fence else ():
            await head_start.start_standby(self.machine, instance, self.say)

    async def _record_runs_by_hand(self, copies: Mapping[str, CopySeen]) -> None:
        """Record for each copy of a pair that it has run as a primary outside the cluster, if it has."""
        for name, copy in copies.items():
            await record_run_by_hand(self.machine, name, copy.marks or Marks())

    def begin_attempt(self) -> None:
        """Count this rejoin attempt on disk, once; raise if a command or an administrator has taken the node."""
        if self.has_begun or not self.settings.rejoins:
            return
        if state.is_paused() or not Path(files.WANTED).exists():
            raise DeploymentError("a command has taken the node", code="not-yet")
        state.write_record(state.read_record().count_attempt()._replace(last_error=""))
        self.has_begun = True

    async def inspect(self, kept: KeptInstance, server: ServerSeen) -> Seen:
        """Return the state of an instance's copy; record a run outside the cluster, which a start would hide."""
        seen = await super().inspect(kept, server)
        await self._record_runs_by_hand({kept.name: seen.copy})
        return seen

    async def plan(self) -> Steps:
        """Return the restore's steps, without a crash recovery if the standby's early start does that.

        A full copy (base backup or delta restore) is counted on disk; another one soon after it raises
        ``NeedsAdministrator``.
        """
        steps, record = await super().plan(), state.read_record()
        if any(step.action in {"delta", "base-backup"} for step in steps):
            if not record.may_copy:
                hint = f"find the cause, then run 'tuchanka restore {self.node}'"
                raise NeedsAdministrator("it needs another full copy soon after the last one", hint=hint)
            self.begin_attempt()
            state.write_record(state.read_record()._replace(begun_copies=record.begun_copies + 1))
        return tuple(step for step in steps if not (step.action == "recover" and self.settings.has_commit_fence))

    async def carry_out(self, steps: Steps) -> None:
        """Carry out the steps, then remove the files that make the standbys prefer streaming to the archive."""
        try:
            await super().carry_out(steps)
        finally:
            for mark in self._list_stream_marks():
                Path(mark).unlink(missing_ok=True)

    def _list_stream_marks(self) -> list[str]:
        """Return the paths of the files that make each ``restore_command`` let streaming go first."""
        return [files.STREAM_FIRST.format(instance.name) for instance in self.instances if instance.is_archived]

    async def do_step(self, step: RestoreStep, note: Note) -> None:
        """Record the attempt and run a step. Before the cluster starts, await the fencing and start standbys."""
        self.begin_attempt()
        if step.action == "start-cluster":
            await wait_until(
                self._is_fenced, deadline_s=self.settings.fenced_s + START_S, what="the end of the fencing"
            )
            if marks := self._list_stream_marks():
                await self.machine.run(["truncate", "--size=0", *marks], user="postgres", check=False)
            await self._give_head_start()
        await super().do_step(step, note)
        if step.action == "base-backup":
            state.write_record(state.read_record()._replace(has_copied=True))

    async def _is_fenced(self) -> bool:
        """Say whether the peers have finished fencing this node, so that it may join them.

        They have at ``fenced_at``. Where a pair fences by blocking commits, a peer that is a primary without a
        synchronous standby proves it sooner, except after an interrupted attempt: the peer ran alone before that
        loss.
        """
        if time.monotonic() >= self.fenced_at:
            return True
        if not self.settings.has_commit_fence or state.read_record().failures > 1:
            return False
        questions = ("SHOW transaction_read_only", "SHOW synchronous_standby_names")
        answers = [
            await ask(self.machine, instance, peer, *questions)
            for instance in self.instances
            for peer in instance.others
        ]
        return set(answers) == {"off"}

    async def join_membership(self, peers: Collection[str]) -> None:
        """Join these peers in Corosync. A timeout becomes ``not-yet``: a cut network is no failure of the node."""
        try:
            await super().join_membership(peers)
        except DeadlineExceeded as error:
            raise DeploymentError(error.what, hint=error.hint, code="not-yet") from error

    async def stop_cluster(self) -> None:
        """Stop the cluster stack; with over two nodes only Pacemaker, as others need Corosync's vote.

        A marker file exists meanwhile, so that the stop is not taken for an administrator's.
        """
        Path(files.OWN_STOP).touch()
        try:
            await self.stop_services(["pacemaker"] if self.settings.nodes > 2 else self.settings.services)
        finally:
            Path(files.OWN_STOP).unlink()
