"""Starts a cluster of which no copy serves: the most advanced copy of each instance is the one that is promoted."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from itertools import permutations

from tuchanka.base.errors import DeploymentError, RestoreRefused
from tuchanka.base.sizes import size
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.base import Node
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.controldata import ControlData, lsn, position_text
from tuchanka.node.postgres.identity import refuse_other_server
from tuchanka.node.postgres.recover import recover
from tuchanka.node.postgres.wal import NO_LOG, SEGMENT_BYTES, Log
from tuchanka.node.restore.copy_facts import hash_log, look_at_copy
from tuchanka.node.restore.pair_marks import declare_sole, find_lost_copy, read_marks
from tuchanka.node.restore.plan import RestoreStep
from tuchanka.node.restore.scores import keep_scores
from tuchanka.stacks.pacemaker.observe.readiness import LAST_RECORDS
from tuchanka.stacks.pacemaker.operate.control import end_wait, start_node, stop_node
from tuchanka.stacks.pacemaker.render.files import services
from tuchanka.topology.types import Cluster, Instance

ONLY_THERE = "any commit that only {} has is lost if {} is promoted"


@dataclass(frozen=True, slots=True)
class Found:
    """The data of one copy: ``None`` where there is none that can be trusted, and its log.

    ``away``: its node can't be reached. ``written``: when its log last was. ``common``: a hash of the log where all
    copies of the newest timeline should have the same; empty where that isn't known. ``stray``: it was promoted by
    hand, beside the primary. ``marks`` are those of a synchronous pair's keeper.
    """

    data: ControlData | None = None
    log: Log = NO_LOG
    away: bool = False
    written: str = ""
    common: str = ""
    stray: bool = False
    marks: Marks = field(default_factory=Marks)

    @property
    def reached(self) -> tuple[int, int]:
        """How far it goes: timeline and position. A newer timeline counts more than any position."""
        if self.data is None:
            return (0, 0)
        return (self.data.timeline, max(lsn(self.data.position), lsn(self.log.last or "0/0")))

    @property
    def rank(self) -> tuple[int, int, int]:
        """Orders copies by their WAL: a standby's last record ends where its primary's next record begins."""
        return (*self.reached, lsn(self.log.last or "0/0"))

    @property
    def crashed(self) -> bool:
        """Whether it has to recover before PAF may see it."""
        return self.data is not None and self.data.crashed

    def jumped(self, other: "Found") -> bool:
        """Whether pg_resetwal moved this one past the other's end, whatever it lacks of what the other has."""
        timeline, end = other.reached
        return other.data is not None and self.reached[0] == timeline and lsn(self.log.first or "0/0") > end

    def is_of(self, other: "Found") -> bool:
        """Whether both are of one timeline: two servers may have been promoted to the same number."""
        same = self.reached[0] == other.reached[0] and not self.jumped(other)
        return same and (not self.common or self.common in {other.common, ""})

    def can_follow(self, first: "Found") -> bool:
        """Whether this copy needs no rewind after ``first`` is promoted: a pair's sole copy may have less WAL."""
        return self.is_of(first) and self.rank <= first.rank

    def has_wal_beyond(self, other: "Found") -> bool:
        """Whether this copy has a later timeline than the other copy, or more or other WAL of the same timeline."""
        if self.reached[0] != other.reached[0]:
            return self.reached[0] > other.reached[0]
        if self.common and other.common and self.common != other.common:
            return True
        # A standby's control file may name the end of the record of which the primary's WAL shows the beginning.
        return bool(other.log.last) and self.rank > other.rank and self.rank[2] > other.rank[2]

    def contradict(self, sole: "Found") -> str:
        """Return how this copy disproves that a pair's ``sole`` copy has every commit; empty if it does not."""
        if not sole.marks.must_lead or self.data is None or sole.data is None or self.stray:
            return ""
        if self.data.system != sole.data.system:
            return ""
        if sole.marks.is_outdated_by(self.marks):
            return f"has been in service since then (epoch {self.marks.epoch}, against {sole.marks.epoch or 0})"
        if self.marks.must_lead:
            return "was running alone, too"
        timeline = self.reached[0]
        was_its_primary = self.marks.has_waited_on(timeline) and (sole.marks.watched_timeline or 0) < timeline
        if self.has_wal_beyond(sole) and not (was_its_primary and self.marks.watched_timeline):
            return f"has WAL that no failover explains (timeline {timeline} up to {position_text(self.reached[1])})"
        return ""


