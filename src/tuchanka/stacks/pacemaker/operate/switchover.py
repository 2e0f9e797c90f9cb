"""A planned switchover: chooses the standby, waits for it, has Pacemaker move the primary's role, and waits for that.

The role is moved by the promotion score: the target's is raised above the primary's. Nothing is left behind by
that, however the command ends: the next monitor of the new (or old) primary sets all scores anew. A location
constraint, which `pcs resource move` makes, would stay where the command is killed.
"""

import math
import time
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial

from tuchanka.base.errors import DeadlineExceeded, MachineError, SwitchoverRefused, UnknownName
from tuchanka.base.waiting import paced, wait_until
from tuchanka.cluster.contract.operate import Switch, make_switchover_refusal
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.cluster.health import CAUGHT_UP_BYTES
from tuchanka.cluster.promotability import find_promotion_obstacles
from tuchanka.cluster.proxies import pause_clients, wait_for_resumed_clients
from tuchanka.cluster.state import ClusterState, Copy, InstanceState
from tuchanka.node.crm import make_score_command
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.long_work import Meter
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.observe.readiness import NEVER_BACK
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate import advance_work
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster


def choose_standby(state: PacemakerState, instance: Instance, to: str | None = None) -> Switch:
    """Return the switchover to the node ``to``, or to the best standby.

    The best is one that has caught up, then the home node, then a synchronous standby, then the least lag.

    Raises:
        UnknownName: ``to`` doesn't keep the instance.
        SwitchoverRefused: it would lose commits, or nothing would come of it.
    """
    if to is not None and to not in instance.nodes:
        raise UnknownName("node with this instance", to, list(instance.nodes))
    observed = state.instance(instance.name)
    source = observed.copy(observed.primary or "")
    obstacle = next(_against_any(state, observed), "")
    if obstacle or source is None or source.lsn is None:
        raise SwitchoverRefused(obstacle, where=instance.name, hint="run 'tuchanka status' for details")
    if to == source.node:
        return Switch(instance.name, source.node, to, source.lsn)
    keep_off = f"run 'tuchanka standby {source.node}' to keep the primary off that node"
    if to is not None and instance.failback == "automatic" and to != instance.home:
        what = f"{to} is not its home {instance.home}: with failback = automatic the primary would move back at once"
        raise SwitchoverRefused(what, where=instance.name, hint=keep_off, code="automatic-failback")
    unfit = {copy.node: unfitness(state, instance.name, copy) for copy in observed.copies if copy is not source}
    if to is not None and unfit[to]:
        raise make_switchover_refusal(instance, f"{to} {unfit[to]}")
    fit = [copy for copy in observed.copies if not unfit.get(copy.node, "it is the primary")]
    if not fit:
        raise make_switchover_refusal(
            instance, ", ".join(f"{node} {reason}" for node, reason in unfit.items()) or "it has no standby"
        )
    best = to or min(fit, key=lambda copy: _rank(copy, instance)).node
    if to is None and instance.failback == "automatic" and best != instance.home:
        what = f"the primary is at its home {source.node}, and with failback = automatic it would move back at once"
        raise SwitchoverRefused(what, where=instance.name, hint=keep_off, code="automatic-failback")
    return Switch(instance.name, source.node, best, source.lsn)


def list_hand_overs(state: PacemakerState, cluster: Cluster, node: str) -> list[Switch]:
    """Return the switchovers that move a node's primaries away before it goes into standby. Pure.

    The standby mode moves the other primaries: those that would move back at once, or are unfit for a switchover.
    """
    switches = []
    for instance in cluster.instances:
        if state.instance(instance.name).primary == node and instance.failback != "automatic":
            with suppress(SwitchoverRefused):
                switches.append(choose_standby(state, instance))
    return switches


def _against_any(state: PacemakerState, seen: InstanceState) -> Iterator[str]:
    if not state.running:
        yield "the cluster is not running on any node"
    if not state.quorum.quorate:
        yield "the cluster has no quorum"
    if state.maintenance:
        yield "the cluster is in maintenance, so Pacemaker would move nothing"
    if seen.primary is None:
        yield "there is no primary to switch over from"
    for node in state.nodes:
        if node.unclean:
            yield f"{node.name} waits to be fenced"
    for copy in seen.copies:
        if copy.node == seen.primary and (copy.in_recovery is not False or copy.lsn is None):
            yield f"the primary on {copy.node} {copy.refused or 'does not answer'}"
        if copy.node == seen.primary:
            yield from (
                f"{copy.node} {reason.says}: {reason.hint}" for reason in copy.found if reason.code in NEVER_BACK
            )


