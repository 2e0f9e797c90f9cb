"""The sequence of ``apply``: lock, plan, confirm, rehearse, and change."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Protocol

from tuchanka.api.call import Call
from tuchanka.api.opening import load_applied, lock_lab, lock_servers, open_lab, open_servers
from tuchanka.api.planning import Proposal, prepare_change, warn_of_losses
from tuchanka.api.running import run
from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.cluster.consent import ACCEPTED, Loss
from tuchanka.cluster.contract.blueprint import profile_timeouts, with_topology
from tuchanka.cluster.deployment.disk_sizes import record_sizes
from tuchanka.cluster.deployment.family import record_family
from tuchanka.cluster.deployment.inherited import record_inheritance
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.deployment.shared_state import reach_like
from tuchanka.cluster.deployment.watchdogs import factors_of, record_applied, record_begun
from tuchanka.cluster.state_store.journal import ApplyEntry, read_entry
from tuchanka.manage.adopt import apply as adopted
from tuchanka.manage.apply.acting.replicas import update_replicas
from tuchanka.manage.apply.apply import Outcome, apply_topology, settle_earlier_change, wait_healthy
from tuchanka.manage.apply.changes import (
    inherit_timing,
    list_unstarted_clusters,
    parse_topology,
    read_unfinished_changes,
    read_unfinished_texts,
    read_unfinished_topologies,
)
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.membership import map_instances
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.rehearsal import rehearse_work
from tuchanka.manage.apply.replication_mode import verify_replication
from tuchanka.manage.apply.rotation import check_rotation
from tuchanka.manage.apply.steps.base import Work
from tuchanka.manage.apply.steps.machines import list_replica_steps
from tuchanka.manage.apply.transition import make_transition
from tuchanka.manage.apply.watchdogs import Survey, measure_server, plan_with_watchdogs
from tuchanka.manage.databases.logins import verify_logins
from tuchanka.manage.install.renewal import Renewable
from tuchanka.manage.operations.outage import Gap
from tuchanka.manage.operations.update import rank_gap
from tuchanka.topology.types import Topology


@dataclass(frozen=True, slots=True)
class ApplyOptions:
    """The options of ``apply``; ``confirmed`` are the clusters that may be changed without a question."""

    confirmed: tuple[str, ...] = ()
    take_over: bool = False
    prune: bool = False
    renew: tuple[Renewable, ...] = ()
    measure_watchdogs: bool = False
    dry_run: bool = False
    resume: bool = False
    revert: bool = False

    def format_repeated(self) -> tuple[str, ...]:
        """Return the command-line options with which an interrupted ``apply`` has to be repeated."""
        renewed = (word for kind in self.renew for word in ("--renew", str(kind)))
        return *["--take-over"] * self.take_over, *["--prune"] * self.prune, *renewed


class Reviewer(Protocol):
    """Sees each plan of an ``apply`` and decides whether it is carried out."""

    def show_plan(self, proposal: Proposal) -> None:
        """Show a plan; ``apply`` may still refuse it."""

    def confirm_plan(self, proposal: Proposal, clusters: Sequence[str], confirmed: Sequence[str]) -> bool:
        """Raise unless all ``clusters`` may be changed. Return whether that took a question, and therefore time."""

    def offer_measurement(self, nodes: Sequence[str]) -> bool:
        """Return whether these bare servers may be reset once, to measure their watchdogs."""


@dataclass(frozen=True, slots=True)
class ApplyResult:
    """The confirmed ``proposal``, the differences that are ``left``, and the ``outcome`` if anything was changed."""

    proposal: Proposal
    left: tuple[Difference, ...]
    outcome: Outcome | None

    @property
    def gaps(self) -> Mapping[str, Gap]:
        """Instance → the downtime that was measured during the change; empty if nothing was changed."""
        return self.outcome.gaps if self.outcome else {}

    def list_uncompared(self) -> list[str]:
        """Return what may still differ from the topology, because it could not be compared in the end."""
        before = self.proposal.plan
        after = replace(self.outcome.plan, silent_replicas=before.silent_replicas) if self.outcome else before
        return after.list_uncompared()


def apply_changes(
    call: Call, topology: Topology, text: str, options: ApplyOptions, reviewer: Reviewer
) -> ApplyResult:
    """Lock the call's deployment, and change it to ``topology`` (parsed from ``text``) if the reviewer agrees.

    Further plans follow if the first only rebuilds or updates machines, or postpones the watchdogs' timeouts. Return
    the first plan, the remaining differences, and the outcome, which is ``None`` if nothing was changed.

    Raises:
        DeploymentError: the change is unsafe or unsupported, or a step has failed.
        InputError: an option is only for deployed clusters.
        NotConfirmed: the reviewer has not confirmed the plan.
    """
    if topology.adopted:
        return _apply_to_adopted(call, topology, options, reviewer)
    prepare_change(call, topology)
    if options.resume or options.revert:
        topology, text = _recall_topology(call, topology, text, options)
    with lock_servers(call, topology) if topology.on_servers else lock_lab(call) as locked:
        deployment = _resume_first_deployment(locked)
        check_rotation(deployment, options.renew)
        change = _Change(call, reviewer, deployment, inherit_timing(deployment, topology), text)
        with call.frontend.show_progress() as progress:
            run(settle_earlier_change(deployment, progress, only_wait=options.dry_run))
        survey, work, outcome = change.apply_once(options)
        latest = survey
        if outcome and work.is_partial:
            latest, _, later = change.apply_once(options)
            outcome = later or outcome
        if outcome and latest.is_postponed and not options.renew:
            *_, later = replace(change, deployment=deployment.at(latest.topology)).apply_once(options)
            outcome = Outcome(later.plan, _pick_worst_gaps(outcome.gaps, later.gaps)) if later else outcome
        if not options.dry_run:
            plan = outcome.plan if outcome else survey.plan
            run(verify_replication(deployment.at(survey.topology), plan))
            if plan.replicas and not outcome:
                with call.frontend.show_progress() as progress:
                    run(update_replicas(with_topology(deployment, survey.topology), plan.replicas, progress))
            _verify_declared_logins(call, deployment.at(survey.topology), plan)
    left = outcome.plan.differences if outcome else work.left
    return ApplyResult(
        Proposal(survey.topology, survey.plan, (*work.steps, *list_replica_steps(survey.plan))), left, outcome
    )


def _verify_declared_logins(call: Call, deployment: Lab | Servers, plan: Plan) -> None:
    """Log in as the declared roles of each instance with a primary in the plan; raise if a role can't work."""
    for name, instance in map_instances(deployment.topology).items():
        if instance.roles and name in plan.primaries:
            with call.frontend.show_progress() as progress:
                run(verify_logins(deployment, name, progress))