@dataclass(frozen=True, slots=True)
class ColdPlan:
    """What a start from nothing does.

    ``best`` maps each instance to the node whose copy is promoted, and ``why`` to the reason. ``start`` are the nodes
    to start first; ``recover`` the (instance, node) that must recover from a crash before. ``away`` are the nodes
    that can't be reached, ``behind`` those whose copies aren't all of the newest timeline. ``parted`` are the
    instances of which two copies were primaries, or one was reset, so that no number says which is newer.
    ``losses`` maps a synchronous pair to the acknowledged commits that the start may lose, in words; ``disputed``
    are those of the pairs whose marks and data disagree.
    """

    best: dict[str, str]
    why: dict[str, str]
    start: tuple[str, ...]
    recover: tuple[tuple[str, str], ...]
    away: tuple[str, ...] = ()
    behind: tuple[str, ...] = ()
    parted: tuple[str, ...] = ()
    losses: dict[str, str] = field(default_factory=dict)
    disputed: tuple[str, ...] = ()

    def refuse_losses(self, cluster: str) -> None:
        """Raise ``RestoreRefused`` if the start would promote a pair's copy that may lack acknowledged commits."""
        for name, loss in self.losses.items():
            first = (
                "compare the copies (see Restore in the manual)" if name in self.disputed else "bring that copy back"
            )
            hint = f"{first}, or accept the loss with 'tuchanka restore {cluster} --force'"
            raise RestoreRefused(loss, where=cluster, hint=hint)


def make_cold_plan(
    cluster: Cluster, found: Mapping[tuple[str, str], Found], held: Collection[tuple[str, str]] = ()
) -> ColdPlan:
    """Choose the most advanced copy of each instance, and the nodes to start: as few stale copies as quorum allows.

    ``found`` maps (instance, node) to the copy. Copies of one timeline are the same log up to different positions, so
    all of the newest one start together, and the shorter catch up. A copy of an older timeline would not become
    primary, because its stored score is deleted, but it may have diverged from the others; it is restored later. One
    that is ``held`` (by instance and node) doesn't start anyway, and keeps no node from it.
    """
    best = {instance.name: _best(instance, found) for instance in cluster.instances}
    level = {
        node.name: all(
            found[instance.name, node.name].can_follow(found[instance.name, best[instance.name]])
            for instance in cluster.instances
            if node.name in instance.nodes and (instance.name, node.name) not in held
        )
        for node in cluster.nodes
    }
    away = tuple(dict.fromkeys(node for (_, node), one in found.items() if one.away))
    start = [node.name for node in cluster.nodes if level[node.name] or node.name in best.values()]
    votes = len(cluster.nodes) + (1 if cluster.witness else 0)
    needed = votes // 2 + 1 - (1 if cluster.witness else 0)
    for node in cluster.nodes:
        if node.name not in {*start, *away} and len(start) < needed:
            start.append(node.name)
    return ColdPlan(
        best=best,
        why={instance.name: _why(instance, best[instance.name], found) for instance in cluster.instances},
        start=tuple(start),
        recover=tuple(key for key, one in found.items() if one.crashed and key[1] in start),
        away=away,
        behind=tuple(name for name, is_level in level.items() if not is_level and name not in away),
        parted=tuple(
            instance.name
            for instance in cluster.instances
            if len({found[instance.name, node].common for node in instance.nodes} - {""}) > 1
            or any(_jumped(instance, found, node) for node in instance.nodes)
        ),
        losses={
            instance.name: loss
            for instance in cluster.instances
            if instance.is_pair and (loss := _describe_loss(instance, best[instance.name], found))
        },
        disputed=tuple(instance.name for instance in cluster.instances if _find_disputes(instance, found)),
    )


def _find_disputes(instance: Instance, found: Mapping[tuple[str, str], Found]) -> dict[str, str]:
    """Return node → why its mark as a pair's sole copy cannot be trusted."""
    return {
        sole: f"{sole} was running alone, but {other} {why}"
        for sole, other in permutations(instance.nodes, 2)
        if (why := found[instance.name, other].contradict(found[instance.name, sole]))
    }


