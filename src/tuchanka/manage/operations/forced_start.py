"""The procedures that start a cluster with copies that may lack commits, after an administrator has confirmed that.

The command that continues them never has ``--force``: it plans anew, and asks for that option if it still needs it.
"""

from collections.abc import Callable, Collection
from functools import partial

from tuchanka.base.advice import Words
from tuchanka.cluster.contract.restore import ColdStart, PlannedStep, Restore
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.replicas.marks import mark_forced_start
from tuchanka.cluster.state_store.journal import StartEntry
from tuchanka.manage.operations import restore, up
from tuchanka.manage.operations.restore import RestorePlan, RestoreRequest
from tuchanka.manage.procedure.tasks import Procedure, Task, hold_nothing
from tuchanka.topology.types import Cluster


def describe_restore(
    deployment: Deployment,
    request: RestoreRequest,
    cold: ColdStart,
    progress: Progress,
    report: Callable[[tuple[PlannedStep, ...]], object],
) -> Procedure:
    """Return the resumable tasks of ``restore`` in a cluster without a primary: promote, then restore standbys.

    ``cold`` has chosen the copies to promote. ``report`` gets the steps that the standbys needed.
    """

    async def restore_standbys() -> None:
        report(await restore.restore_standbys(deployment, RestorePlan(request, cold), progress))

    cluster = request.cluster
    promote = Task("promote", partial(restore.promote_copies, deployment, cluster, cold, progress))
    resume = ("restore", cluster.name)
    return _assemble(deployment, cluster, cold.away, resume, promote, Task("standbys", restore_standbys))


def describe_cluster_start(
    deployment: Deployment, cluster: Cluster, cold: ColdStart, progress: Progress
) -> Procedure:
    """Return the procedure of a ``cluster start`` that has to choose the primaries."""
    start = Task("start", partial(up.start_cluster, deployment, cluster, cold, progress))
    return _assemble(deployment, cluster, cold.away, ("restore", cluster.name), start)


def describe_standalone(
    deployment: Deployment, cluster: Cluster, node: str, plan: Restore, progress: Progress
) -> Procedure:
    """Return the procedure of ``restore --standalone``, after which the node serves without its cluster."""
    away = {other.name for other in cluster.nodes} - {node}
    promote = Task("promote", partial(plan.carry_out, progress))
    return _assemble(deployment, cluster, away, ("restore", node, "--standalone"), promote)


def _assemble(
    deployment: Deployment, cluster: Cluster, away: Collection[str], resume: Words, *tasks: Task
) -> Procedure:
    """Return the journalled procedure that starts a cluster without its unreachable nodes ``away``, by ``tasks``.

    A first task tells the replicas to keep later commits. ``resume`` is the command that continues after an
    interruption.
    """
    mark = Task("mark", partial(mark_forced_start, deployment, cluster, away))
    entry = StartEntry(cluster.name)
    return Procedure(entry, (cluster.name,), resume, (mark, *tasks), None, hold_nothing, is_urgent=True)
