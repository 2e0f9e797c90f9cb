"""Starts a cluster of which no copy serves: the most advanced copy of each instance is the one that is promoted."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace

from tuchanka.base.directories import parent_of
from tuchanka.base.errors import DeploymentError, RestoreRefused
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.restore import PlannedStep
from tuchanka.cluster.data_choice import record_data_choice
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.base import Node
from tuchanka.node.archive.restore import locate_copy, put_old_data_back, stop_recovery
from tuchanka.node.common.files import HEAD_START, STANDALONE
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.identity import refuse_other_server
from tuchanka.node.postgres.recover import recover
from tuchanka.node.postgres.storage import flush_command
from tuchanka.node.restore.copy_facts import hash_wal, inspect_candidate
from tuchanka.node.restore.own_timeline import ask_archive, prepare_timeline
from tuchanka.node.restore.pair_marks import declare_sole, read_marks, record_run_by_hand
from tuchanka.node.restore.ranking import (
    Found,
    Ranking,
    describe_missing_quorum,
    find_common_ends,
    is_started_first,
    rank_copies,
)
from tuchanka.node.restore.scores import keep_scores
from tuchanka.stacks.pacemaker.observe.readiness import DAMAGE_NOTE, LAST_RECORDS
from tuchanka.stacks.pacemaker.operate.control import end_wait, start_node, stop_node, stop_units
from tuchanka.stacks.pacemaker.render.files import services
from tuchanka.stacks.pacemaker.render.helpers import needs_failover_quorum
from tuchanka.stacks.pacemaker.restore.bans import LIFT_ALL
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

CopyName = tuple[str, str]
"""An instance and a node."""


@dataclass(frozen=True, slots=True)
class ColdPlan:
    """The ranking of each instance's copies, the nodes to ``start`` first, and the copies as they were ``found``.

    ``away`` are the nodes that cannot be reached, and ``behind`` the other nodes that have a stale copy.
    ``taken`` maps an instance to the highest timeline number that may be in use.
    """

    rankings: dict[str, Ranking]
    start: tuple[str, ...]
    found: Mapping[CopyName, Found]
    away: tuple[str, ...] = ()
    behind: tuple[str, ...] = ()
    taken: Mapping[str, int] = field(default_factory=dict)

    @property
    def best(self) -> dict[str, str]:
        """Instance → the node whose copy is promoted."""
        return {name: ranking.best for name, ranking in self.rankings.items()}

    @property
    def losses(self) -> dict[str, str]:
        """Instance → a text on the acknowledged commits that the start may lose, if it is synchronous."""
        return {name: f"{name}: {ranking.loss}" for name, ranking in self.rankings.items() if ranking.loss}

    @property
    def recover(self) -> tuple[CopyName, ...]:
        """The (instance, node) of each crashed copy on a starting node; PAF needs its crash recovery done first."""
        crashed = (name for name, copy in self.found.items() if copy.data and copy.data.crashed)
        return tuple((instance, node) for instance, node in crashed if node in self.start)

    def may_lose_commits(self, instance: Instance) -> bool:
        """Say whether another copy may have commits that the copy chosen for promotion lacks.

        That is so if their histories have diverged, or one can't be read, unless a synchronous pair's records rule it
        out.
        """
        ranking = self.rankings[instance.name]
        is_compared = all(self.found[instance.name, node].data for node in instance.nodes)
        return bool(ranking.loss) or ranking.is_parted or not (instance.is_pair or is_compared)

    def refuse_doubts(self, cluster: str) -> None:
        """Raise ``RestoreRefused`` if an instance's best copy is in doubt."""
        for ranking in self.rankings.values():
            ranking.refuse_doubt(cluster)

    def refuse_losses(self, cluster: str) -> None:
        """Raise ``RestoreRefused`` if the start would promote a copy that may lack acknowledged commits."""
        for ranking in self.rankings.values():
            ranking.refuse_loss(cluster)


def make_cold_plan(cluster: Cluster, found: Mapping[CopyName, Found], held: Collection[CopyName] = ()) -> ColdPlan:
    """Return the plan to start a stopped cluster: which copies are promoted, and which nodes start first.

    ``found`` maps (instance, node) to the inspected copy. As few nodes with stale copies start as the quorum allows.
    The ``held`` copies are blocked from starting, so they do not count as stale.
    """
    rankings, nodes = {}, [node.name for node in cluster.nodes]
    for instance in cluster.instances:
        copies = {node: found[instance.name, node] for node in instance.nodes}
        ranking = rank_copies(instance.name, copies, instance.home, is_pair=instance.is_pair)
        if instance.synchronous and needs_failover_quorum(instance):
            ranking = replace(ranking, loss=describe_missing_quorum(copies, ranking.best, instance.synchronous.count))
        stale = frozenset(node for node in ranking.stale if (instance.name, node) not in held)
        rankings[instance.name] = replace(ranking, stale=stale)
    away = tuple(dict.fromkeys(node for (_, node), copy in found.items() if copy.away))
    behind = [
        node for node in nodes if node not in away and any(node in ranked.stale for ranked in rankings.values())
    ]
    start = [node for node in nodes if is_started_first(node, [*rankings.values()])]
    for node in behind:
        if node not in start and 2 * (len(start) + cluster.witness) <= len(nodes) + cluster.witness:
            start.append(node)
    return ColdPlan(rankings, tuple(start), found, away, tuple(behind))


