"""The public functions and ``Deployment``: they run the work of the commands, and convert its results."""

import asyncio
import uuid
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from os import PathLike
from pathlib import Path
from typing import Literal, TypeVar

from tuchanka import logbook
from tuchanka.api import results
from tuchanka.api.applying import ApplyOptions, apply_changes
from tuchanka.api.call import Call
from tuchanka.api.events import EventFrontend, Listener
from tuchanka.api.injecting import heal_faults, inject_fault
from tuchanka.api.labs import bring_up_clusters, destroy_lab
from tuchanka.api.measuring import record_session
from tuchanka.api.opening import load_topology, open_as_deployed
from tuchanka.api.operating import restore_target, switch_primary
from tuchanka.api.planning import Proposal, plan_changes
from tuchanka.api.running import run
from tuchanka.api.watching import watch_clusters
from tuchanka.api.workers import run_async, run_in_worker
from tuchanka.cluster.state import InstanceState
from tuchanka.errors import InputError, NotConfirmed, UnknownName
from tuchanka.manage.apply import words
from tuchanka.manage.apply.model import Difference
from tuchanka.manage.install.renewal import Renewable
from tuchanka.manage.operations.outage import Gap, watch_outage
from tuchanka.measure.analysis.verdict import judge
from tuchanka.measure.client.target import Target
from tuchanka.measure.events.kinds import Event as Recorded
from tuchanka.measure.session.rounds import Rounds
from tuchanka.measure.session.session import MeasureOptions, Session
from tuchanka.postgres.prewarm import PREWARM_S
from tuchanka.postgres.work_unit import limit_rate, parse_rate
from tuchanka.ranges import length

T = TypeVar("T")


def open_deployment(
    topology: str | PathLike[str] | None = None,
    *,
    lab: str | PathLike[str] | None = None,
    on_event: Listener | None = None,
    without_majority: bool = False,
) -> "Deployment":
    """Return the deployment that a topology file describes, or the lab in a state directory.

    The arguments are the command line's ``--topology``, ``--lab`` and ``--without-majority``. The deployment need not
    exist yet, and no machine is contacted. ``on_event`` gets the events of all calls, in a worker thread.

    Raises:
        InputError: the topology file is unreadable or invalid.
    """
    file, folder = (None if path is None else Path(path).absolute() for path in (topology, lab))
    deployment = Deployment(file, folder, on_event, without_majority)
    deployment._call("topology", load_topology)  # noqa: SLF001 - this function is its constructor
    return deployment