def _recall_topology(call: Call, given: Topology, text: str, options: ApplyOptions) -> tuple[Topology, str]:
    """Return the topology and its text for ``--resume`` (an unfinished change's) or ``--revert`` (last applied).

    ``--resume`` falls back to the last applied topology, or to the ``given`` one if nothing is deployed.
    """
    if options.resume and options.revert:
        what = "--resume and --revert exclude each other"
        raise InputError(what, hint="pass one of them", code="conflicting-options")
    deployment = open_servers(call) if given.on_servers else open_lab(call)
    if isinstance(deployment, Servers) and not deployment.is_deployed:
        if options.revert:
            what, hint = "nothing is deployed on these servers", "run 'tuchanka apply'"
            raise DeploymentError(what, where=given.source, hint=hint, code="not-deployed")
        return given, text
    begun = [] if options.revert else [*read_unfinished_texts(deployment)]
    text = begun[0] if begun else deployment.folder.read_topology()
    return parse_topology(deployment, text), text


def _resume_first_deployment(deployment: Lab | Servers) -> Lab | Servers:
    """Return the deployment; after an interrupted first ``apply``, with the topology that was installed then."""
    if isinstance(deployment, Servers) and not deployment.is_deployed and list_unstarted_clusters(deployment):
        return deployment.at(reach_like(load_applied(deployment.folder), deployment.topology))
    return deployment