def _describe_loss(instance: Instance, best: str, found: Mapping[tuple[str, str], Found]) -> str:
    """Say which acknowledged commits of a pair are lost if ``best`` is promoted; empty if none can be."""
    copies = {node: found[instance.name, node] for node in instance.nodes}
    for node, dispute in _find_disputes(instance, found).items():
        if node != best:
            return f"{instance.name}: {dispute}; {ONLY_THERE.format(node, best)}"
    for node, copy in copies.items():
        if copy.marks.complete and not copies[best].marks.complete and not copy.can_follow(copies[best]):
            return f"{instance.name}: {best} has never caught up; {ONLY_THERE.format(node, best)}"
    lost = find_lost_copy({node: None if copy.away else copy.marks for node, copy in copies.items()}, best)
    if not lost:
        return ""
    fate = "cannot be reached" if copies[lost].away else "no longer has its data"
    written = copies[best].written and f" (written at {copies[best].written})"
    return (
        f"{instance.name}: {lost} {fate}, and every commit that it has acknowledged after WAL position "
        f"{position_text(copies[best].reached[1])}{written} is lost if {best} is promoted"
    )


def cold_steps(cold: ColdPlan) -> tuple[RestoreStep, ...]:
    """Return the plan in the steps' form, for people and programs."""
    recovered = {instance: node for instance, node in cold.recover if cold.best[instance] == node}
    first = [
        RestoreStep("first", name, f"{name}: bring {node} up first: {cold.why[name]}", cold.why[name])
        for name, node in cold.best.items()
    ]
    crashed = [
        RestoreStep("recover", name, f"{name}: run crash recovery on {node}, as a standby")
        for name, node in recovered.items()
    ]
    start = RestoreStep(
        "start-cluster",
        "",
        f"start the cluster on {', '.join(cold.start)}; Pacemaker promotes the node with the highest promotion score",
    )
    losses = [RestoreStep("first", name, loss) for name, loss in cold.losses.items()]
    return (*first, *losses, *crashed, start)


def _best(instance: Instance, found: Mapping[tuple[str, str], Found]) -> str:
    """Return the node with the most advanced copy; of equal ones the instance's home, else the first.

    One that pg_resetwal moved past another goes after it, and one that was promoted by hand comes last. The sole copy
    of a synchronous pair comes first, unless the other copy contradicts its mark; then the later epoch does.
    """
    disputes = _find_disputes(instance, found)
    return max(
        instance.nodes,
        key=lambda node: (
            found[instance.name, node].data is not None,
            node not in disputes,
            found[instance.name, node].marks.must_lead,
            bool(disputes) and (found[instance.name, node].marks.epoch or 0),
            not found[instance.name, node].stray,
            not _jumped(instance, found, node),
            found[instance.name, node].rank,
            node == instance.home,
        ),
    )


def _jumped(instance: Instance, found: Mapping[tuple[str, str], Found], node: str) -> bool:
    return any(found[instance.name, node].jumped(found[instance.name, other]) for other in instance.nodes)


def _why(instance: Instance, best: str, found: Mapping[tuple[str, str], Found]) -> str:
    first = found[instance.name, best]
    others = [f"{node} {_beside(found[instance.name, node], first)}" for node in instance.nodes if node != best]
    reached = f"timeline {first.reached[0]} up to {position_text(first.reached[1])}"
    if _find_disputes(instance, found):
        return f"{reached}; it was in service last"
    if first.marks.must_lead:
        return f"{reached}; it was running alone, and has every acknowledged commit"
    return f"{reached}; {', '.join(others) or 'the only one'}"


def _beside(one: Found, first: Found) -> str:
    """Say how a copy is beside the one that goes first."""
    (timeline, position), theirs = first.reached, one.reached
    if one.away:
        return f"can't be reached, and may have taken over{first.written and f' since {first.written}'}"
    if theirs == (0, 0):
        return "has no data that can be trusted"
    if one.jumped(first):
        return f"had its WAL reset to {one.log.first} by pg_resetwal, and was last written at {one.written}"
    if not one.is_of(first):
        older = f"is on the older timeline {theirs[0]}"
        both = f"has its own timeline {theirs[0]}, last written at {one.written}: both nodes have been primaries"
        return older if theirs[0] < timeline else both
    if theirs == (timeline, position):
        return "is level"
    # What is left of a file when the next one begins was never written.
    less, files = position - theirs[1], position // SEGMENT_BYTES - theirs[1] // SEGMENT_BYTES
    return f"is {'less than a WAL file' if files and less <= SEGMENT_BYTES else size(less)} behind"