def unfitness(state: ClusterState, instance: str, copy: Copy) -> str:
    """Return the first reason why a copy may not become primary in a switchover; empty if it may."""
    return next(
        (f"{reason.says}: {reason.hint}" for reason in find_promotion_obstacles(state, instance, copy, planned=True)),
        "",
    )


def _rank(copy: Copy, instance: Instance) -> tuple[bool, bool, bool, int]:
    lag = copy.lag_bytes or 0
    return (lag > CAUGHT_UP_BYTES, copy.node != instance.home, copy.sync_state not in {"sync", "quorum"}, lag)


def caught_up(state: PacemakerState, switch: Switch) -> str:
    """Return why the switchover's target is not ready yet; empty once it is fit and has replayed ``switch.position``.

    Raises:
        SwitchoverRefused: the primary has moved meanwhile, or the target has no copy.
    """
    observed = state.instance(switch.instance)
    target = observed.copy(switch.target)
    if target is None or observed.primary != switch.source:
        what = f"{switch.source} is not the primary any more"
        hint = "run 'tuchanka status' for details"
        raise SwitchoverRefused(what, where=switch.instance, hint=hint, code="primary-moved")
    if why := unfitness(state, switch.instance, target):
        return f"{switch.target} {why}"
    if target.lsn is None or lsn(target.lsn) < lsn(switch.position) or (target.lag_bytes or 0) > CAUGHT_UP_BYTES:
        return f"{switch.target} has replayed {target.lsn} of {switch.position}, {target.lag_bytes} bytes behind"
    return ""


def standby_refusal(state: ClusterState, node: str, instances: tuple[Instance, ...]) -> str:
    """Return why a node may not go into standby: whose commits would be lost, or would wait; empty if it may."""
    if state.is_undetermined:
        return "no node reported the cluster's state in time"
    if state.running and not state.quorum.quorate:
        return "the cluster has no quorum"
    for instance in instances:
        observed = state.instance(instance.name)
        local = observed.copy(node)
        if local is None or local.role == "stopped":
            continue
        others = [copy for copy in observed.copies if copy.node not in {node, observed.primary}]
        fit = [copy for copy in others if not unfitness(state, instance.name, copy)]
        if local.role == "primary" and not fit:
            reasons = ", ".join(f"{copy.node} {unfitness(state, instance.name, copy)}" for copy in others)
            return f"{instance.name} would stop: no standby could take over ({reasons or 'it has none'})"
        left = len(fit) - (local.role == "primary")
        if instance.synchronous is not None and not instance.is_pair and left < instance.synchronous.count:
            return (
                f"commits of {instance.name} would block indefinitely: only {left} synchronous standbys would be left"
            )
    return ""


# A primary may be missing for a moment: a killed switchover is still under way.
PRIMARY_S = 30.0
CATCH_UP_S = 20.0
# Above every score of the agent (1001), a preference for the home node (500) and stickiness.
SCORE = 9000
# A primary that serves on so long after the score was set won't move: a monitor, which was under way, undid it.
BEGIN_S = 5.0
TRIES = 3
# A checkpoint is repeated if it took longer than this, and at most this share of the checkpoint before it.
QUICK_CHECKPOINT_S, SHORTER = 0.5, 0.7
ANSWER_S = 2.0
# Attributes travel in a moment; agents and notifications take theirs, on a busy machine.
SLACK_S = 30.0

# Runs on the primary, whose monitor, where it is under way, could set the score back.
SET_SCORE = """
for _ in $(seq 50); do pgrep -f '^/usr/bin/perl .*/pgsqlms monitor' >/dev/null || break; sleep 0.1; done
exec "$@"
"""


# A server that stops waits until its WAL clients have confirmed everything. A backup client that confirms whole
# segments only never does, nor does one that hangs: the stop would time out, and the node be fenced.
# (Materialized, or the planner would call the function before it has compared the positions: for every connection.)
END_STUCK = """
with stuck as materialized (
  select pid, application_name from pg_stat_replication
   where application_name <> all ('{{{nodes}}}') and coalesce(flush_lsn, write_lsn) < '{position}')
select application_name from stuck where pg_terminate_backend(pid);
"""


