"""The sequence of ``apply`` for an adopted cluster with ``managed = true``."""

from tuchanka.api.applying import ApplyOptions, ApplyResult, Reviewer
from tuchanka.api.call import Call
from tuchanka.api.opening import lock_servers
from tuchanka.api.planning import Proposal
from tuchanka.api.running import run
from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.manage.apply.apply import Outcome
from tuchanka.manage.apply.managed import (
    ManagedWork,
    apply_managed,
    can_be_changed,
    plan_managed,
    wait_for_earlier_run,
)
from tuchanka.topology.types import Topology


def apply_to_managed(call: Call, topology: Topology, options: ApplyOptions, reviewer: Reviewer) -> ApplyResult:
    """Bring the cluster to the timeouts and helpers of its topology, under the lock and with the reviewer's consent.

    Raises:
        DeploymentError: the change is unsafe or unsupported, or a step has failed.
        InputError: an option is only for deployed clusters.
    """
    if options.renew or options.measure_watchdogs or options.prune or options.take_over:
        what = "--renew, --prune, --take-over and --measure-watchdogs are not supported on an adopted cluster"
        raise InputError(what, where=topology.source, hint="omit these options")
    if not can_be_changed(topology):
        what = "apply changes one adopted cluster at a time"
        raise DeploymentError(what, where=topology.source, hint="give each cluster its own topology")
    with lock_servers(call) as servers:
        run(wait_for_earlier_run(servers))
        work = _review_plan(call, servers, options, reviewer)
        proposal = Proposal(topology, work.plan, work.steps)
        if options.dry_run or not work.steps:
            return ApplyResult(proposal, work.left, None)
        with call.frontend.show_progress() as progress:
            kept, after = run(apply_managed(servers, work, progress))
    call.frontend.inform(f"the replaced files are in {kept} on the nodes")
    for obstacle in after.plan.obstacles:
        raise DeploymentError(f"after the change: {obstacle.what}", where=obstacle.where, hint=obstacle.hint)
    return ApplyResult(proposal, after.plan.differences, Outcome(after.plan, {}))


def _review_plan(call: Call, servers: Servers, options: ApplyOptions, reviewer: Reviewer) -> ManagedWork:
    """Have the plan confirmed, and repeat that until the plan is the same before and after the question."""
    shown, clusters = None, [cluster.name for cluster in servers.topology.clusters]
    while True:
        with call.frontend.show_progress() as progress, progress.step("compare", servers.topology.name):
            work = run(plan_managed(servers))
        if work == shown:
            return work
        shown, proposal = work, Proposal(servers.topology, work.plan, work.steps)
        reviewer.show_plan(proposal)
        for obstacle in work.plan.obstacles:
            raise DeploymentError(obstacle.what, where=obstacle.where, hint=obstacle.hint)
        if options.dry_run or not work.steps or not reviewer.confirm_plan(proposal, clusters, options.confirmed):
            return work
