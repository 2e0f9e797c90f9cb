"""Plans the steps that make a node's failed copies standbys again, or refuses the restore. Pure.

``method`` chooses each copy's method, ``data_loss`` decides what could be lost, and ``wording`` explains both.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Literal

from tuchanka.base.errors import DeploymentError, NeedsAdministrator, RestoreRefused
from tuchanka.base.sizes import size
from tuchanka.node.postgres.discarded_wal import DiscardedWal
from tuchanka.node.postgres.pages import Fork
from tuchanka.node.restore import data_loss, wording
from tuchanka.node.restore.data_loss import OldData
from tuchanka.node.restore.facts import ALL_CAPABILITIES, Capabilities, Method, NodeSeen, Seen
from tuchanka.node.restore.method import Cause, MethodChoice, choose_method

Action = Literal[
    "attach",
    "put-back",
    "stop-cluster",
    "stop-server",
    "restart",
    "recover",
    "save-wal",
    "keep-copy",
    "delete-data",
    "rewind",
    "delta",
    "base-backup",
    "forget-score",
    "clean-up",
    "start-cluster",
    "drop-old",
]


ORDER_ON_NODE = {"start-cluster": 1, "forget-score": 2, "clean-up": 2, "drop-old": 3}
"""Without access to a peer, Pacemaker can be told something only after its start on the node."""


@dataclass(frozen=True, slots=True)
class RestoreStep:
    """One step: ``what`` it does, ``why`` its method was chosen, and the ``evidence``, which continues ``what``."""

    action: Action
    instance: str
    what: str
    why: str = ""
    evidence: str = ""
    wal: DiscardedWal | None = None
    commits: int = 0
    cancelled: int = 0
    """The number of commits in ``wal``, and of those that have succeeded after a cancellation."""
    loss: str = ""
    """The clause "discard …" if ``wal`` may have acknowledged commits; an administrator has to confirm that."""
    discards_wal: bool = False
    """Whether the step replaces a copy that has WAL beyond the fork."""
    fork: Fork | None = None
    damage: str = ""
    """``MethodChoice`` describes these two fields."""

    @property
    def summary(self) -> str:
        """The line that is shown while the step runs."""
        return f"{self.instance}: {self.what}" if self.instance else self.what

    @property
    def text(self) -> str:
        """The step's summary with its evidence, as a dry run and the log show it."""
        return self.summary + self.evidence


def make_plan(
    copies: Sequence[Seen], node: NodeSeen, *, force: bool, capabilities: Capabilities = ALL_CAPABILITIES
) -> tuple[RestoreStep, ...]:
    """Return the steps that make the node's copies standbys again; none if they are.

    Raises:
        DeploymentError: a primary, disk space or quorum is lacking, or Pacemaker would start nothing on the node.
        RestoreRefused: the steps could harm a primary or lose commits, or they need an administrator.
    """
    broken = [seen for seen in copies if not seen.streaming and seen.instance not in node.primaries]
    if not capabilities.owns_instances:
        return tuple(_plan_adopted(broken, node, capabilities, force=force))
    for seen in broken:
        check_copy(seen, force=force)
    with_old_data = [seen for seen in copies if seen.streaming and seen.copy.kept]
    _check_node(node, broken, has_work=bool(broken or with_old_data))
    restarts_stack = bool(broken) and not (node.primaries or node.keeps_stopped(seen.instance for seen in broken))
    steps = []
    if restarts_stack and node.stack_running:
        steps.append(RestoreStep("stop-cluster", "", f"stop the cluster on {node.name}"))
    for seen in broken:
        name, choice = seen.instance, choose_method(seen, capabilities)
        if not capabilities.is_attended:
            _check_unattended(seen, choice.method, capabilities)
        if seen.copy.server_runs and not node.stack_running:
            steps.append(RestoreStep("stop-server", name, "stop the PostgreSQL server that runs outside the cluster"))
        if node.primaries and not force and choice.method == "base-backup":
            _refuse_unknown_size(seen, node.primaries)
        data_steps, keeps_old = _plan_data_steps(seen, choice)
        if keeps_old:
            with_old_data.append(seen)
        forget_score = RestoreStep("forget-score", name, f"delete Pacemaker's promotion score of {node.name}")
        steps += (*_plan_saving_wal(seen, choice.method), *data_steps, forget_score, _plan_clean_up(name, node))
    if restarts_stack:
        steps.append(RestoreStep("start-cluster", "", f"start the cluster on {node.name}"))
    steps += (
        RestoreStep("drop-old", seen.instance, "delete the old data once the standby streams")
        for seen in with_old_data
    )
    if not capabilities.can_reach_peers:
        steps.sort(key=lambda step: ORDER_ON_NODE.get(step.action, 0))
    return tuple(steps)


