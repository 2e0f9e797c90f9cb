"""Brings a failed node back as a standby: looks at its copies and their primaries, plans, and acts."""

import json
import time
from collections.abc import Collection, Mapping
from dataclasses import replace
from functools import partial

from tuchanka.base.errors import DeadlineExceeded, UnknownName
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.archive.restore import delta_restore
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.health import problems
from tuchanka.cluster.unknowns import find_node_unknowns, observe_until_known
from tuchanka.machines.base import Node, make_ready
from tuchanka.node.archive.contents import ArchiveSeen, look_at_archive
from tuchanka.node.archive.lineage import Lineage
from tuchanka.node.postgres import replicator, trial_start
from tuchanka.node.postgres.controldata import lsn, parse_history
from tuchanka.node.postgres.copy_space import ask_position
from tuchanka.node.postgres.data_files import handle
from tuchanka.node.postgres.identity import refuse_other_server
from tuchanka.node.postgres.long_work import psql_long
from tuchanka.node.postgres.replicator import tablespaces
from tuchanka.node.postgres.wal import SEGMENT_BYTES, segments
from tuchanka.node.restore import attempts as able
from tuchanka.node.restore.attempts import (
    METHODS,
    Standby,
    StreamingWatch,
    Tried,
    carry_out_steps,
    change_data,
    copy_data,
)
from tuchanka.node.restore.copy_facts import (
    has_other_log,
    look_at_copy,
    look_at_room,
    look_at_tail,
    with_expected_wal,
)
from tuchanka.node.restore.plan import (
    NO_PRIMARY,
    CopySeen,
    Method,
    PrimarySeen,
    RestoreStep,
    Seen,
    make_plan,
)
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.postgres.rewind import rewind, tidy
from tuchanka.stacks.common.instance import replicator_files
from tuchanka.stacks.common.server_progress import ServerProgress
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate.control import HEALTHY_S, end_wait, start_node, stop_node, wait_healthy
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.types import Cluster, Instance

# The control file's timeline is the old one until the first checkpoint after a promotion; the log's own is right.
# (Before PostgreSQL 16 the whole of a file that may be missing can't be asked for without its length.)
SQL = """
select json_build_object(
 'timeline', left(file, 8),
 'position', position,
 'history', coalesce(pg_read_file('pg_wal/' || left(file, 8) || '.history', 0, 1 << 20, true), ''),
 'system', (select system_identifier::text from pg_control_system()),
 'began', (select coalesce(json_object_agg(
    name, to_char(modification at time zone 'UTC', 'YYYY-MM-DD HH24:MI:SS')), '{}')
    from pg_ls_waldir() where name like '%.history'),
 'tablespaces', (select coalesce(json_object_agg(pg_tablespace_location(oid), pg_tablespace_size(oid)), '{}')
    from pg_tablespace where pg_tablespace_location(oid) <> ''),
 'bytes', (select sum(pg_database_size(oid)) from pg_database)
    + least((select sum(size) from pg_ls_waldir()), pg_size_bytes(current_setting('max_wal_size'))),
 'files', (select json_agg(name) from pg_ls_waldir()))
from (select position, pg_walfile_name(position) as file
      from (select pg_current_wal_lsn() as position) as now) as here
"""


async def look_at_instance(
    deployment: Deployment,
    instance: Instance,
    node: str,
    state: PacemakerState,
    tried: Mapping[str, frozenset[Method]],
) -> Seen:
    """See one instance on the failed node, and then on its primary, so that the primary can only seem further on."""
    here = state.instance(instance.name)
    copy = here.copy(node)
    machine, other = deployment.machine(node), here.primary if here.primary != node else None
    for name in filter(None, (node, other)):
        await refuse_other_server(deployment.machine(name), instance.paths, instance.port)
    found = await look_at_copy(machine, instance.paths)
    primary = await look_at_primary(deployment.machine(other), instance, found) if other else None
    streaming = copy is not None and copy.role == "standby" and copy.state == "streaming"
    address = str(deployment.topology.machine(other).address) if other else ""
    compared = None if streaming else primary
    asked = compared if deployment.topology.archive is not None and instance.archive else None
    seen = Seen(
        instance.name,
        node,
        replace(found, room=await look_at_room(machine, instance.paths, found, compared)),
        here.primary,
        primary or NO_PRIMARY,
        streaming=streaming,
        stack_running=state.node(node).stack_running,
        takes_writes=copy is not None and copy.in_recovery is False,
        tried=tried.get(instance.name, frozenset()),
        tail=await look_at_tail(machine, instance.paths, found, compared),
        other_log=await has_other_log(machine, instance.paths, found, compared, address, instance.port),
        archive=await _archive(machine, instance, found, asked) if asked else None,
    )
    return await with_expected_wal(
        seen, instance.paths, lambda: ask_position(deployment.machine(str(other)), instance.port)
    )