@dataclass(frozen=True, slots=True)
class Deployment:
    """A lab or a set of servers, as returned by ``open_deployment``.

    Each method works like the command of the same name: it reads the topology file again, holds the lock only while
    it changes something, and raises ``TuchankaError`` if it fails. There is nothing to close.
    """

    _topology: Path | None
    _lab: Path | None
    _on_event: Listener | None
    _without_majority: bool

    def _call(
        self,
        command: str,
        work: Callable[[Call], T],
        *,
        confirm: bool | Callable[[str], bool] = False,
        max_rate: str | None = None,
    ) -> T:
        frontend = EventFrontend(self._on_event, confirm)
        call = Call(self._lab, self._topology, command, command, self._without_majority, frontend=frontend)

        def work_with_log() -> T:
            with _log_call(command), call.resources:
                if max_rate is not None:
                    call.resources.enter_context(limit_rate(parse_rate(max_rate)))
                return work(call)

        return run_in_worker(work_with_log)

    def up(self, *clusters: str) -> results.Status:
        """Make the named clusters, or all clusters, healthy and return their status; a lab is created if needed."""
        self._call("up", lambda call: bring_up_clusters(call, clusters))
        return self.status(*clusters)

    def status(self, *clusters: str) -> results.Status:
        """Return the roles and the problems of the named clusters, or of all clusters that have been created."""
        seen = self._call("status", lambda call: run(watch_clusters(call, clusters).look_twice()))
        return results.Status(
            {
                state.name: results.ClusterStatus(
                    {instance.name: _convert_instance(instance) for instance in state.instances},
                    tuple(seen.reasons[state.name]),
                )
                for state in seen.states
            }
        )

    def plan(self) -> results.Plan:
        """Compare the topology with the deployment, without changing anything."""
        return _convert_plan(self._call("plan", plan_changes))

    def apply(
        self,
        *,
        confirm: str | Collection[str] | Callable[[results.Plan], bool] = (),
        take_over: bool = False,
        prune: bool = False,
        renew: Collection[Literal["passwords", "certificates"]] = (),
        measure_watchdogs: bool = False,
        max_rate: str | None = None,
        dry_run: bool = False,
    ) -> results.Applied:
        """Change the deployment to match the topology, or deploy it to bare servers.

        ``confirm`` names the clusters that may be changed, or is a function that accepts or rejects the plan. The
        other arguments are the options of ``tuchanka apply``.

        Raises:
            NotConfirmed: the plan changes a cluster that wasn't confirmed.
        """
        renewable = [str(kind.value) for kind in Renewable]
        for unknown in sorted({*_as_tuple(renew)} - {*renewable}):
            raise UnknownName("value of renew", unknown, renewable)
        options = ApplyOptions(
            confirmed=() if callable(confirm) else _as_tuple(confirm),
            take_over=take_over,
            prune=prune,
            renew=tuple(map(Renewable, _as_tuple(renew))),
            measure_watchdogs=measure_watchdogs,
            dry_run=dry_run,
        )
        reviewer = _FunctionReviewer(confirm if callable(confirm) else None)
        done = self._call("apply", lambda call: apply_changes(call, options, reviewer), max_rate=max_rate)
        return results.Applied(
            plan=_convert_plan(done.proposal),
            changed=done.outcome is not None,
            left=tuple(map(_convert_difference, done.left)),
            downtime={name: _convert_gap(gap) for name, gap in done.gaps.items()},
        )

    def switchover(self, instance: str, *, to: str | None = None, prewarm_s: float = PREWARM_S) -> results.Switchover:
        """Move an instance's primary to the node ``to`` or to the best standby, and wait for a healthy cluster.

        The standby first reads the blocks that the primary has cached, for at most ``prewarm_s`` seconds.
        """
        done = self._call("switchover", lambda call: switch_primary(call, instance, to, prewarm_s=prewarm_s))
        downtime = _convert_gap(done.gap) if done.gap else None
        return results.Switchover(done.result.source, done.result.target, downtime)

    def restore(
        self,
        target: str,
        instance: str | None = None,
        *,
        confirm: bool | Callable[[str], bool] = False,
        force: bool = False,
        from_archive: bool = False,
        max_rate: str | None = None,
        dry_run: bool = False,
    ) -> results.Restored:
        """Rejoin a failed node as a standby, or all failed nodes of a cluster.

        Starting a cluster that has no primary may lose commits, and so may ``from_archive``. Both need ``confirm``:
        ``True``, or a function that accepts or rejects a description of the action.

        Raises:
            NotConfirmed: the restore may lose commits and wasn't confirmed.
        """

        def restore(call: Call) -> results.Restored:
            done = restore_target(call, target, instance, force=force, from_archive=from_archive, dry_run=dry_run)
            return results.Restored(tuple(step.text for step in done.steps))

        return self._call("restore", restore, confirm=confirm, max_rate=max_rate)

    def inject(self, fault: str, target: str) -> None:
        """Inject a fault into a node, a site, a cluster or the witness of a lab; return when it has taken effect."""
        self._call("inject", lambda call: inject_fault(call, fault, target))

    def heal(self, target: str | None = None) -> None:
        """Undo all faults on a target, or in the whole lab. A node that has failed still needs ``restore``."""
        self._call("heal", lambda call: heal_faults(call, target))

    def measure(self, instance: str, action: Callable[[], object]) -> results.Downtime:
        """Call ``action`` while a heartbeat writes to an instance, wait for the service, and count the lost commits.

        No lock is held, so ``action`` may call the other methods. It runs in a worker thread.

        Raises:
            TuchankaError: the instance didn't serve before the action, or not within a minute after it.
        """

        def measure(call: Call) -> results.Downtime:
            deployment = open_as_deployed(call)
            cluster = deployment.topology.cluster_with_instance(instance)
            measured = cluster.instance(instance)
            with call.frontend.show_progress() as progress:
                done = run(
                    watch_outage(
                        deployment, cluster, measured, lambda: run_async(action), progress, must_measure=True
                    )
                )
            assert done.gap is not None  # noqa: S101 - see must_measure
            return _convert_gap(done.gap)

        return self._call("heartbeat", measure)

    def destroy(self) -> None:
        """Delete a lab with all its data, without a question. Servers are refused, and a missing lab is ignored."""

        def destroy(call: Call) -> None:
            if call.topology:
                load_topology(call)  # refuses servers, even if ``lab`` is given
            destroy_lab(call)

        self._call("destroy", destroy, confirm=True)