def _plan_adopted(
    broken: list[Seen], node: NodeSeen, capabilities: Capabilities, *, force: bool
) -> Iterator[RestoreStep]:
    """Yield the steps that make the ``broken`` copies standbys again, in a cluster that tuchanka has not deployed.

    The steps keep the old data, so only data with another system identifier is refused. ``force`` copies in any case.
    """
    for seen in broken:
        if seen.is_foreign:
            check_copy(seen, force=force)
        choice = MethodChoice("base-backup", Cause.FORCED) if force else choose_method(seen, capabilities)
        if choice.method != "restart":
            what = f"rename the data directory to DIRECTORY.before-TIME, and copy the data from {seen.primary}"
            why = wording.explain_choice(seen, choice)
            yield RestoreStep(choice.method, seen.instance, what, why, f"; {why}")
    for name in dict.fromkeys([*(seen.instance for seen in broken), *node.failed]):
        yield _plan_clean_up(name, node)
    if not node.stack_running:
        yield RestoreStep("start-cluster", "", f"start the cluster on {node.name}")


def _plan_clean_up(instance: str, node: NodeSeen) -> RestoreStep:
    return RestoreStep("clean-up", instance, f"reset Pacemaker's fail count on {node.name}")


def _check_node(node: NodeSeen, broken: list[Seen], *, has_work: bool) -> None:
    """Raise if the node's ``broken`` copies cannot be stopped safely for a restore, or would not be started again.

    ``has_work``: the restore has any step. Beside another instance's primary, a copy is restored only if Pacemaker
    will not start it before a cleanup.
    """
    are_given_up = all(seen.instance in {*node.failed, *node.banned} or seen.copy.data is None for seen in broken)
    is_banned = node.keeps_stopped(seen.instance for seen in broken)
    are_stopped = not any(seen.copy.server_runs for seen in broken)
    if node.primaries and not (broken and are_given_up and are_stopped):
        what = f"it holds the primary of {', '.join(node.primaries)}"
        hint = "run a switchover first; --force does not help"
        raise RestoreRefused(what, where=node.name, hint=hint, code="holds-primary")
    if has_work and node.is_in_standby:
        hint = f"'tuchanka unstandby {node.name}' ends standby mode, and restores the node"
        what = "it is in standby, so Pacemaker would start nothing there"
        raise DeploymentError(what, where=node.name, hint=hint, code="node-suspended")
    if has_work and node.is_in_maintenance:
        what = "it is in maintenance, so Pacemaker would start nothing there"
        raise DeploymentError(what, where=node.name, hint="end the maintenance first", code="node-suspended")
    if broken and node.stack_running and not (node.primaries or node.can_stop or is_banned):
        what = "the cluster can't be stopped there: the other nodes would lose their quorum"
        hint = "first restore the nodes that are down"
        raise DeploymentError(what, where=node.name, hint=hint, code="would-lose-quorum")


def _check_unattended(seen: Seen, method: Method, capabilities: Capabilities) -> None:
    """Raise ``NeedsAdministrator`` for a method that a node may not use by itself."""
    if doubt := data_loss.find_doubt(seen, method, capabilities):
        what = f"{seen.instance} {wording.explain_doubt(seen, doubt)}"
        raise NeedsAdministrator(what, where=seen.node, hint="run 'restore --dry-run' on this node, then 'restore'")


def _plan_saving_wal(seen: Seen, method: Method) -> Iterator[RestoreStep]:
    """Yield the step that saves the WAL which only this copy has, if the method discards any."""
    if wal := data_loss.find_discarded_wal(seen, method):
        step = RestoreStep("save-wal", seen.instance, wal.description, wal=wal)
        has_waited = data_loss.has_waited_for_standbys(seen)
        loss = seen.tail.describe_loss(seen.instance, seen.node, seen.source.origins, has_waited=has_waited)
        yield replace(step, commits=seen.tail.commits, cancelled=seen.tail.cancelled, loss=loss)


