"""An instance is upgraded to a newer major version while it serves; healing is the way back."""

from dataclasses import replace

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.moves import record
from tuchanka.manage.operations import move as moving
from tuchanka.manage.operations.upgrade import UpgradeRequest, upgrade_online
from tuchanka.manage.upgrade.new_version import with_instance
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import OWN_VERSION, Cluster
from tuchanka.trials.faults.fault import Fault, HealRank, Target
from tuchanka.trials.faults.marks import has_mark, mark, unmark
from tuchanka.trials.faults.moves import record_move
from tuchanka.trials.faults.operations.planned import NODE

BUDGET_S = 2.0
MARK = "upgrade"


def needs_older_version(cluster: Cluster) -> str:
    """Return why the cluster has no instance for a major upgrade trial; empty if it has one."""
    behind = any(instance.postgresql < OWN_VERSION for instance in cluster.instances)
    return "" if behind else f"{cluster.name} has no PostgreSQL older than {OWN_VERSION}"


def choose_instance(cluster: Cluster, watched: Instance | None) -> Instance:
    """Return an instance older than ``OWN_VERSION`` to upgrade; prefer ``watched``, which the trial measures."""
    behind = [instance for instance in cluster.instances if instance.postgresql < OWN_VERSION]
    return watched if watched in behind else behind[0]


async def upgrade(target: Target) -> float:
    """Upgrade an instance online to the major version ``OWN_VERSION``; return when the cutover began (monotonic)."""
    (cluster,) = target.clusters
    old = choose_instance(cluster, target.instance)
    mark(target.deployment, MARK, cluster.name)
    request = UpgradeRequest(cluster, old, OWN_VERSION, budget_s=BUDGET_S)
    done = await upgrade_online(target.deployment, request, Silent(), measure=False)
    record_move(target, *done.result)
    return done.began


async def go_back(target: Target) -> None:
    """Undo a trial's major upgrade: cut back over to the old PostgreSQL version, and remove the new version."""
    for cluster in target.clusters:
        if not has_mark(target.deployment, MARK, cluster.name):
            continue
        for instance in cluster.instances:
            move = record.known(target.deployment.path, instance.name)
            if move is None or not move.upgrades:
                continue
            # The trial's lab is the one of before the upgrade.
            serving = replace(instance, postgresql=int(move.serving.partition("@")[2]))
            deployment = replace(target.deployment, topology=with_instance(target.deployment.topology, serving))
            try:
                back = await moving.cut_over(deployment, move.name, BUDGET_S, Silent(), back=True)
            except DeploymentError:  # a version has no primary now; the mark stays for the next healing
                return
            await moving.finish_move(back.deployment, back.move, Silent())
        unmark(target.deployment, MARK, cluster.name)


FAULTS = (
    Fault(
        name="upgrade",
        family="operations",
        scope="cluster",
        needs=NODE,
        does="upgrades a running instance to the newest major version; healing returns to the old version",
        expect="writes stop only during the cutover; both versions have the same rows",
        proves="A major version upgrade causes a short outage, and can be reverted.",
        apply=upgrade,
        heal=go_back,
        heal_rank=HealRank.DATA,
        unfit=needs_older_version,
        gives_up="in order",
        promises=("move",),
    ),
)