def measure_outages(
    conninfo: str,
    action: Callable[[], object] | None = None,
    *,
    duration_s: float | None = None,
    rate: float = 10.0,
    table: str | None = None,
    on_event: Listener | None = None,
) -> results.Measurement:
    """Measure the write outages and the lost commits of any PostgreSQL service, given a libpq connection string.

    The measurement lasts for ``duration_s``, or until writes are steady again after ``action``, which is called in a
    worker thread. It writes ``rate`` rows a second into a table that it creates and drops, or into ``table``.
    """
    if (action is None) == (duration_s is None):
        raise InputError("the end of the measurement is undefined", hint="pass either action or duration_s")
    if not 1 <= rate <= 100 or (duration_s is not None and duration_s <= 0):
        raise InputError(
            "rate or duration_s is out of range", hint="pass a rate of 1 to 100, and a positive duration"
        )
    target = Target.of(conninfo)
    options = MeasureOptions(
        target,
        name=target.place,
        run=uuid.uuid4().hex[:8],
        rate=rate,
        duration_s=duration_s,
        table=table,
        nodes=target.each(),
        command="action" if action else "",
    )
    history: list[Recorded] = []
    session = Session(options, history.append, EventFrontend(on_event))
    failures: list[BaseException] = []

    async def call_action(_: str) -> None:
        assert action is not None  # noqa: S101 - rounds run only with a command
        try:
            await run_async(action)
        except asyncio.CancelledError:
            raise
        except BaseException as error:  # noqa: BLE001 - raised below, when the table has been dropped
            failures.append(error)
            session.stop.set()

    async def measure() -> None:
        await record_session(session, Rounds(session, call_action), await session.visit.open())

    run_in_worker(lambda: run(measure()))
    if failures:
        raise failures[0]
    return results.Measurement(
        outages_s=tuple(outage.away_s for outage in session.over),
        acknowledged=session.commits.outcomes["acknowledged"],
        lost=length(session.commits.lost) if session.counted else None,
        indeterminate=session.commits.outcomes["indeterminate"],
        problems=tuple(problem for verdict in judge(history) for problem in verdict.problems),
    )


@contextmanager
def _log_call(command: str) -> Iterator[None]:
    """Keep the log of a call as of a command, and name the file in a note on errors that it may explain."""
    with logbook.keeping(command, logbook.USERS_LOGS):
        try:
            yield
        except Exception as error:
            if logbook.may_explain(error):
                error.add_note(f"the command's log is in {logbook.place()}")
            raise


@dataclass(frozen=True, slots=True)
class _FunctionReviewer:
    """Confirms the plans of ``apply`` by the names of clusters, or else by the function ``accept``."""

    accept: Callable[[results.Plan], bool] | None

    def show_plan(self, proposal: Proposal) -> None:
        pass

    def confirm_plan(self, proposal: Proposal, clusters: Sequence[str], confirmed: Sequence[str]) -> bool:
        missing = [name for name in clusters if name not in confirmed]
        if missing and self.accept is None:
            raise NotConfirmed(f"this would change {' and '.join(missing)}", hint=f"pass confirm={list(clusters)}")
        if missing and self.accept and not self.accept(_convert_plan(proposal)):
            raise NotConfirmed("the function given as confirm has rejected the plan")
        return bool(missing)

    def offer_measurement(self, nodes: Sequence[str]) -> bool:
        return False


def _as_tuple(names: str | Collection[str]) -> tuple[str, ...]:
    return (names,) if isinstance(names, str) else tuple(names)


def _convert_instance(state: InstanceState) -> results.InstanceStatus:
    standbys = tuple(copy.node for copy in state.copies if copy.role == "standby")
    stopped = tuple(copy.node for copy in state.copies if copy.role == "stopped")
    return results.InstanceStatus(state.primary, standbys, stopped)


def _convert_gap(gap: Gap) -> results.Downtime:
    return results.Downtime(gap.write_s, gap.read_s, gap.acknowledged, gap.lost, gap.indeterminate)


def _convert_difference(found: Difference) -> results.Difference:
    return results.Difference(found.where, found.subject, found.origin, found.consequence, found.lines)


def _convert_plan(proposal: Proposal) -> results.Plan:
    plan, topology = proposal.plan, proposal.topology
    return results.Plan(
        empty=plan.empty,
        changed_keys=plan.keys,
        differences=tuple(map(_convert_difference, plan.differences)),
        steps=tuple(words.describe_step(step, topology) for step in proposal.steps),
        expected_downtime=words.predict_outages(plan, proposal.steps, topology),
        warnings=tuple(f"{warning.where}: {warning.what}; {warning.hint}" for warning in plan.warnings),
        not_compared=tuple(proposal.list_uncompared()),
        refusal=proposal.refusal or None,
    )