async def plan(
    deployment: Deployment, cluster: Cluster, away: Collection[str] = (), held: Collection[tuple[str, str]] = ()
) -> ColdPlan:
    """Look at every copy of the cluster; its machines have to be on, but those that are ``away``.

    ``held``: see ``make_cold_plan``.

    Raises:
        DeploymentError: an instance has no data anywhere.
    """
    found: dict[tuple[str, str], Found] = {}
    await together(*(end_wait(cluster, node) for node in deployment.nodes(cluster) if node.name not in away))

    async def one(instance: str, node: str) -> None:
        if node in away:
            found[instance, node] = Found(away=True)
            return
        kept = cluster.instance(instance)
        await refuse_other_server(deployment.machine(node), kept.paths, kept.port)
        seen = await look_at_copy(deployment.machine(node), kept.paths)
        whole = Found(seen.data, seen.log, written=seen.written, stray=seen.stray)
        marks = await read_marks(deployment.machine(node), instance) if kept.is_pair else Marks()
        found[instance, node] = replace(Found() if seen.half_rewound else whole, marks=marks)

    keys = [(instance.name, node) for instance in cluster.instances for node in instance.nodes]
    await together(*(one(*key) for key in keys))
    for instance in cluster.instances:
        await _compare(deployment, instance, found)
        if all(found[instance.name, node].data is None for node in instance.nodes):
            raise DeploymentError(
                f"{instance.name} has no data that can be trusted on any node",
                where=cluster.name,
                hint=f"'tuchanka restore {cluster.name} --from-archive'"
                if deployment.topology.archive and instance.archive
                else "go back to a snapshot with 'tuchanka rollback'",
            )
    return make_cold_plan(cluster, {key: found[key] for key in keys}, held)


async def _compare(deployment: Deployment, instance: Instance, found: dict[tuple[str, str], Found]) -> None:
    """Hash the log that the copies of the newest timeline should have in common."""
    newest = max(found[instance.name, node].reached[0] for node in instance.nodes)
    copies = {node: found[instance.name, node] for node in instance.nodes}
    same = {node: one for node, one in copies.items() if one.data and one.reached[0] == newest}
    if len(same) > 1:
        end = min(one.reached[1] for one in same.values())
        for node, one in same.items():
            if one.data:
                common = await hash_log(deployment.machine(node), instance.paths, one.data, end)
                found[instance.name, node] = replace(one, common=common)


async def carry_out(deployment: Deployment, cluster: Cluster, cold: ColdPlan, progress: Progress) -> None:
    """Stop what runs, recover what crashed, make the scores say what was chosen, and start the first nodes.

    May be repeated: nothing of it takes effect before the start, and the next look sees the same.
    """
    nodes = [node for node in deployment.nodes(cluster) if node.name not in cold.away]
    running = [node for node in nodes if await runs(node, cluster)]
    if running:
        with progress.step("stop", cluster.name):
            await together(*(stop_node(cluster, node) for node in running))
        await _refuse_newer_marks(deployment, cluster, cold, nodes)
    for name, why in cold.why.items():
        with progress.step("restore", cold.best[name]) as note:
            note(f"{name}: goes first: {why}")
            # Chosen as the only one, it is the primary's data from now on.
            await deployment.machine(cold.best[name]).run(
                ["rm", "-f", cluster.instance(name).paths.stray], user="postgres"
            )
            await deployment.machine(cold.best[name]).run(["rm", "-f", f"{LAST_RECORDS}/{name}"])
            await together(
                *(
                    recover(deployment.machine(node), cluster.instance(name).paths)
                    for instance, node in cold.recover
                    if instance == name
                )
            )
    with progress.step("start", cluster.name):
        copies = {instance.name: instance.nodes for instance in cluster.instances}
        await together(*(keep_scores(machine, copies, cold.best) for machine in nodes))
        for pair in (instance.name for instance in cluster.instances if instance.is_pair):
            await declare_sole(nodes, pair, cold.best[pair], is_forced=pair in cold.losses)
        await together(*(start_node(cluster, deployment.machine(name)) for name in cold.start))


async def _refuse_newer_marks(deployment: Deployment, cluster: Cluster, cold: ColdPlan, nodes: list[Node]) -> None:
    """Raise ``RestoreRefused`` if the cluster has made another copy of a pair the sole copy since the plan."""
    for pair in (
        instance.name for instance in cluster.instances if instance.is_pair and instance.name not in cold.disputed
    ):
        best = await read_marks(deployment.machine(cold.best[pair]), pair)
        for node in (node for node in nodes if node.name != cold.best[pair] and not best.must_lead):
            if (await read_marks(node, pair)).must_lead:
                what = f"{pair} has been running alone on {node.name} since the start was planned"
                raise RestoreRefused(what, where=cluster.name, hint="run the command again")


async def runs(node: Node, cluster: Cluster) -> bool:
    """Say whether anything of the cluster stack runs on the node."""
    return (await node.run(["systemctl", "is-active", "--quiet", *services(cluster)], check=False)).status == 0
