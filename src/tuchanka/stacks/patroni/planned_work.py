"""Planned work, by Patroni's own commands: a switchover, a node that is taken off the service, a pause."""

from collections.abc import Collection, Iterable, Sequence
from typing import Literal

from tuchanka.base.errors import DeploymentError, SwitchoverRefused, UnknownName
from tuchanka.base.sizes import size
from tuchanka.base.waiting import UNLIMITED_S, wait_until
from tuchanka.cluster.contract.operate import Switch, Unfinished, make_switchover_refusal
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.cluster.health import CAUGHT_UP_BYTES
from tuchanka.cluster.logical_slots import wait_for_node_slots
from tuchanka.cluster.promotability import find_promotion_obstacles
from tuchanka.cluster.proxies import pause_clients
from tuchanka.cluster.unknowns import find_start_unknowns, observe_until_known
from tuchanka.machines.base import Node
from tuchanka.node.postgres.controldata import lsn
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.services.base import PATRONI_CA
from tuchanka.services.proxy.service import is_pooled
from tuchanka.stacks.common.server_progress import ServerProgress, watch_servers
from tuchanka.stacks.patroni.api import CHECK_DCS
from tuchanka.stacks.patroni.names import SECRETS, InstanceNames
from tuchanka.stacks.patroni.operate import observe, patronictl, start_on, stop, wait_healthy
from tuchanka.stacks.patroni.restarting import restart_patroni
from tuchanka.stacks.patroni.state import PatroniState
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

MOVED_S = 60.0
"""Without progress of a server."""
UNKNOWN = "status unknown"
"""Patroni's answer to a switchover that takes longer than two of its loops, and goes on."""
# Source: Patroni, "Patroni REST API": POST /switchover.
REQUEST = """
import base64, http.client, json, os, ssl, sys
config, authority, place, leader, candidate = sys.argv[1:]
connection = http.client.HTTPConnection(place)
if "\\n  certfile:" in open(config).read():
    connection = http.client.HTTPSConnection(place, context=ssl.create_default_context(cafile=authority))
login = base64.b64encode("{PATRONI_RESTAPI_USERNAME}:{PATRONI_RESTAPI_PASSWORD}".format_map(os.environ).encode())
body = json.dumps({"leader": leader, "candidate": candidate}).encode()
connection.request("POST", "/switchover", body, {"Authorization": b"Basic " + login})
response = connection.getresponse()
print(response.status, response.read().decode())
"""
WITH_SECRETS = f'set -a; . {SECRETS}; exec python3 -ISBc "$@"'


def choose(state: PatroniState, instance: Instance, to: str | None) -> Switch:
    """Plan a switchover to the node ``to``, or to the best standby: caught up, synchronous, preferred. Pure.

    Raises:
        UnknownName: ``to`` doesn't keep the instance.
        SwitchoverRefused: no standby is fit to take over.
    """
    if to is not None and to not in instance.nodes:
        raise UnknownName("node with this instance", to, list(instance.nodes))
    if state.disagreement:
        raise SwitchoverRefused(state.disagreement, where=state.name, hint=CHECK_DCS, code="state-unknown")
    observed = state.instance(instance.name)
    source = observed.copy(observed.primary or "")
    if source is None or source.lsn is None:
        is_late = state.late or state.unseen
        what = "etcd or a server answered too late" if is_late else "there is no primary to switch over from"
        raise SwitchoverRefused(what, where=instance.name, hint="run 'tuchanka status' for details")
    if to == source.node:
        return Switch(instance.name, source.node, to, source.lsn)
    others = [copy for copy in observed.copies if copy is not source and to in {None, copy.node}]
    why = {
        copy.node: next(find_promotion_obstacles(state, instance.name, copy, planned=True), None) for copy in others
    }
    fit = [copy for copy in others if why[copy.node] is None]
    if not fit:
        reasons = ", ".join(f"{node} {reason.says}" for node, reason in why.items() if reason) or "it has none"
        raise make_switchover_refusal(instance, reasons)
    best = min(
        fit,
        key=lambda one: (
            (one.lag_bytes or 0) > CAUGHT_UP_BYTES,
            one.sync_state not in {"sync", "quorum"},
            one.node != instance.home,
            one.lag_bytes or 0,
        ),
    )
    return Switch(instance.name, source.node, best.node, source.lsn)