def list_steps(cold: ColdPlan) -> tuple[PlannedStep, ...]:
    """Return the steps of the plan for starting a stopped cluster, as ``--dry-run`` shows them."""
    steps = [
        PlannedStep("first", name, f"{name}: bring {ranking.best} up first: {ranking.why}", ranking.why)
        for name, ranking in cold.rankings.items()
    ]
    steps += (PlannedStep("first", name, loss) for name, loss in cold.losses.items())
    for name, node in cold.recover:
        steps.append(PlannedStep("recover", name, f"{name}: run crash recovery on {node}, as a standby"))
    promotion = "Pacemaker promotes the node with the highest promotion score"
    return (*steps, PlannedStep("start-cluster", "", f"start the cluster on {', '.join(cold.start)}; {promotion}"))


async def plan(
    deployment: Deployment, cluster: Cluster, away: Collection[str] = (), held: Collection[CopyName] = ()
) -> ColdPlan:
    """Inspect the copies, and plan a cold start: that of a cluster without a primary, from its best copies.

    This stops the nodes' automatic rejoin. ``away`` are unreachable nodes; ``held`` copies are blocked from starting.

    Raises:
        DeploymentError: an instance has no data anywhere.
    """
    await together(*(end_wait(cluster, node) for node in deployment.nodes(cluster) if node.name not in away))
    inspected = await together(*(_inspect_copies(deployment, instance, away) for instance in cluster.instances))
    all_copies: dict[CopyName, Found] = {}
    for instance, copies in zip(cluster.instances, inspected, strict=True):
        if not any(copy.data for copy in copies.values()):
            what = f"{instance.name} has no data that can be trusted on any node"
            hint = "go back to a snapshot with 'tuchanka rollback NAME'"
            if deployment.topology.archive and instance.archive:
                hint = f"'tuchanka restore {cluster.name} --from-archive'"
            raise DeploymentError(what, where=cluster.name, hint=hint, code="no-usable-data")
        all_copies |= {(instance.name, node): copy for node, copy in copies.items()}
    cold = make_cold_plan(cluster, all_copies, held)
    for instance in cluster.instances:
        cold = await _add_timelines(deployment, instance, cold)
    return cold


async def _add_timelines(deployment: Deployment, instance: Instance, cold: ColdPlan) -> ColdPlan:
    """Return the plan with the instance's highest used timeline; only the archive knows that of a lost copy."""
    name, ranking = instance.name, cold.rankings[instance.name]
    timelines = {node: cold.found[name, node].reached[0] for node in instance.nodes}
    taken = max(timelines.values())
    if deployment.topology.archive and instance.archive and not all(timelines.values()):
        known = await ask_archive(deployment.machine(ranking.best), name, timelines.values())
        taken = known.taken
        if known.archived > timelines[ranking.best]:
            later = f"the archive has the later timeline {known.archived}, so --from-archive may keep more commits"
            ranking = replace(ranking, why=f"{ranking.why}; {later}")
    return replace(cold, rankings=cold.rankings | {name: ranking}, taken={**cold.taken, name: taken})


async def _inspect_copies(deployment: Deployment, instance: Instance, away: Collection[str]) -> dict[str, Found]:
    """Return node → copy, with a hash of the WAL that the copies of the newest timeline should have in common.

    The nodes in ``away`` are unreachable, and are not asked.
    """
    paths: dict[str, InstancePaths] = {}

    async def inspect(node: str) -> Found:
        if node in away:
            return Found(away=True)
        await refuse_other_server(deployment.machine(node), instance.paths, instance.port)
        paths[node] = await locate_copy(deployment.machine(node), instance.paths)
        copy = await inspect_candidate(deployment.machine(node), paths[node])
        return Found.from_files(copy if instance.is_pair else replace(copy, marks=None))

    copies = dict(zip(instance.nodes, await together(*map(inspect, instance.nodes)), strict=True))
    for node, end in find_common_ends(copies).items():
        if data := copies[node].data:
            common = await hash_wal(deployment.machine(node), paths[node], data, end)
            copies[node] = replace(copies[node], common=common)
    return copies