def _review_plan[T](
    call: Call,
    reviewer: Reviewer,
    options: ApplyOptions,
    propose: Callable[[ApplyOptions], tuple[T, Proposal, Sequence[str]]],
) -> T:
    """Show a plan, have it confirmed, and return its work; ask again if the plan changes during the question.

    ``propose`` returns the work, the plan to show, and the clusters that need the confirmation.
    """
    work, proposal, clusters = propose(options)
    while True:
        reviewer.show_plan(proposal)
        if options.dry_run or not reviewer.confirm_plan(proposal, clusters, options.confirmed):
            return work
        shown = proposal.plan, proposal.steps
        work, proposal, clusters = propose(options)
        if (proposal.plan, proposal.steps) == shown:
            return work
        call.frontend.inform("tuchanka: the deployment has changed since the plan was shown; the new plan is:")


def _apply_to_adopted(call: Call, topology: Topology, options: ApplyOptions, reviewer: Reviewer) -> ApplyResult:
    """Apply the topology's timeouts and tuchanka's node programs to a cluster that tuchanka did not deploy.

    Such an adopted cluster has no rehearsal and no record of the change.
    """
    if options.renew or options.measure_watchdogs or options.prune or options.take_over:
        what = "--renew, --prune, --take-over and --measure-watchdogs are not supported on an adopted cluster"
        raise InputError(what, where=topology.source, hint="omit these options", code="unsupported")
    if options.resume or options.revert:
        what, hint = "an adopted cluster has no record of its changes", "omit --resume and --revert"
        raise InputError(what, where=topology.source, hint=hint, code="unsupported")
    if not adopted.can_be_changed(topology):
        what = "apply changes one adopted cluster at a time"
        raise DeploymentError(what, where=topology.source, hint="give each cluster its own topology")

    def propose(_: ApplyOptions) -> tuple[adopted.ManagedWork, Proposal, Sequence[str]]:
        with call.frontend.show_progress() as progress, progress.step("compare", topology.name):
            work = run(adopted.plan_adopted(servers))
        for obstacle in work.plan.obstacles:
            reviewer.show_plan(Proposal(topology, work.plan))
            raise DeploymentError(obstacle.what, where=obstacle.where, hint=obstacle.hint, code="obstacle")
        return work, Proposal(topology, work.plan, work.steps), [topology.clusters[0].name] if work.steps else []

    with lock_servers(call) as servers:
        run(adopted.wait_for_earlier_run(servers))
        work = _review_plan(call, reviewer, options, propose)
        proposal = Proposal(topology, work.plan, work.steps)
        if options.dry_run or not work.steps:
            return ApplyResult(proposal, work.left, None)
        with call.frontend.show_progress() as progress:
            backup_directory, after = run(adopted.apply_managed(servers, work, progress))
    call.frontend.inform(f"the replaced files are in {backup_directory} on the nodes")
    for obstacle in after.plan.obstacles:
        raise DeploymentError(f"after the change: {obstacle.what}", where=obstacle.where, hint=obstacle.hint)
    return ApplyResult(proposal, after.plan.differences, Outcome(after.plan, {}))


