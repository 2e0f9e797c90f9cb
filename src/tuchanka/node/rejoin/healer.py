"""The rounds of a node without an administrator: observe, decide, report, and act or wait."""

import asyncio
import math
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, RestoreRefused, TuchankaError
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import wait_until
from tuchanka.node.common import files
from tuchanka.node.common.text import replace_text
from tuchanka.node.pair.corosync import CorosyncUnavailable
from tuchanka.node.postgres.data_files import handle
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.work_unit import UNATTENDED_RATE, limit_rate
from tuchanka.node.rejoin import state
from tuchanka.node.rejoin.actor import ACTIONS, PREPARATIONS, Actor
from tuchanka.node.rejoin.decision import (
    FOR_PRIMARY,
    LOOKS,
    MEET_S,
    SEALED_S,
    STALLED_S,
    STARTS,
    UNTOLD,
    Course,
    Decision,
    NodeFacts,
    State,
    decide,
    keeps_seals,
)
from tuchanka.node.rejoin.limits import Record
from tuchanka.node.rejoin.membership import read_membership
from tuchanka.node.rejoin.observer import Observer, Peers
from tuchanka.node.rejoin.report import RejoinReport
from tuchanka.node.restore.node_state import SETTINGS, NodeSettings, load_settings
from tuchanka.node.restore.primary import prepare_primary

RUN_S, RETRY_S = 60.0, 2.0
"""A paused program ends when its timer is due again."""
FIRST_LOOK_S, LOOK_S, SLOW_LOOK_S = 0.1, 1.0, 5.0
QUICK = FOR_PRIMARY | {State.AWAITING_FENCING, State.AWAITING_PEERS, State.AWAITING_ARCHIVE}
PASSING = frozenset({"no-primary", "state-unknown", "not-yet", "timeout", "command-failed"})
"""The codes of the errors that say nothing against the node."""
FINAL = frozenset({"only-copy", "work-cancelled", "not-streaming"})
"""The codes of the errors that hold until an administrator has acted, whatever the node sees later."""
Glance = Callable[[], str | None]