async def carry_out(deployment: Deployment, cluster: Cluster, cold: ColdPlan, progress: Progress) -> None:
    """Stop the cluster, and start it by the plan ``cold``, so that its best copies are promoted; safe to repeat.

    Crashed copies are recovered first. Of a synchronous pair, the best copy is declared the only promotable one.
    """
    nodes = [node for node in deployment.nodes(cluster) if node.name not in cold.away]
    await together(*(stop_units(cluster, node, STANDALONE) for node in nodes))
    if running := [node for node in nodes if await is_stack_active(node, cluster)]:
        with progress.step("stop", cluster.name):
            await together(*(stop_node(cluster, node) for node in running))
    # The standby of an ended rejoin would go on streaming outside the cluster, and so its node would seem restored.
    await together(*(stop_units(cluster, node, HEAD_START) for node in nodes))
    marks = await prepare_copies(deployment, cluster, cold, progress)
    with progress.step("start", cluster.name):
        copies = {instance.name: instance.nodes for instance in cluster.instances}
        await together(*(machine.run(["sh", "-c", LIFT_ALL]) for machine in nodes))
        await together(*(keep_scores(machine, copies, cold.best) for machine in nodes))
        for name, confirmed in marks.items():
            await declare_sole(nodes, name, cold.best[name], confirmed, is_forced=name in cold.losses)
        await together(*(start_node(cluster, deployment.machine(name), len(cold.start)) for name in cold.start))


async def prepare_copies(
    deployment: Deployment, cluster: Cluster, cold: ColdPlan, progress: Progress
) -> dict[str, dict[str, Marks]]:
    """Make each instance's best stopped copy promotable, and run crash recovery where the plan ``cold`` needs it.

    Returns two-node synchronous instance → node → its marks, the files that record which copy has all commits.
    """
    nodes = [node for node in deployment.nodes(cluster) if node.name not in cold.away]
    await together(*(_end_recoveries(node, cluster, cold) for node in nodes))
    marks = {pair.name: await _confirm_marks(cold, pair.name, nodes) for pair in cluster.instances if pair.is_pair}
    for name, ranking in cold.rankings.items():
        best, paths = deployment.machine(ranking.best), cluster.instance(name).paths
        with progress.step("restore", best.name) as note:
            note(f"{name}: goes first: {ranking.why}")
            if cold.may_lose_commits(cluster.instance(name)):
                await record_data_choice(best, name)
            refusal = f"{LAST_RECORDS}/{name}"
            is_damaged = DAMAGE_NOTE.search((await best.run(["cat", refusal], check=False)).stdout)
            for mark, user in ((paths.stray, "postgres"), (refusal, None)):  # both bar a promotion
                if mark == refusal and is_damaged and name not in cold.losses:
                    continue
                await best.run(["rm", "-f", mark], user=user)
                await best.run(flush_command(parent_of(mark)), user=user)
            await prepare_timeline(best, paths, cold.taken.get(name, 0))
            await together(*(recover(node, paths) for node in nodes if (name, node.name) in cold.recover))
    return marks


async def _end_recoveries(node: Node, cluster: Cluster, cold: ColdPlan) -> None:
    """On one node, stop the servers of interrupted archive recoveries, and move the old data directories back."""
    for instance in (instance for instance in cluster.instances if node.name in instance.nodes):
        await put_old_data_back(node, instance.paths)
        if cold.found[instance.name, node.name].data is None:
            await stop_recovery(node, instance.paths)


async def _confirm_marks(cold: ColdPlan, pair: str, nodes: list[Node]) -> dict[str, Marks]:
    """Return node → the marks of a stopped synchronous pair: the files that record which copy has all commits.

    A run outside the cluster is added to the marks. Raises ``RestoreRefused`` if the copy that is not to be promoted
    has committed alone since the plan ``cold`` was made.
    """
    marks = {}
    for node in nodes:
        current = marks[node.name] = await read_marks(node, pair)
        is_rival = node.name != cold.best[pair] and (current.must_lead or current.has_unrecorded_run)
        if is_rival and current != cold.found[pair, node.name].marks:
            what = f"{pair} has been running alone there since the start was planned"
            raise RestoreRefused(what, where=node.name, hint="run the command again", code="sole-copy-changed")
        await record_run_by_hand(node, pair, current)
    return marks


async def is_stack_active(node: Node, cluster: Cluster) -> bool:
    """Say whether anything of the cluster stack runs on the node, or raise ``DeploymentError``."""
    done = await node.run(["systemctl", "is-active", "--quiet", *services(cluster)], check=False)
    if done.status not in {0, 3, 4}:  # active, inactive, or no such unit
        what = "systemd has not said whether the cluster runs"
        raise DeploymentError(what, where=node.name, hint="repeat the command", code="state-unknown")
    return done.status == 0