async def catch_up(deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> None:
    """Run a checkpoint, and wait until the target has the planned WAL position: Patroni refuses a lagging one.

    Raises:
        DeadlineExceeded: it doesn't catch up.
    """
    await _checkpoint(deployment, cluster, switch)
    lacks, received = 0, ""

    async def has_it() -> bool:
        nonlocal lacks, received
        copy = (await observe(deployment, cluster)).instance(switch.instance).copy(switch.target)
        received = (copy and copy.received) or ""
        lacks = lsn(switch.position) - lsn(received) if received else 0
        note(f"lacks {size(lacks)}" if lacks > 0 else "")
        return bool(received) and lacks <= 0

    await wait_until(
        has_it,
        deadline_s=MOVED_S,
        what=f"what {switch.source} had on {switch.target}",
        why_not=lambda: f"it lacks {size(lacks)}",
        remaining=lambda: {switch.target: lacks} if received else {},
    )


async def _checkpoint(deployment: Deployment, cluster: Cluster, switch: Switch) -> None:
    """Run a checkpoint on the primary before a switchover, since the progress of Patroni's own can't be watched."""
    instance = cluster.instance(switch.instance)
    await checkpoint(deployment.machine(switch.source), instance.paths, instance.port)


async def _ask_patroni(deployment: Deployment, node: str, instance: Instance, command: str, *words: str) -> None:
    """Run a command of patronictl that stops, starts or copies servers, for as long as these make progress."""
    work = patronictl(deployment.machine(node), instance, command, *words, timeout=UNLIMITED_S)
    await watch_servers(deployment, [instance], work, what=f"Patroni's {command} of {instance.name}")


async def switch_over(deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> None:
    """Have Patroni carry out the switchover, with pooled clients paused, and wait until the target is promoted.

    Patroni first waits until the standby has all WAL. Raises ``DeploymentError`` with Patroni's reason if it refuses,
    and ``DeadlineExceeded`` if no promotion follows.
    """
    async with pause_clients(deployment, cluster.instance(switch.instance), switch.source):
        await _move_primary(deployment, cluster, switch, note)


async def _move_primary(deployment: Deployment, cluster: Cluster, switch: Switch, note: Note) -> None:
    """Request the switchover from Patroni, and wait for the promotion, also after the answer "status unknown"."""
    instance = cluster.instance(switch.instance)
    leader, candidate = (cluster.node(name).known_as or name for name in (switch.source, switch.target))
    words = ("--leader", leader, "--candidate", candidate, "--force")
    try:
        if is_pooled(instance) and not instance.found:
            work = _request_switchover(deployment.machine(switch.source), cluster, instance, candidate)
            await watch_servers(deployment, [instance], work, what=f"Patroni's switchover of {instance.name}")
        else:
            await _ask_patroni(deployment, switch.target, instance, "switchover", *words)
    except DeploymentError as error:
        if UNKNOWN not in error.what:
            raise
    note("waiting for the new primary")
    await wait_for_promotion(deployment, cluster, instance, switch.target, MOVED_S)


async def _request_switchover(primary: Node, cluster: Cluster, instance: Instance, candidate: str) -> None:
    """Ask Patroni's REST API on ``primary`` to switch over to ``candidate``; return when the leader key has moved.

    The start of patronictl would keep paused clients waiting.
    Raises ``CommandFailed`` if Patroni does not answer, and ``DeploymentError`` with its reason if it refuses.
    """
    names = InstanceNames(instance)
    place = f"{cluster.node(primary.name).address}:{names.api_port}"
    argv = ["sh", "-c", WITH_SECRETS, "switchover", REQUEST, names.config, PATRONI_CA, place, primary.name, candidate]
    status, _, reason = (await primary.run(argv, timeout=UNLIMITED_S)).stdout.strip().partition(" ")
    if status != "200":
        hint = f"run 'tuchanka logs {primary.name}' to find the cause"
        what = f"Patroni refused the switchover: {reason}"
        raise DeploymentError(what, where=instance.name, hint=hint, code="patroni-refused")


async def wait_for_promotion(
    deployment: Deployment, cluster: Cluster, instance: Instance, node: str, deadline_s: float
) -> None:
    """Wait until a node has the leader lock and has left recovery; Patroni takes the lock before it promotes."""
    servers = ServerProgress(deployment, cluster)

    async def is_promoted() -> bool:
        state = await observe(deployment, cluster)
        await servers.measure(state)
        copy = state.instance(instance.name).copy(node)
        return copy is not None and copy.role == "primary" and copy.in_recovery is False

    await wait_until(
        is_promoted, deadline_s=deadline_s, interval_s=0.3, what=f"the primary on {node}", remaining=servers.remaining
    )


def _refuse_disagreement(state: PatroniState) -> None:
    if state.disagreement:
        raise DeploymentError(state.disagreement, where=state.name, hint=CHECK_DCS, code="state-unknown")


async def running(deployment: Deployment, cluster: Cluster) -> PatroniState:
    """Return the cluster's state; raise ``DeploymentError`` if Patroni runs nowhere, or the state is unknown."""
    state = await observe(deployment, cluster)
    _refuse_disagreement(state)
    if state.unseen:
        hint = "run 'tuchanka status' for details, then repeat the command"
        what = "no node reported its state in time"
        raise DeploymentError(what, where=cluster.name, hint=hint, code="state-unknown")
    if not any(node.online for node in state.nodes):
        hint = f"run 'tuchanka cluster start {cluster.name}'"
        what = "the cluster is not running on any node"
        raise DeploymentError(what, where=cluster.name, hint=hint, code="cluster-stopped")
    return state


def switches_away(state: PatroniState, cluster: Cluster, node: str) -> tuple[Switch, ...]:
    """Return a switchover to the best standby for each primary on the node, or raise ``SwitchoverRefused``. Pure."""
    here = (instance for instance in cluster.instances if state.instance(instance.name).primary == node)
    return tuple(choose(state, instance, None) for instance in here)


async def put_in_standby(
    deployment: Deployment, cluster: Cluster, node: str, switches: Iterable[Switch], note: Note
) -> PatroniState:
    """Move the primaries away from a node, and stop Patroni there; its etcd goes on voting."""
    await wait_for_node_slots(deployment, cluster, node, note)
    for switch in switches:
        note(f"{switch.instance} → {switch.target}")
        await _checkpoint(deployment, cluster, switch)
        await switch_over(deployment, cluster, switch, note)
    await stop(deployment, cluster, [deployment.machine(node)], etcd=False)
    return await observe(deployment, cluster)


async def take_out_of_standby(deployment: Deployment, cluster: Cluster, node: str, note: Note) -> PatroniState:
    """Start Patroni on the node again, and wait until all is healthy."""
    await start_on(deployment, node)
    return await wait_healthy(deployment, cluster, note=note)


def _select_running(instance: Instance, nodes: Sequence[str], online: Collection[str]) -> list[str]:
    if selected := [name for name in nodes if name in online]:
        return selected
    what, hint = f"Patroni is not running on {' or '.join(nodes)}", f"run 'tuchanka restore {nodes[0]}'"
    raise DeploymentError(what, where=instance.name, hint=hint, code="cluster-stopped")


async def set_maintenance(
    deployment: Deployment, cluster: Cluster, wanted: Literal["on", "off"], state: PatroniState, note: Note
) -> PatroniState:
    """Pause Patroni, or have it resume, for every instance of the cluster, and wait until all nodes know."""
    online = {node.name for node in state.nodes if node.online and not (node.standby and cluster.found)}
    for instance in cluster.instances:
        if (instance.name in state.paused) != (wanted == "on"):
            chosen = _select_running(instance, instance.nodes, online)[0]
            await patronictl(deployment.machine(chosen), instance, "pause" if wanted == "on" else "resume", "--wait")
    if wanted == "off":
        return await wait_healthy(deployment, cluster, note=note)

    async def state_in_pause() -> PatroniState | None:
        observed = await observe(deployment, cluster)
        return observed if observed.maintenance and not observed.unaware else None

    return await wait_until(
        state_in_pause, deadline_s=MOVED_S, what=f"the maintenance of {cluster.name} on all its nodes"
    )


async def start_anew(deployment: Deployment, cluster: Cluster) -> None:
    """Restart each Patroni that runs, so that it reads its passwords; the servers keep running."""
    state = await observe_until_known(lambda: observe(deployment, cluster), find_start_unknowns)
    for instance in cluster.instances:
        states = (node for node in map(state.node, instance.nodes) if not node.standby)
        nodes = [deployment.machine(node.name) for node in states if node.online or node.stack_running]
        await restart_patroni(deployment, cluster, instance, nodes, paused=instance.name in state.paused)


async def restart(deployment: Deployment, cluster: Cluster, instance: Instance, node: str | None = None) -> None:
    """Have Patroni restart the server on ``node``, or on each node in turn; raise if one was not restarted."""
    state = await running(deployment, cluster)
    online = {member.name for member in state.nodes if member.online}
    there = _select_running(instance, [node] if node else instance.nodes, online)
    before = {name: await _start_time(deployment, instance, name) for name in there}
    await _ask_patroni(deployment, there[0], instance, "restart", *([node] if node else []), "--force")
    for name in there:
        if await _start_time(deployment, instance, name) in {"", before[name]}:
            what = f"the server on {name} was not restarted"
            raise DeploymentError(what, where=instance.name, hint=f"run 'tuchanka logs {name}' for the cause")


async def _start_time(deployment: Deployment, instance: Instance, node: str) -> str:
    """Return when a server was started; empty where none answers."""
    asked = "select pg_postmaster_start_time()"
    return (
        await psql(deployment.machine(node), instance.port, asked, programs=instance.paths.programs, check=False)
    ).stdout


async def reinitialise(deployment: Deployment, cluster: Cluster, instance: Instance, node: str) -> None:
    """Have Patroni delete a standby's data and copy it anew; return when the new copy streams."""
    await _ask_patroni(deployment, node, instance, "reinit", node, "--force", "--wait")
    await wait_healthy(deployment, cluster, node=node)


async def take_back(deployment: Deployment, cluster: Cluster, work: Unfinished, node: str) -> bool:
    """End the unfinished ``work``: the standby mode of ``node``, or the pause; false if Patroni runs nowhere."""
    state = await observe(deployment, cluster)
    _refuse_disagreement(state)
    if not any(member.online for member in state.nodes):
        return False
    if work == "standby":
        await take_out_of_standby(deployment, cluster, node, lambda _: None)
    elif work == "maintenance":
        await set_maintenance(deployment, cluster, "off", state, lambda _: None)
    return True