class Healer:
    """``glance`` is ``main.list_primaries``. With ``start_on_boot`` alone, the rounds end when Pacemaker runs."""

    def __init__(self, machine: Runner, load: Callable[[], NodeSettings], glance: Glance) -> None:
        self.machine, self.load, self.glance, self.observer = machine, load, glance, Observer(machine, load())
        self.refusal, self.said, self.has_started_corosync = "", "", False
        self.began = self.attempted_at = time.monotonic()
        self.course = Course(State.UNKNOWN, self.began)

    @property
    def state(self) -> State:
        """The state of the last decision."""
        return self.course.state

    async def run(self) -> int:
        """Observe, decide and act in rounds; return 0 when done, or a refusal's status if a person is needed."""
        while True:
            settings, primaries = self.load(), self.glance()
            if settings.rejoins != self.observer.settings.rejoins:
                return 0
            if settings != self.observer.settings:
                self.observer.leave_exchange()
                self.observer = Observer(self.machine, settings)
            facts, peers = await self._observe(settings, seems_healthy=primaries is not None)
            if not settings.rejoins and "pacemaker" in facts.units:
                return 0
            decision = decide(facts, peers, state.read_record() if settings.rejoins else Record(refusal=self.refusal))
            if decision.state is State.WORKING:
                await self._confirm_health(facts, primaries)
                return 0
            self._enter(decision)
            if facts.sealed and not keeps_seals(decision.state, time.monotonic() - self.began):
                await self.machine.run(["sh", "-c", files.DROP_SEALS], timeout=SEALED_S)
                continue
            needs_person = decision.state.value.owner == "an administrator"
            if decision.state in ACTIONS:
                needs_person = not await self._attempt(decision, facts)
            # A peer that boots later must still learn of the copy that contradicts it, or that yields to it.
            has_news = decision.is_final or bool(facts.rebuilding)
            is_telling = has_news and self.observer.exchange is not None
            # The rounds go on while Pacemaker may resume a copy, or the report would be late.
            may_resume = decision.state is State.SUSPENDED and "pacemaker" in facts.units
            if needs_person and not (is_telling or may_resume):
                await self._leave_corosync()
                return RestoreRefused.exit_status
            if decision.state is State.PAUSED:
                await self._leave_corosync()
            if facts.has_waited(State.PAUSED, RUN_S):
                return 0
            await self._pause(facts)

    async def _observe(self, settings: NodeSettings, *, seems_healthy: bool) -> tuple[NodeFacts, Peers]:
        """Return the facts of this node and of its peers. A wait for fencing limits the time for the peers' probes.

        ``seems_healthy``: the process table shows every copy as a primary or streaming.
        """
        now, homes = time.monotonic(), {instance.name: instance.home for instance in settings.instances}
        facts = NodeFacts(settings.node, settings.cluster, homes, rested_s=now - self.attempted_at)
        facts = self.course.describe(facts, now)
        fenced_at = self.began + settings.fenced_s
        awaits_fencing = self.state is State.AWAITING_FENCING and now < fenced_at
        self.observer.probe_deadline = fenced_at if awaits_fencing else math.inf
        facts, peers = await self.observer.observe(facts, seems_healthy=seems_healthy)
        return replace(facts, is_fenced=time.monotonic() >= fenced_at), peers

    def _enter(self, decision: Decision) -> None:
        """Make the decision's state the current one, store a refusal that is final, and publish the state.

        Nothing is published for a restore, which reports its own steps, or for a short state that would clear the
        alarm about a long wait for a primary.
        """
        Path(files.HEALTHY_SINCE).unlink(missing_ok=True)
        self.course = self.course.enter(decision.state, time.monotonic())
        self.refusal = decision.reason if decision.is_final else ""
        if self.refusal and self.observer.settings.rejoins:
            state.write_record(state.read_record()._replace(refusal=self.refusal))
        is_stalled = time.monotonic() - self.course.waiting_since >= STALLED_S
        keeps_alarm = is_stalled and (decision.state in LOOKS or decision is UNTOLD)
        if decision.state is not State.RESTORING and not keeps_alarm:  # a restore's steps report themselves
            self._report(decision.reason or decision.state.value.description)

    def _report(self, reason: str) -> None:
        """Publish the present state with a reason and its advice; without automatic rejoin, only log it."""
        settings, meaning = self.observer.settings, self.state.value
        hint, *remedy = (
            part.format(node=settings.node, cluster=settings.cluster)
            for part in (meaning.advice.hint, *meaning.advice.remedy)
        )
        reason += hint and f"; {hint}"
        report = RejoinReport(reason, meaning.alarms, self.state.label, meaning.owner, tuple(remedy))
        text = report.text
        if settings.rejoins:
            state.publish(report, awaits_node=self.state in {State.AWAITING_PEERS, State.AWAITING_ARCHIVE})
        elif text != self.said:
            print(f"{'waiting for an administrator: ' * meaning.alarms}{text}", flush=True)  # noqa: T201 - to the journal
        self.said = text

    async def _attempt(self, decision: Decision, own: NodeFacts) -> bool:
        """Carry out the decision on this node (``own``), and record a failure; false if a person is needed."""
        settings = self.observer.settings
        self.observer.leave_exchange()
        if decision.state in {State.ANNOUNCING, State.STEPPING_ASIDE}:
            self.has_started_corosync = decision.state is State.ANNOUNCING
        actor = Actor(self.machine, settings, self._report, self.began + settings.fenced_s)
        try:
            await actor.act(decision, self.observer.copies)
        except TuchankaError as error:
            if own.sealed:
                await self.machine.run(["sh", "-c", files.DROP_RESUMED], timeout=SEALED_S)
            is_refused = isinstance(error, RestoreRefused) or error.code in FINAL
            if not (is_refused or settings.rejoins):
                raise  # systemd repeats the start at boot
            if actor.has_begun:
                record, is_blameless = state.read_record(), error.code in {"not-yet", "no-primary"}
                state.write_record(
                    record.count_attempt(-1) if is_blameless else record._replace(last_error=error.what)
                )
            needs_person = is_refused or not (actor.has_begun or error.code in PASSING)
            reason = str(error).removeprefix(f"{own.node}: ")
            self._enter(Decision(State.REFUSED if needs_person else State.UNKNOWN, reason, (), error.code in FINAL))
            await asyncio.sleep(0 if needs_person else RETRY_S)
            return not needs_person
        finally:
            if decision.state not in PREPARATIONS:
                self.attempted_at = self.observer.progressed_at = time.monotonic()
        return True

    async def _pause(self, own: NodeFacts) -> None:
        """Sleep until the next round, or until a peer has news or this node (``own``) looks healthy.

        Asking Pacemaker is costly, so health is first read from the process table. Most actions need no sleep.
        """
        if self.state in ACTIONS and not (self.state in STARTS and self.observer.settings.rejoins):
            return
        # Corosync refuses a new client while it forms the very membership that the node waits for.
        is_quick = self.state in QUICK or (self.state is State.UNKNOWN and "corosync" in own.units)
        if (is_quick or own.rebuilding) and "pacemaker" not in own.units:
            waited_s = time.monotonic() - self.course.entered_at if own.pending_s is None else own.pending_s
            await self.observer.wait_for_news(min(FIRST_LOOK_S + waited_s / 20, LOOK_S))
            return
        for _ in range(round((RETRY_S if own.is_paused else SLOW_LOOK_S) / LOOK_S)):
            await asyncio.sleep(LOOK_S)
            if self.glance() is not None:
                return

    async def _leave_corosync(self) -> None:
        """Stop the Corosync that was started to compare the copies, unless Pacemaker's nodes need its vote."""

        async def can_leave() -> bool:
            with suppress(CorosyncUnavailable, CommandFailed):  # it has stopped, or is forming a membership
                membership = await read_membership(self.machine, self.observer.settings.node)
                return membership.is_spared or not membership.running
            return False

        self.observer.leave_exchange()
        if self.has_started_corosync:
            self.has_started_corosync = False
            with suppress(DeadlineExceeded):
                await wait_until(
                    can_leave, deadline_s=MEET_S, interval_s=FIRST_LOOK_S, what="the other nodes' quorum"
                )
                await self.machine.run(["sh", "-c", files.LEAVE])

    async def _confirm_health(self, own: NodeFacts, primaries: str | None) -> None:
        """Record that the node is healthy, prepare its primaries for pg_rewind, and delete data left by a restore.

        ``own`` are the node's facts. ``primaries`` has their process IDs, which are stored as prepared.
        """
        for instance in self.observer.settings.instances:
            if instance.name in own.primaries:
                await prepare_primary(self.machine, instance)
            elif state.read_record().failures and Path(instance.paths.old).exists():
                await handle(self.machine, instance.paths, "drop-old")
        replace_text(files.PREPARED, primaries or "")
        state.record_health()


def heal_node(glance: Glance) -> int:
    """Run the automatic rejoin of a node that has been in its cluster, and return the exit status.

    ``glance`` is a cheap health check, which returns ``None`` unless all copies serve. Errors are reported, and
    retried for ``RUN_S``.
    """
    began = time.monotonic()
    while time.monotonic() < began + RUN_S:
        try:
            if Path(files.KEPT).exists():
                settings = load_settings(SETTINGS)
                healer = Healer(ThisMachine(settings.node), lambda: load_settings(SETTINGS), glance)
                with limit_rate(UNATTENDED_RATE):
                    return asyncio.run(healer.run()) if settings.rejoins else 0
        except TuchankaError as error:
            state.publish(RejoinReport(str(error)))
        time.sleep(RETRY_S)
    return 0
