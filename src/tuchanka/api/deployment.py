"""``Deployment``, whose methods both Python programs and the commands call, and the conversion of their results.

The imports are lazy, so that a command loads only what it needs.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from os import PathLike
from pathlib import Path
from typing import Literal

from tuchanka.api import results
from tuchanka.api.call import Call
from tuchanka.api.opening import load_topology, open_as_deployed
from tuchanka.api.running import run
from tuchanka.base.errors import NotConfirmed, UnknownName
from tuchanka.machines import logbook
from tuchanka.postgres.prewarm import PREWARM_S
lazy from tuchanka.api.applying import ApplyOptions, ApplyResult, Reviewer, apply_changes
lazy from tuchanka.api.events import EventFrontend, Listener
lazy from tuchanka.api.injecting import heal_faults, inject_fault
lazy from tuchanka.api.labs import bring_up_clusters, destroy_lab
lazy from tuchanka.api.operating import RestoreResult, restore_target, switch_primary
lazy from tuchanka.api.planning import Proposal, plan_changes
lazy from tuchanka.api.watching import Seen, watch_clusters
lazy from tuchanka.api.workers import run_async, run_in_worker
lazy from tuchanka.cluster.contract.operate import Switch
lazy from tuchanka.cluster.contract.restore import PlannedStep
lazy from tuchanka.cluster.state import InstanceState
lazy from tuchanka.manage.apply import words
lazy from tuchanka.manage.apply.planning.model import Difference
lazy from tuchanka.manage.install.renewal import Renewable
lazy from tuchanka.manage.operations.outage import Gap, Watched, watch_outage
lazy from tuchanka.node.postgres.work_unit import limit_rate, parse_rate


class Output:
    """Gets the details that a command prints and the public results omit. This base class ignores them."""

    reviewer: Reviewer | None = None
    """Shows the plans of ``apply`` and asks for confirmation, instead of the argument ``confirm``."""
    shows_age = False
    """Whether ``status`` may answer from the machines' last reports."""

    def reword(self, problem: str) -> str:
        """Return a cluster's problem as it is shown; this default changes nothing, and subclasses override it."""
        return problem

    def show_status(self, seen: Seen) -> None:
        """Show the observed clusters' states and problems; this default does nothing."""

    def show_plan(self, proposal: Proposal) -> None:
        """Show the result of ``plan``; this default does nothing."""

    def show_applied(self, done: ApplyResult) -> None:
        """Show the result of ``apply``; this default does nothing."""

    def show_switchover(self, done: Watched[Switch]) -> None:
        """Show a switchover's result before the wait for the former primary; this default does nothing."""

    def announce_restore(self, steps: tuple[PlannedStep, ...]) -> None:
        """Show the steps of a node's restore, if they are known before it starts; this default does nothing."""

    def show_restored(self, done: RestoreResult) -> None:
        """Show the result of ``restore``; this default does nothing."""


def open_for_command(call: Call, output: Output) -> Deployment:
    """Return the deployment of a command: its methods run in the calling thread, with the command's frontend."""
    return Deployment(call.topology, call.lab, None, call.without_majority, call, output)