@dataclass(frozen=True, slots=True)
class _Change:
    """A locked deployment, and the topology that it is to get, with the text of its file."""

    call: Call
    reviewer: Reviewer
    deployment: Lab | Servers
    topology: Topology
    text: str

    def apply_once(self, options: ApplyOptions) -> tuple[Survey, Work, Outcome | None]:
        """Confirm, rehearse and apply one plan; return the comparison, the work, and the outcome or ``None``."""
        deployment, frontend = self.deployment, self.call.frontend
        survey, work, losses = _review_plan(self.call, self.reviewer, options, self._propose)
        transition = make_transition(deployment, survey.topology)
        with frontend.show_progress() as progress:
            lagging = run(rehearse_work(transition, survey.plan, work, progress))
            if options.dry_run:
                return survey, work, None
            for cluster in lagging:
                run(wait_healthy(transition, cluster, progress))
        if survey.measurable and (options.measure_watchdogs or self.reviewer.offer_measurement(survey.measurable)):
            for node in survey.measurable:
                with frontend.show_progress() as progress:
                    measurement = run(measure_server(deployment.at(survey.topology), node, progress))
                frontend.inform(f"{node}: {measurement.identity}: {measurement.summary}")
            confirmed = (*options.confirmed, *work.clusters)
            options = replace(options, confirmed=confirmed, measure_watchdogs=False)
            survey, work, losses = _review_plan(self.call, self.reviewer, options, self._propose)
        topology, plan = survey.topology, survey.plan
        is_open = read_unfinished_changes(deployment.path) or read_entry(deployment.path, ApplyEntry()).report
        if not (work.steps or plan.keys or list_replica_steps(plan) or is_open):
            if isinstance(deployment, Servers) and not (plan.silent or plan.unseen):  # they have these timeouts
                record_applied(deployment.path, factors_of(topology))
            return survey, work, None
        if isinstance(deployment, Servers):
            if not deployment.is_deployed:
                deployment.begin_with(self.text, self.call.topology_folder, profile_timeouts(topology))
                record_family(deployment.path, topology)
                record_applied(deployment.path, factors_of(topology))
            record_begun(deployment.path, self.text, topology)
            record_inheritance(deployment.path, plan.inheritance)
        record_sizes(deployment.path, topology)
        with frontend.show_progress() as progress, ACCEPTED.set(frozenset(losses)):
            repeated = options.format_repeated()
            return survey, work, run(apply_topology(deployment, topology, self.text, plan, work, repeated, progress))

    def _propose(self, options: ApplyOptions) -> tuple[tuple[Survey, Work, set[Loss]], Proposal, Sequence[str]]:
        """Plan the change, and return the three values that ``_review_plan`` expects.

        They are: the comparison with its steps and the logical slots that these lose; the plan to show; and the names
        of the clusters that need a confirmation.
        """
        survey = self._compare(options)
        if survey.plan.obstacles[1:]:  # ``decide_steps`` names only the first
            self.reviewer.show_plan(Proposal(survey.topology, survey.plan))
        topologies = self.deployment.topology, survey.topology, read_unfinished_topologies(self.deployment)
        work = decide_steps(
            survey.plan, *topologies, take_over=options.take_over, prune=options.prune, renew=options.renew
        )
        plan, losses = run(warn_of_losses(self.deployment, survey.plan, work.steps))
        last = list_replica_steps(survey.plan)
        clusters = dict.fromkeys(
            (*work.clusters, *(survey.topology.find_replica(step.machine)[0].name for step in last))
        )
        return (survey, work, losses), Proposal(survey.topology, plan, (*work.steps, *last)), [*clusters]

    def _compare(self, options: ApplyOptions) -> Survey:
        """Return how the deployment differs from the wanted topology, with the timeouts that its watchdogs need."""
        with self.call.frontend.show_progress() as progress, progress.step("compare", self.topology.name):
            return run(
                plan_with_watchdogs(
                    self.deployment,
                    self.topology,
                    self.text,
                    postpone=bool(options.renew),
                    take_over=options.take_over,
                    measure=options.measure_watchdogs,
                )
            )


def _pick_worst_gaps(first: Mapping[str, Gap], second: Mapping[str, Gap]) -> dict[str, Gap]:
    """Return instance → the worse of its outages in two runs."""
    return dict(sorted((*first.items(), *second.items()), key=lambda item: rank_gap(item[1])))