async def _archive(machine: Runner, instance: Instance, copy: CopySeen, primary: PrimarySeen) -> ArchiveSeen:
    """Ask the archive, from the failed node, for what the copy may need."""
    size = copy.data.segment_bytes if copy.data else SEGMENT_BYTES
    reached = lsn(copy.data.position) // size if copy.data else None
    way = Lineage(primary.timeline, primary.history)
    return await look_at_archive(machine, instance.name, way, reached, lsn(primary.position) // size, size=size)


async def look_at_primary(machine: Runner, instance: Instance, copy: CopySeen) -> PrimarySeen:
    """Ask the primary as the superuser."""
    answer = json.loads((await psql_long(machine, instance.port, SQL, what="the inspection of the primary")).stdout)
    segment_bytes = copy.data.segment_bytes if copy.data else 16 << 20
    return PrimarySeen(
        timeline=int(answer["timeline"], 16),
        position=answer["position"],
        history=parse_history(answer["history"]),
        system=answer["system"],
        segments=segments(answer["files"], segment_bytes),
        bytes=int(answer["bytes"]),
        tablespaces=answer.get("tablespaces", {}),
        began={int(name[:8], 16): when for name, when in answer.get("began", {}).items()},
    )


async def do_step(deployment: Deployment, cluster: Cluster, node: str, step: RestoreStep, note: Note) -> None:
    """Do one step; ``note`` is told how far a long one is."""
    machine = deployment.machine(node)
    match step.action:
        case "stop-cluster":
            await stop_node(cluster, machine)
        case "start-cluster":
            await start_node(cluster, machine)
        case _:
            await _do(deployment, cluster, machine, step, note)
            if step.action != "drop-old":
                note(step.text)


async def _do(deployment: Deployment, cluster: Cluster, machine: Node, step: RestoreStep, note: Note) -> None:
    instance = cluster.instance(step.instance)
    paths = instance.paths
    match step.action:
        case "rewind":
            source = await find_primary_node(deployment, cluster, instance)
            archived = deployment.topology.archive is not None and instance.archive
            address, primary = _address(deployment, source), deployment.machine(source)
            await rewind(machine, primary, paths, address=address, port=instance.port, archived=archived, note=note)
        case "delta":
            address = _address(deployment, await find_primary_node(deployment, cluster, instance))
            await handle(machine, paths, "prepare", await tablespaces(machine, address, instance.port))
            await delta_restore(machine, paths, note)
        case "base-backup":
            source = await find_primary_node(deployment, cluster, instance)
            # The copy begins with a checkpoint, whose progress can't be seen from its own node.
            await checkpoint(deployment.machine(source), paths, instance.port)
            await copy_data(machine, paths, primary=_address(deployment, source), port=instance.port, note=note)
            await tidy(machine, deployment.machine(source), paths, instance.port)
        case "restart":  # also after a rewind that has ended unattended, and left its role
            await change_data(machine, paths, step)
            await tidy(
                machine,
                deployment.machine(await find_primary_node(deployment, cluster, instance)),
                paths,
                instance.port,
            )
        case "forget-score" | "clean-up":
            await _tell_pacemaker(deployment, cluster, machine.name, step)
        case "drop-old":
            await _wait_streaming(deployment, cluster, machine, instance, note)
            await change_data(machine, paths, step)
            note(f"{instance.name}: the standby is streaming, so the old data was deleted")
        case _:
            await change_data(machine, paths, step, note)


def _address(deployment: Deployment, node: str) -> str:
    return str(deployment.topology.machine(node).address)


async def _tell_pacemaker(deployment: Deployment, cluster: Cluster, node: str, step: RestoreStep) -> None:
    command = (
        # PAF stores its scores until they are deleted; a stale one could win an election.
        ["crm_attribute", "--lifetime=forever", "--node", node, "--name", f"master-{step.instance}", "--delete"]
        if step.action == "forget-score"
        else ["crm_resource", "--cleanup", "--resource", step.instance, "--node", node]
    )
    await deployment.machine(await find_primary_node(deployment, cluster, cluster.instance(step.instance))).run(
        command
    )


async def _wait_streaming(
    deployment: Deployment, cluster: Cluster, machine: Node, instance: Instance, note: Note
) -> None:
    servers = ServerProgress(deployment, cluster)

    async def streams() -> bool:
        state = await observe(deployment, cluster)
        copy = state.instance(instance.name).copy(machine.name)
        await servers.measure(state)
        note(f"{instance.name}: {(copy and copy.state) or 'not streaming yet'}")
        return copy is not None and copy.state == "streaming"

    await wait_until(
        streams,
        deadline_s=HEALTHY_S,
        interval_s=0.3,
        what=f"{instance.name} streaming on {machine.name}",
        remaining=servers.remaining,
        hint="the old data is kept; restore again later",
    )


FENCED_S = 90.0


async def plan(
    deployment: Deployment,
    cluster: Cluster,
    node: str,
    instance: str | None,
    *,
    force: bool,
    tried: Tried | None = None,
) -> tuple[RestoreStep, ...]:
    """Look at the node and the primaries and return the steps; nothing is changed, but the node is switched on.

    ``tried`` has the methods that failed already, by instance.

    Raises:
        RestoreRefused, DeploymentError: see ``make_plan``.
        UnknownName: see ``chosen_instances``.
    """
    chosen = chosen_instances(cluster, node, instance)
    await make_ready(deployment.machine(node))
    if attaching := await able.plan_attaching(deployment.machine(node), (one.paths for one in chosen)):
        return attaching
    await end_wait(cluster, deployment.machine(node))
    state = await observe_until_known(partial(observe, deployment, cluster), partial(find_node_unknowns, node=node))
    seen = tuple([await look_at_instance(deployment, one, node, state, tried or {}) for one in chosen])
    here = state.node(node)
    steps = make_plan(
        seen,
        node,
        force=force,
        quorum_without=state.quorum.spares(1 if here.stack_running else 0),
        primaries=[one.name for one in state.instances if one.primary == node],
        given_up=here.failures,
        mode="standby" if here.standby else "maintenance" if here.maintenance or state.maintenance else "",
    )
    for one in seen:
        await _must_be_able(deployment, cluster.instance(one.instance), one, steps, here.failures)
    return steps


async def _must_be_able(
    deployment: Deployment, instance: Instance, seen: Seen, steps: tuple[RestoreStep, ...], given_up: Collection[str]
) -> None:
    """Find what no restart and no copy would change.

    Raises:
        DeploymentError: the copy could not follow its primary, or not start.
    """
    actions = {step.action for step in steps if step.instance == instance.name and step.action in METHODS}
    if not actions or seen.primary is None:
        return
    machine, source = deployment.machine(seen.node), deployment.machine(seen.primary)
    if not await replicator.has_password(machine):
        await machine.put(replicator_files(deployment.secrets().replication))
    address = str(deployment.topology.machine(seen.primary).address)
    await able.must_log_in(machine, instance.port, instance.name, able.Source(seen.primary, address))
    if any(able.wants_trial(action, instance.name, given_up) for action in actions):
        await able.must_start(machine, instance.paths)
    if actions & {"rewind", "base-backup"}:
        await able.must_be_readable(source, instance.paths)


def chosen_instances(cluster: Cluster, node: str, instance: str | None) -> tuple[Instance, ...]:
    """Return the instances on the node, or the one of this name.

    Raises:
        UnknownName: the node doesn't keep it.
    """
    kept = [one for one in cluster.instances if node in one.nodes]
    chosen = tuple(one for one in kept if instance in (None, one.name))
    if not chosen:
        raise UnknownName("instance", str(instance), [one.name for one in kept])
    return chosen


async def carry_out(
    deployment: Deployment,
    cluster: Cluster,
    node: str,
    steps: tuple[RestoreStep, ...],
    progress: Progress,
    *,
    instance: str | None = None,
    force: bool = False,
) -> None:
    """Do the steps, then wait until the node's copies are healthy; after a failure a new plan goes on from there.

    Raises:
        DeploymentError: a standby doesn't stream although its data was copied.
    """

    async def one(step: RestoreStep) -> None:
        with progress.step("restore", node) as note:
            note(step.text)
            await do_step(deployment, cluster, node, step, note)

    async def streams(names: tuple[str, ...]) -> list[str]:
        with progress.step("streaming", node) as note:
            missing = await _streams(deployment, cluster, node, names, note)
            if missing:
                note(f"{', '.join(missing)} does not stream")
        return missing

    async def plan_again(tried: Tried) -> tuple[RestoreStep, ...]:
        return await plan(deployment, cluster, node, instance, force=force, tried=tried)

    if steps:
        await wait_fenced(deployment, cluster, node)

    async def last_words(name: str) -> str:
        return await trial_start.last_words(deployment.machine(node), cluster.instance(name).paths)

    await carry_out_steps(steps, node, do=one, streams=streams, plan_again=plan_again, last_words=last_words)
    with progress.step("healthy", cluster.name) as note:
        if not others_failed(await observe(deployment, cluster), node):
            done = partial(only_counts_failures, cluster=cluster, node=node)
            await wait_healthy(deployment, cluster, note=note, unless=done)


def only_counts_failures(state: PacemakerState, cluster: Cluster, node: str) -> bool:
    """Whether nothing is wrong but failures that Pacemaker counts on other nodes: a restore of this one ends none."""
    nodes = tuple(one if one.name == node else replace(one, fail_counts={}) for one in state.nodes)
    return not problems(replace(state, nodes=nodes), cluster)


async def wait_fenced(deployment: Deployment, cluster: Cluster, node: str) -> None:
    """Wait until the others don't wait for the node's fencing any more.

    A machine that its watchdog has reset may be back before that. Would its cluster stack join now, Pacemaker would
    learn there that it has just been fenced, and end itself.
    """

    async def fenced() -> bool:
        return not (await observe(deployment, cluster)).node(node).unclean

    hint = "run 'tuchanka status' for details"
    await wait_until(fenced, deadline_s=FENCED_S, interval_s=0.3, what=f"the fencing of {node}", hint=hint)


def others_failed(state: PacemakerState, node: str) -> list[str]:
    """Return the other nodes that would have to be restored, too, before the whole cluster can be healthy."""
    return [
        other.name
        for other in state.nodes
        if other.name != node
        and (
            not other.stack_running
            or any(
                copy.node == other.name and copy.role == "stopped"
                for instance in state.instances
                for copy in instance.copies
            )
        )
    ]


async def _streams(
    deployment: Deployment, cluster: Cluster, node: str, names: tuple[str, ...], note: Note
) -> list[str]:
    """Wait until the copies stream or it is clear that they won't; return those that don't.

    A Pacemaker that the coordinator doesn't let in ends itself for good, which says nothing about the data. That
    happens to a node that was lost while the coordinator was fetching its configuration; the next time it is let in.
    """
    watch = StreamingWatch(waiting=list(names))
    servers = ServerProgress(deployment, cluster)

    async def settled() -> bool:
        state = await observe(deployment, cluster)
        here = state.node(node)
        await servers.measure(state)
        if here.power == "on" and not (here.stack_running or here.silent or here.unclean):
            note("Pacemaker has exited, and is started again")
            await start_node(cluster, deployment.machine(node))
        watch.look(time.monotonic(), {name: _standby(state, name, node) for name in names})
        return bool(watch.hopeless) or not watch.waiting

    deadline_s = HEALTHY_S + timing_of(deployment.topology, cluster).start_timeout_s
    try:
        await wait_until(
            settled, deadline_s=deadline_s, interval_s=0.3, what="streaming", remaining=servers.remaining
        )
    except DeadlineExceeded:
        return watch.waiting
    return watch.hopeless


def _standby(state: PacemakerState, instance: str, node: str) -> Standby:
    copy = state.instance(instance).copy(node)
    return Standby(
        streams=copy is None or copy.state in {"streaming", "catchup"},
        answers=copy is not None and copy.in_recovery is not None,
        failed=instance in state.node(node).failures,
        position=(copy and copy.lsn) or "",
    )