def _refuse_unknown_size(seen: Seen, primaries: list[str]) -> None:
    """Refuse a copy that could fill the disk under a running primary of another instance."""
    if not seen.copy.room.primary:
        raise RestoreRefused(
            f"{seen.instance}: the size of the data is unknown, and the copy shares a disk with the primary of "
            f"{', '.join(primaries)}",
            where=seen.node,
            hint=f"compare the data's size on {seen.primary} with the free disk space on this node, then use --force",
            code="size-unknown",
        )


def _plan_data_steps(seen: Seen, choice: MethodChoice) -> tuple[list[RestoreStep], bool]:
    """Return the steps of one copy's method, and whether they leave old data that must be deleted later."""
    name, copy, room, why = seen.instance, seen.copy, seen.copy.room, wording.explain_choice(seen, choice)
    if choice.method == "restart":
        steps = [RestoreStep("restart", name, "keep the data as it is", why, f": {why}", fork=choice.fork)]
        if copy.data and copy.data.crashed:
            steps.append(RestoreStep("recover", name, "run crash recovery, as a standby"))
        return steps, copy.kept
    steps, old_data = [], data_loss.decide_old_data(seen, choice.method)
    if old_data is OldData.COPIED:
        steps.append(RestoreStep("keep-copy", name, f"keep a copy of the old data ({size(room.all_data)})"))
    elif old_data is OldData.DELETED and (disk := room.too_small_for_both):
        _check_free_space(seen)
        what = f"delete the old data first: {size(disk.free)} of free disk space can't hold both copies"
        steps.append(RestoreStep("delete-data", name, what))
    what = {
        "rewind": f"rewind the data to {seen.primary} with pg_rewind",
        "delta": "restore the data from the archive's last backup",
        "base-backup": f"copy the data from {seen.primary}",
    }[choice.method]
    evidence = f" ({wording.describe_discarded(seen)}); {wording.describe_old_data(seen, old_data)}; {why}"
    step = RestoreStep(choice.method, name, what, why, evidence, fork=choice.fork, damage=choice.damage)
    steps.append(replace(step, discards_wal=data_loss.find_abandoned_fork(seen) is not None))
    # Tablespaces on another disk may have outlived the data directory.
    has_tablespaces = old_data is OldData.ABSENT and room.all_data > 0
    return steps, copy.kept or has_tablespaces or old_data in {OldData.COPIED, OldData.MOVED_ASIDE}


def _check_free_space(seen: Seen) -> None:
    """Raise ``DeploymentError`` if a base backup does not fit even without the old data."""
    if disk := seen.copy.room.too_small:
        place = f" in {disk.location}" if disk.location else ""
        wal = f", and about {size(disk.wal)} of WAL arrives meanwhile" if disk.wal else ""
        raise DeploymentError(
            f"{seen.instance}: the copy{place} needs {'about ' * disk.estimated}{size(disk.primary)}{wal}; "
            f"only {size(disk.free + disk.data)} is available",
            where=seen.node,
            hint="free disk space" + (", or restore when the primary writes less" if disk.wal else ""),
            code="no-space",
        )


def check_copy(seen: Seen, *, force: bool) -> None:
    """Refuse the restore of a copy that has no primary, or that may have the only copy of some commits."""
    if seen.primary is None:
        until = f" (its own data was last written at {seen.copy.written})" if seen.copy.written else ""
        what = f"{seen.instance} has no primary to copy from{until}"
        hint = "see 'tuchanka status' or 'mon'; another node may have been promoted since, so bring it back first"
        raise DeploymentError(what, where=seen.node, hint=hint, code="no-primary")
    # An unfinished restore has already passed this check, and has overwritten the data with the primary's.
    if seen.copy.half_rewound:
        return
    own_commits = data_loss.find_own_commits(seen)
    if own_commits is None:
        return
    reason = wording.explain_own_commits(seen, own_commits)
    if seen.takes_writes:
        what = f"its server holds a primary of {seen.instance} outside the cluster, and {reason}"
        hint = "stop that server first; --force does not help"
        raise RestoreRefused(what, where=seen.node, hint=hint, code="unmanaged-primary")
    if not force:
        what = f"{seen.instance}: {reason}, so it may have the only copy of some commits"
        hint = "save its data directory first, then use --force"
        raise RestoreRefused(what, where=seen.node, hint=hint, code="only-copy")