def open_deployment(
    topology: str | PathLike[str] | None = None,
    *,
    lab: str | PathLike[str] | None = None,
    on_event: Listener | None = None,
    without_majority: bool = False,
) -> Deployment:
    """Return the deployment that a topology file describes, or the lab in a state directory.

    The arguments are the command line's ``--topology``, ``--lab`` and ``--without-majority``. The deployment need not
    exist yet, and no machine is contacted. ``on_event`` gets the events of all calls, in a worker thread. An
    unreadable or invalid topology file raises ``InputError``. Unlike the commands, this function reads neither
    ``TUCHANKA_TOPOLOGY`` nor ``./my.toml`` by itself.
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
    _command: Call | None = None
    _output: Output = field(default_factory=Output, compare=False)

    def _call[T](
        self,
        command: str,
        work: Callable[[Call], T],
        *,
        confirm: bool | Callable[[str], bool] = False,
        max_rate: str | None = None,
    ) -> T:
        """Run an API method's ``work`` as the named ``command``, and return its result.

        The command line supplies its own call context. Otherwise the work runs in a worker thread, with a new context
        and a log; ``confirm`` then answers questions about data loss, and ``max_rate`` limits the transfer rate.
        """
        if self._command is not None:
            return work(self._command)
        frontend = EventFrontend(self._on_event, confirm)
        call = Call(self._lab, self._topology, command, command, self._without_majority, frontend=frontend)

        def work_with_log() -> T:
            with _log_call(command), call.resources:
                call.allow_slow_machines()
                if max_rate is not None:
                    call.resources.enter_context(limit_rate(parse_rate(max_rate)))
                return work(call)

        return run_in_worker(work_with_log)

    def up(self, *clusters: str, confirm: bool | Callable[[str], bool] = False) -> results.Status:
        """Make the named clusters, or all clusters, healthy and return their status; a lab is created if needed.

        Raises:
            NotConfirmed: a repair would discard commits, and ``confirm`` does not accept that; see ``restore``.
        """
        self._call("up", lambda call: bring_up_clusters(call, clusters), confirm=confirm)
        return self.status(*clusters)

    def status(self, *clusters: str) -> results.Status:
        """Return the roles and the problems of the named clusters, or of all clusters that have been created."""

        def observe(call: Call) -> Seen:
            watch = watch_clusters(call, clusters, self._output.reword)
            return run(watch.look_at_once(call.frontend.inform) if self._output.shows_age else watch.look_twice())

        seen = self._call("status", observe)
        self._output.show_status(seen)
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
        proposal = self._call("plan", plan_changes)
        self._output.show_plan(proposal)
        return _convert_plan(proposal)

    def apply(
        self,
        *,
        confirm: str | Collection[str] | Callable[[results.Plan], bool] = (),
        take_over: bool = False,
        prune: bool = False,
        renew: Collection[Literal["passwords", "certificates", "authority", "keys"]] = (),
        resume: bool = False,
        revert: bool = False,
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

        def work(call: Call) -> ApplyResult:
            topology, text = load_topology(call)
            for name in options.confirmed:
                topology.cluster(name)  # refuses an unknown name
            return apply_changes(call, topology, text, options, reviewer)

        renewable = [str(kind.value) for kind in Renewable]
        for unknown in sorted({*_as_tuple(renew)} - {*renewable}):
            raise UnknownName("value of renew", unknown, renewable)
        options = ApplyOptions(
            confirmed=() if callable(confirm) else _as_tuple(confirm),
            take_over=take_over,
            prune=prune,
            renew=tuple(map(Renewable, _as_tuple(renew))),
            resume=resume,
            revert=revert,
            measure_watchdogs=measure_watchdogs,
            dry_run=dry_run,
        )
        reviewer = self._output.reviewer or _FunctionReviewer(confirm if callable(confirm) else None)
        done = self._call("apply", work, max_rate=max_rate)
        self._output.show_applied(done)
        return results.Applied(
            plan=_convert_plan(done.proposal),
            changed=done.outcome is not None,
            left=tuple(map(_convert_difference, done.left)),
            downtime={name: _convert_gap(gap) for name, gap in done.gaps.items()},
            not_compared=tuple(done.list_uncompared()),
        )

    def switchover(
        self,
        instance: str,
        *,
        to: str | None = None,
        prewarm_s: float = PREWARM_S,
        confirm: bool | Callable[[str], bool] = False,
    ) -> results.Switchover:
        """Move an instance's primary to the node ``to`` or to the best standby, and wait for a healthy cluster.

        The standby first reads the blocks that the primary has cached, for at most ``prewarm_s`` seconds. The loss
        of a logical slot needs ``confirm``: ``True``, or a function that accepts or rejects a description of it.

        Raises:
            NotConfirmed: the switchover would lose a logical slot, and wasn't confirmed.
        """
        report = self._output.show_switchover
        done = self._call(
            "switchover",
            lambda call: switch_primary(call, instance, to, report, prewarm_s=prewarm_s),
            confirm=confirm,
        )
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
        archive_paths: Sequence[str] = (),
        standalone: bool = False,
        max_rate: str | None = None,
        dry_run: bool = False,
    ) -> results.Restored:
        """Rejoin a failed node as a standby, or all failed nodes of a cluster.

        Discarding a node's acknowledged commits, starting a cluster that has no primary, and ``from_archive`` need
        ``confirm``: ``True``, or a function that accepts or rejects a description of the action. ``archive_paths``
        chooses among the archives of several deployments. ``standalone`` promotes the last node without its cluster,
        until ``up``.

        Raises:
            NotConfirmed: the restore may lose commits and wasn't confirmed.
        """
        restore = partial(
            restore_target,
            target=target,
            instance=instance,
            force=force,
            from_archive=from_archive,
            archive_paths=archive_paths,
            standalone=standalone,
            dry_run=dry_run,
            announce=self._output.announce_restore,
        )
        done = self._call("restore", restore, confirm=confirm, max_rate=max_rate)
        self._output.show_restored(done)
        return results.Restored(tuple(step.text for step in done.steps))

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
            deployment = open_as_deployed(call, with_secrets=True)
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


@contextmanager
def _log_call(command: str) -> Iterator[None]:
    """Write a command log for the block, and name its file in a note on each error that the log may explain."""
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
        pass  # an API caller gets the plan in its ``confirm`` function and in the result

    def confirm_plan(self, proposal: Proposal, clusters: Sequence[str], confirmed: Sequence[str]) -> bool:
        """Raise ``NotConfirmed`` unless all clusters are confirmed; return whether ``accept`` had to be asked."""
        missing = [name for name in clusters if name not in confirmed]
        if missing and self.accept is None:
            raise NotConfirmed(f"this would change {' and '.join(missing)}", hint=f"pass confirm={list(clusters)}")
        if missing and self.accept and not self.accept(_convert_plan(proposal)):
            raise NotConfirmed("the function given as confirm has rejected the plan")
        return bool(missing)

    def offer_measurement(self, nodes: Sequence[str]) -> bool:
        """Decline to reset the servers for a measurement of their watchdogs: there is no user to ask."""
        return False


def _as_tuple(names: str | Collection[str]) -> tuple[str, ...]:
    return (names,) if isinstance(names, str) else tuple(names)


def _convert_instance(state: InstanceState) -> results.InstanceStatus:
    standbys = tuple(copy.node for copy in state.copies if copy.role == "standby")
    stopped = tuple(copy.node for copy in state.copies if copy.role == "stopped")
    return results.InstanceStatus(state.primary, standbys, stopped)


def _convert_gap(gap: Gap) -> results.Downtime:
    """Return a measured outage as the public ``Downtime``; a duration is NaN if the measurement has stalled."""
    write_s = math.nan if "writes" in gap.unobserved else gap.write_s
    read_s = math.nan if "reads" in gap.unobserved else gap.read_s
    return results.Downtime(write_s, read_s, gap.acknowledged, gap.lost, gap.indeterminate)


def _convert_difference(found: Difference) -> results.Difference:
    return results.Difference(found.where, found.subject, found.origin, found.consequence, found.lines)


def _convert_plan(proposal: Proposal) -> results.Plan:
    plan, topology = proposal.plan, proposal.topology
    return results.Plan(
        empty=plan.empty,
        changed_keys=plan.keys,
        differences=tuple(map(_convert_difference, plan.differences)),
        steps=tuple(step.describe(topology) for step in proposal.steps),
        expected_downtime=words.predict_outages(plan, proposal.steps, topology),
        warnings=tuple(f"{warning.where}: {warning.what}; {warning.hint}" for warning in plan.warnings),
        not_compared=tuple(proposal.plan.list_uncompared()),
        refusal=proposal.refusal or None,
    )
