"""Compares a topology with its deployment: the work of ``plan``."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from tuchanka.api.call import Call
from tuchanka.api.checking import refuse_errors
from tuchanka.api.opening import (
    LAB_ACCESS,
    borrow_files,
    load_applied,
    load_topology,
    locate_lab,
    open_as_described,
    open_lab,
    open_servers,
    require_root,
)
from tuchanka.api.running import run
from tuchanka.base.errors import DeploymentError, Problem, TuchankaError
from tuchanka.cluster.consent import Loss
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.servers import folder_of
from tuchanka.cluster.deployment.shared_state import server_of
from tuchanka.cluster.logical_slots import find_slot_losses
from tuchanka.cluster.state_store.journal import read_journal
from tuchanka.manage.adopt.apply import plan_adopted
from tuchanka.manage.apply.changes import (
    UNFINISHED,
    inherit_timing,
    read_unfinished_changes,
    read_unfinished_topologies,
)
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.rehearsal import rehearse_work
from tuchanka.manage.apply.steps.base import ShownStep, Step
from tuchanka.manage.apply.steps.machines import list_replica_steps
from tuchanka.manage.apply.transition import make_transition
from tuchanka.manage.apply.watchdogs import plan_with_watchdogs
from tuchanka.postgres.unlogged import describe_unlogged
from tuchanka.topology.differ import differences
from tuchanka.topology.types import Topology


@dataclass(frozen=True, slots=True)
class Proposal:
    """How a deployment differs from ``topology``, and the ``steps`` of ``apply``, and its ``refusal``."""

    topology: Topology
    plan: Plan
    steps: tuple[ShownStep, ...] = ()
    refusal: str = ""


def plan_changes(call: Call) -> Proposal:
    """Return how the deployment differs from the call's topology, and the steps or the refusal of ``apply``.

    No lock is taken, and nothing is changed.
    """
    topology, text = load_topology(call)
    if topology.adopted:
        with call.frontend.show_progress() as progress, progress.step("compare", topology.name):
            adopted = run(plan_adopted(open_as_described(call)))
        refusals = map(str, adopted.plan.obstacles)
        return Proposal(topology, adopted.plan, adopted.steps, next(refusals, ""))
    prepare_change(call, topology)
    deployment = open_servers(call, with_secrets=True) if topology.on_servers else open_lab(call)
    changes = read_journal(deployment.path).reports
    for change in changes:
        unless = f"; if that command has ended: {change.abandon().advise()}" * (change.state == "running")
        call.frontend.warn(f"{change}{unless}")
    with call.frontend.show_progress() as progress, progress.step("compare", topology.name):
        survey = run(plan_with_watchdogs(deployment, inherit_timing(deployment, topology), text))
    for change in (change for change in changes if change.has_control):
        return Proposal(survey.topology, survey.plan, refusal=f"the {change.subject} has to end first")
    try:
        work = decide_steps(
            survey.plan, deployment.topology, survey.topology, read_unfinished_topologies(deployment), prune=True
        )
    except DeploymentError as error:
        return Proposal(survey.topology, survey.plan, refusal=str(error))
    # The rehearsal listens on ports that a running ``apply`` may be about to use.
    is_applying = any(change.outcome == UNFINISHED for change in read_unfinished_changes(deployment.path)[:1])
    if work.steps and not is_applying:
        try:
            with call.frontend.show_progress() as progress:
                run(rehearse_work(make_transition(deployment, survey.topology), survey.plan, work, progress))
        except TuchankaError as error:
            return Proposal(survey.topology, add_missing_dependency(survey.plan, error), work.steps, str(error))
    plan, _ = run(warn_of_losses(deployment, survey.plan, work.steps))
    return Proposal(survey.topology, plan, (*work.steps, *list_replica_steps(survey.plan)))


async def warn_of_losses(deployment: Deployment, plan: Plan, steps: Sequence[Step]) -> tuple[Plan, set[Loss]]:
    """Return the plan with warnings of the logical slots and unlogged tables at risk, and the certain slot losses.

    A confirmation of that plan accepts those losses. ``apply`` waits for a slot that is still being synchronized.
    """
    warnings, losses = [*plan.warnings], set()
    for instance in (instance for cluster in deployment.topology.clusters for instance in cluster.instances):
        vacated = {node for step in steps for node in step.list_vacated_nodes(instance.name)}
        for loss, slot in (await find_slot_losses(deployment, [instance], vacated)).items():
            hint = "apply waits for its copy, and stops without one"
            if not slot.syncing:
                hint = "reinitialise its consumer afterwards"
                losses.add(loss)
            what = f"the primary moves, and its logical slot {slot.name} {slot.says}"
            warnings.append(Problem(instance.name, what, hint, "warning"))
        primary = plan.primaries.get(instance.name, "")
        if primary in vacated and (
            names := await describe_unlogged(deployment.machine(primary), instance.paths, instance.port)
        ):
            what = f"the primary moves, which empties these unlogged tables or sequences: {names}"
            warnings.append(Problem(instance.name, what, "make them logged to keep their rows", "warning"))
    return replace(plan, warnings=tuple(warnings)), losses


def add_missing_dependency(plan: Plan, refusal: TuchankaError) -> Plan:
    """Return the plan, with ``refusal`` as an obstacle if a single server's takeover lacks a file or a locale."""
    if not plan.takeovers or refusal.code != "dependency-missing":
        return plan
    return replace(plan, obstacles=(*plan.obstacles, Problem(refusal.where, refusal.what, refusal.hint)))


def prepare_change(call: Call, topology: Topology) -> None:
    """Validate a topology before ``plan`` or ``apply``.

    For servers, files that this host lacks are read from the nodes. For a lab, the call is changed to name the lab's
    directory instead of the topology file, so that the lab opens with its last applied topology.

    Raises:
        DeploymentError: there is no lab.
        TopologyError: the topology is new and has an error.
    """
    if topology.on_servers:  # only the file says how to reach them
        if folder_of(topology).exists:  # the validation takes as long as a login
            for machine in (machine for machine in topology.machines if machine not in topology.replicas):
                server_of(topology, machine.name).begin_login()
        borrow_files(call)
        refuse_errors(call, topology, existing=False, is_change=True)
        return
    path = locate_lab(call)
    require_root(call, topology.provider, LAB_ACCESS)
    if differences(load_applied(StateFolder(path)), topology):
        refuse_errors(call, topology, existing=False, is_change=True)
    if call.topology is not None:
        call.lab, call.topology, call.text = path, None, None