async def plan(deployment: Deployment, cluster: Cluster, instance: Instance, to: str | None) -> Switch:
    """Return the switchover that ``choose_standby`` picks, after any interrupted promotion has finished."""
    state: PacemakerState | None = None

    async def observe_decided() -> PacemakerState | None:
        nonlocal state
        state = await observe(deployment, cluster, thorough=True)
        # Without the cluster or its quorum no primary will come: what is to be said is said at once.
        is_hopeless = not (state.is_undetermined or (state.running and state.quorum.quorate))
        return state if state.instance(instance.name).primary is not None or is_hopeless else None

    def describe_silence() -> str:
        return "the nodes gave no answer" if state is None or state.is_undetermined else "there is none"

    decided = await wait_until(
        observe_decided,
        deadline_s=PRIMARY_S,
        interval_s=0.5,
        what=f"a primary of {instance.name}",
        why_not=describe_silence,
    )
    return choose_standby(decided, instance, to)


async def make_ready(deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> None:
    """Let the target catch up (else ``SwitchoverRefused``), checkpoint both servers, and end stuck WAL clients."""
    await _catch_up(deployment, cluster, switch, note)
    instance = cluster.instance(switch.instance)
    source, target = deployment.machine(switch.source), deployment.machine(switch.target)
    await advance_work.fill_segment(deployment, instance, switch.source)
    await checkpoint(source, instance.paths, instance.port)
    # A restartpoint writes nothing unless the standby has replayed a newer checkpoint.
    on_primary = partial(
        psql, source, instance.port, programs=instance.paths.programs, sockets=instance.paths.sockets
    )
    flushed = await on_primary("select pg_current_wal_flush_lsn();\n")
    await _catch_up(deployment, cluster, replace(switch, position=flushed.stdout.strip()), note)
    await checkpoint(target, instance.paths, instance.port)
    standbys = ",".join(cluster.node(node).known_as or node for node in instance.nodes)
    ended = (await on_primary(END_STUCK.format(nodes=standbys, position=switch.position))).stdout.split("\n")
    if names := ", ".join(filter(None, ended)):
        note(f"terminated WAL clients that did not confirm the WAL sent to them: {names}")


async def _shorten_shutdown(deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> None:
    """Leave few dirty buffers for the primary's last checkpoint, at shutdown, during which no client can write.

    Raises:
        SwitchoverRefused: the target fell behind meanwhile, and did not catch up.
    """
    instance, began = cluster.instance(switch.instance), time.monotonic()
    await _repeat_checkpoint(deployment, instance, switch.source)
    if time.monotonic() - began > paced(BEGIN_S):
        await _catch_up(deployment, cluster, switch, note)
        await _repeat_checkpoint(deployment, instance, switch.source)


async def _repeat_checkpoint(deployment: Deployment, instance: Instance, node: str) -> None:
    """Repeat a server's checkpoint while that makes it shorter."""
    previous_s = math.inf
    while True:
        asked = time.monotonic()
        await checkpoint(deployment.machine(node), instance.paths, instance.port)
        took_s = time.monotonic() - asked
        if took_s < paced(QUICK_CHECKPOINT_S) or took_s > SHORTER * previous_s:
            return
        previous_s = took_s


async def _catch_up(deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> None:
    """Wait until the target has caught up; raise ``SwitchoverRefused`` if its lag stalls for ``CATCH_UP_S``."""
    why, backlog = "", dict[str, int]()

    async def has_caught_up() -> bool:
        nonlocal why, backlog
        state = await observe(deployment, cluster)
        why, backlog = caught_up(state, switch), _backlog_of_target(state, switch)
        note(why)
        return not why

    what = f"{switch.target} caught up"
    try:
        await wait_until(has_caught_up, deadline_s=CATCH_UP_S, interval_s=0.3, what=what, remaining=lambda: backlog)
    except DeadlineExceeded as error:
        what = f"the switchover would lose commits: after {paced(CATCH_UP_S):g} s without progress {why}"
        hint = "run 'tuchanka status' for details"
        raise SwitchoverRefused(what, where=switch.instance, hint=hint, code="would-lose-commits") from error


def _backlog_of_target(state: ClusterState, switch: Switch) -> dict[str, int]:
    """Return the switchover target's lag and replay counters, by name; they fall while it makes progress."""
    suffix = f" of {switch.instance} on {switch.target}"
    return {part: left for part, left in state.backlog.items() if part.endswith(suffix)}


async def catch_up_without(deployment: Deployment, cluster: Cluster, leaving: Collection[str], note: Note) -> None:
    """Before these nodes leave, wait until a standby that stays has what each of their primaries has.

    The agent would keep the commits anyway, but no client could write while the standby catches up.

    Raises:
        SwitchoverRefused: the best standby does not catch up.
    """
    state = await observe(deployment, cluster)
    for instance in cluster.instances:
        observed = state.instance(instance.name)
        source = observed.copy(observed.primary or "")
        staying = [copy for copy in observed.copies if copy.node not in leaving and copy.state == "streaming"]
        if source and source.lsn and source.node in leaving and staying:
            best = min(staying, key=lambda copy: copy.lag_bytes or 0)
            if (best.lag_bytes or 0) > CAUGHT_UP_BYTES:
                await _catch_up(deployment, cluster, Switch(instance.name, source.node, best.node, source.lsn), note)


async def move(deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> None:
    """Move the primary's role, and wait until the target has it.

    Raises:
        SwitchoverRefused: the target was not promoted; the old primary serves again.
        DeadlineExceeded: the old primary's shutdown, or the target's replay, stopped making progress.
    """
    instance = cluster.instance(switch.instance)
    await _shorten_shutdown(deployment, cluster, switch, note)
    async with (
        # No sooner: the answer expires.
        advance_work.do_meanwhile(advance_work.ask_for_next_timeline(deployment, instance, switch.target)),
        pause_clients(deployment, instance, switch.source),
        advance_work.do_meanwhile(advance_work.finish_wal(deployment, instance, switch.source)),
    ):
        for _ in range(TRIES):
            await _set_score(deployment, switch, SCORE)
            if await _taken_over(deployment, cluster, switch, note):
                return
    what = f"{switch.target} was not promoted in {TRIES} attempts, and {switch.source} is the primary again"
    hint = f"run 'tuchanka logs {switch.target}' for the reason"
    raise SwitchoverRefused(what, where=switch.instance, hint=hint, code="not-promoted")


async def _set_score(deployment: Deployment, switch: Switch, score: int) -> None:
    """Set the switchover target's promotion score, after waiting up to 5 s for a monitor that could undo it."""
    words = ["sh", "-c", SET_SCORE, "sh", *make_score_command(switch.instance, switch.target, score)]
    await deployment.machine(switch.source).run(words)


async def _taken_over(deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> bool:
    """Wait for the target's promotion and return true; if the old primary stays, reset the score and return false."""
    timing = timing_of(deployment.topology, cluster)
    began, backlog = time.monotonic(), dict[str, int]()
    stopping = Meter(deployment.machine(switch.source), servers=[cluster.instance(switch.instance).paths.data])

    async def decision() -> str | None:
        nonlocal backlog
        # To look at the whole cluster costs its nodes time that the promotion and the address need; this hardly any.
        if time.monotonic() - began < paced(BEGIN_S) and not await _is_reachable(deployment, cluster, switch):
            return None
        is_writable = await _accepts_writes(deployment, cluster, switch)
        state = await observe(deployment, cluster)
        backlog = _backlog_of_target(state, switch)
        await stopping.measure()
        primary = state.instance(switch.instance).primary
        note(f"primary: {primary or 'none'}")
        target = state.instance(switch.instance).copy(switch.target)
        if is_writable or (target and target.in_recovery is False):  # Pacemaker may learn of it a moment later
            return "moved" if primary == switch.target else None
        return "stayed" if primary == switch.source else None

    await wait_for_resumed_clients(deployment, cluster.instance(switch.instance), paced(BEGIN_S))
    longest = timing.demote_timeout_s + timing.promote_timeout_s + 4 * timing.notify_timeout_s + SLACK_S
    result = await wait_until(
        decision,
        deadline_s=longest,
        interval_s=0.3,
        what=f"the promotion of {switch.instance} on {switch.target}",
        remaining=lambda: {**stopping.remaining, **backlog},
        hint="run 'tuchanka status' for details",
    )
    if result == "stayed":
        await _set_score(deployment, switch, 1000)  # as the next monitor would
    return result == "moved"


async def _accepts_writes(deployment: Deployment, cluster: Cluster, switch: Switch) -> bool:
    instance = cluster.instance(switch.instance)
    machine, programs = deployment.machine(switch.target), instance.paths.programs
    question = "select pg_is_in_recovery();\n"
    try:
        answer = await psql(machine, instance.port, question, programs=programs, timeout=ANSWER_S)
    except MachineError, DeadlineExceeded:
        return False
    return answer.stdout.strip() == "f"


async def _is_reachable(deployment: Deployment, cluster: Cluster, switch: Switch) -> bool:
    """Say whether the target has the primary's VIP, or without a VIP accepts writes."""
    if not cluster.instance(switch.instance).has_vip:
        return await _accepts_writes(deployment, cluster, switch)
    vip = cluster.instance(switch.instance).primary_vip.address
    try:
        answer = await deployment.machine(switch.target).run(["ip", "-oneline", "address", "show", "to", str(vip)])
    except MachineError, DeadlineExceeded:
        return False
    return bool(answer.stdout.strip())
