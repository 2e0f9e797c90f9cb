"""Starts and stops clusters, puts nodes in standby, and clusters in maintenance, and waits until that holds."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Literal

from tuchanka.base.errors import DeploymentError, MachineError, SwitchoverRefused
from tuchanka.base.instance_paths import START_AGREED
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.cluster.deployment.system import ENABLE
from tuchanka.cluster.health import list_problems
from tuchanka.cluster.logical_slots import wait_for_node_slots
from tuchanka.cluster.proxy_drain import drain_proxies
from tuchanka.machines.base import Node, make_ready
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.node.common import files as rejoin
from tuchanka.node.common.files import ON_BOOT
from tuchanka.node.postgres.long_work import wait_for_servers
from tuchanka.stacks.common.server_progress import wait_for_state
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate import switchover
from tuchanka.stacks.pacemaker.render import start_guard
from tuchanka.stacks.pacemaker.render.files import has_boot_unit, services
from tuchanka.topology.types import Cluster

HEALTHY_S = 120.0
START_S = 90.0
SHOWN = "tuchanka-shown-*.service"
"""The units in which the previous release may run standbys while it waits for its peers."""
START = 'systemctl start "$@" || { sleep 1; systemctl start "$@"; }'
"""On a busy node, corosync-qdevice can give up on its first heuristics. systemd restarts it, but reports that."""
JOIN = f"systemctl start corosync\nsh -s {START_S:g} <<'END'\n{start_guard.SCRIPT}END\n{START}\n"
MEET = """\
systemctl start corosync
timeout 5 sh -c 'until corosync-quorumtool -s | awk "/^Nodes:/ && \\$2 >= $0 {{ met = 1 }} END {{ exit !met }}"
    do sleep 0.1; done' {members}
"""
"""Corosync aborts (``sender_node != NULL``) if a peer's quorum device registers while the nodes first meet."""


async def start_units(node: Node, *units: str, members: int = 1) -> None:
    """Start the cluster's systemd ``units`` on a node, which may then fence the peers that it does not reach.

    If several ``members`` start at once, Corosync first gets a few seconds to form their membership.
    """
    await node.run(["install", "-D", "/dev/null", rejoin.MAY_START])
    await node.run(
        ["sh", "-c", MEET.format(members=members) * (members > 1) + START, "start", *units], timeout=START_S
    )


async def join_units(node: Node, *units: str) -> None:
    """Start Corosync on a node, wait until it has met the running nodes, and then start the other ``units``.

    The waiting script is sent along, because adopted nodes lack it. A member without Pacemaker would block every
    start of a resource, so the node completes this even if the caller is killed.
    """
    await run_to_its_end(node, "the start of the cluster", JOIN, units, 2 * START_S)


async def start_node(cluster: Cluster, node: Node, members: int = 1) -> None:
    """Start Corosync and Pacemaker on a node, allow promotions there, and re-enable its automatic start; repeatable.

    The resource agent promotes no copy that starts without the others (see ``pgsqlms.pl``), unless the file
    ``START_AGREED`` is newer than Corosync's start. The caller must therefore have compared the copies.
    ``members`` is the number of nodes that the caller starts at once.
    """
    await start_units(node, *services(cluster), members=members if cluster.witness else 1)
    await node.run(["install", "-D", "/dev/null", START_AGREED])
    if has_boot_unit(cluster):
        await node.run(["sh", "-c", f"{ENABLE} {ON_BOOT}"])
    await clear_attempts(cluster, node)


async def join_node(cluster: Cluster, node: Node) -> None:
    """Start the cluster stack on a node that joins a running cluster: Corosync first, then Pacemaker."""
    await join_units(node, *services(cluster))
    await start_node(cluster, node)


async def clear_attempts(cluster: Cluster, node: Node) -> None:
    """Reset the record of a node's automatic rejoin attempts, so that it may rejoin by itself again."""
    if cluster.heals_itself:
        await node.run(["sh", "-c", rejoin.CLEAR, "rejoin"])


async def end_wait(cluster: Cluster, node: Node) -> None:
    """Stop a node's automatic rejoin or start at boot, and their servers; a base backup or rewind continues."""
    if cluster.heals_itself:
        await node.run(["sh", "-c", rejoin.PAUSE, "rejoin"])
        await stop_units(cluster, node, rejoin.UNIT, SHOWN, check=False)
    elif cluster.start_on_boot:
        await stop_units(cluster, node, ON_BOOT, SHOWN, check=False)


async def stop_units(cluster: Cluster, node: Node, *units: str, check: bool = True) -> None:
    """Stop units, for as long as the shutdown of the node's servers makes progress."""
    data = [instance.paths.data for instance in cluster.instances]
    await wait_for_servers(node, ["systemctl", "stop", *units], data, what=f"the stop of {units[0]}", check=check)


async def stop_nodes(cluster: Cluster, nodes: Iterable[Node]) -> None:
    """Stop the cluster stack on nodes, its resources first; safe to repeat.

    No node leaves the membership before Pacemaker has ended on all of them: one that lost its quorum while it still
    stops a server would be reset, at once without a quorum device.
    """
    stopped = tuple(nodes)
    if cluster.heals_itself:  # what a command has stopped stays so
        await together(*(end_wait(cluster, node) for node in stopped))
        await together(*(node.run(["sh", "-c", rejoin.FORBID, "rejoin"]) for node in stopped))
    elif cluster.start_on_boot:
        await together(*(node.run(["systemctl", "disable", "--quiet", "--now", ON_BOOT]) for node in stopped))
    for service in reversed(services(cluster)):
        await together(*(_stop_service(cluster, node, service) for node in stopped))


async def stop_node(cluster: Cluster, node: Node) -> None:
    """Stop the cluster stack on one node, like ``stop_nodes``."""
    await stop_nodes(cluster, (node,))


async def _stop_service(cluster: Cluster, node: Node, service: str) -> None:
    """Stop one service of the stack.

    A node whose pacemakerd was replaced is reset by its watchdog while it stops, when
    its resources are stopped already. That is as good a stop.
    """
    try:
        await stop_units(cluster, node, service)
    except MachineError:
        await node.wait_ready()
        if (await node.run(["systemctl", "is-active", service], check=False)).stdout.strip() != "inactive":
            raise


async def start(deployment: Deployment, cluster: Cluster) -> None:
    """Switch the machines on and start the cluster stack on every node at once."""
    await together(*map(make_ready, deployment.machines_of((cluster,))))
    nodes = deployment.nodes(cluster)
    shown = await together(
        *(node.run(["systemctl", "is-active", "--quiet", "pacemaker"], check=False) for node in nodes)
    )
    is_running = any(done.status == 0 for done in shown)
    begin = join_node if is_running else partial(start_node, members=len(nodes))
    await together(*(begin(cluster, node) for node in nodes))


async def wait_healthy(
    deployment: Deployment,
    cluster: Cluster,
    note: Note = lambda _: None,
    *,
    unless: Callable[[PacemakerState], object] = lambda _: False,
) -> PacemakerState:
    """Wait until the cluster is healthy, or ``unless`` is true of it; ``note`` is told what is still missing.

    The deadline counts from the last progress: a slow machine is given the time that it needs.

    Raises:
        DeadlineExceeded: it wasn't in time; the message says why not.
    """

    def list_missing(state: PacemakerState) -> list[str]:
        problems = [problem.text for problem in list_problems(state, cluster)]
        if problems:
            note(problems[0])
        return [] if unless(state) else problems

    what = f"a healthy {cluster.name}"
    return await wait_for_state(
        deployment, cluster, observe, list_missing, what=what, deadline_s=HEALTHY_S, interval_s=0.3
    )


@dataclass(frozen=True, slots=True)
class Contact:
    """A node that Pacemaker's configuration can be changed from, and the state that was seen before."""

    machine: Node
    state: PacemakerState


async def find_contact(deployment: Deployment, cluster: Cluster) -> Contact:
    """Return an online node, preferably the DC, from which to change the CIB, or raise ``DeploymentError``."""
    state = await observe(deployment, cluster, thorough=True)
    for node in sorted(state.nodes, key=lambda one: one.name != state.coordinator):
        if node.stack_running and node.online:
            return Contact(deployment.machine(node.name), state)
    if state.unseen or (state.running and not state.known):
        hint = "run 'tuchanka status' for details, then repeat the command"
        what = "no node reported the cluster's state in time"
        raise DeploymentError(what, where=cluster.name, hint=hint, code="state-unknown")
    what = "the cluster is not running on any node"
    hint = f"run 'tuchanka cluster start {cluster.name}'"
    raise DeploymentError(what, where=cluster.name, hint=hint, code="cluster-stopped")


async def contact_for_standby(deployment: Deployment, cluster: Cluster, node: str) -> Contact:
    """Return an online node from which to change the CIB, after checking that ``node`` may go into standby.

    Raises:
        SwitchoverRefused: no standby could take over its primaries.
        DeploymentError: the cluster runs nowhere.
    """
    contact = await find_contact(deployment, cluster)
    is_in_standby = contact.state.node(node).standby
    if not is_in_standby and (why := switchover.standby_refusal(contact.state, node, cluster.instances)):
        hint = f"'tuchanka exec {contact.machine.name} -- pcs node standby {node}' overrides this check"
        raise SwitchoverRefused(why, where=node, hint=hint)
    return contact


async def put_in_standby(
    deployment: Deployment, cluster: Cluster, node: str, by: Contact, note: Note
) -> PacemakerState:
    """Put a node in standby through the contact ``by``; return the state once its resources run elsewhere.

    A switchover goes first, because after a stop, the promotion waits for the whole checkpoint and for the archiver.

    Raises:
        SwitchoverRefused: a standby did not catch up or was not promoted, or a proxy was not drained.
        DeadlineExceeded: it wasn't so in time.
    """
    if not by.state.node(node).standby:
        await wait_for_node_slots(deployment, cluster, node, note)
        held = [cluster.instance(vip.instance) for vip in by.state.vips if vip.role == "proxy" and node in vip.nodes]
        if held:
            async with drain_proxies(deployment, node, held):
                await wait_for(deployment, cluster, _find_stopped_proxy_vip, "the move of the proxies' VIP", note)
        for switch in switchover.list_hand_overs(by.state, cluster, node):
            await switchover.make_ready(deployment, cluster, switch, note)
            await switchover.move(deployment, cluster, switch, note)
        await switchover.catch_up_without(deployment, cluster, [node], note)
        await by.machine.run(["pcs", "node", "standby", node])
    return await wait_for(deployment, cluster, lambda seen: left_on(seen, node), f"{node} in standby", note)


async def take_out_of_standby(
    deployment: Deployment, cluster: Cluster, node: str, by: Contact, note: Note
) -> PacemakerState:
    """End a node's standby through the contact ``by``, and return the state once the cluster is healthy."""
    if by.state.node(node).standby:
        await by.machine.run(["pcs", "node", "unstandby", node])
    return await wait_healthy(deployment, cluster, note=note)


async def set_maintenance(
    deployment: Deployment, cluster: Cluster, wanted: Literal["on", "off"], by: Contact, note: Note
) -> PacemakerState:
    """Set ``maintenance-mode`` through the contact ``by``; return the state once it is on, or all is healthy."""
    if by.state.maintenance != (wanted == "on"):
        await by.machine.run(["pcs", "property", "set", f"maintenance-mode={str(wanted == 'on').lower()}"])
    if wanted == "off":
        return await wait_healthy(deployment, cluster, note=note)
    what = f"{cluster.name} in maintenance"
    return await wait_for(deployment, cluster, lambda seen: "" if seen.maintenance else "not yet", what, note)


def _find_stopped_proxy_vip(state: PacemakerState) -> str:
    return next((f"{vip.name} is not started" for vip in state.vips if vip.role == "proxy" and not vip.nodes), "")


def left_on(state: PacemakerState, node: str) -> str:
    """Return what a node in standby still has, or what isn't served elsewhere; empty if nothing. Pure."""
    if not state.node(node).standby:
        return "not in standby yet"
    for instance in state.instances:
        copy = instance.copy(node)
        if copy is not None and copy.role != "stopped":
            return f"{instance.name} is {copy.role} on {node}"
        if instance.writable_primary is None:
            return f"{instance.name} has no primary that accepts writes"
    for vip in state.vips:
        if node in vip.nodes:
            return f"{vip.name} is on {node}"
        if len(vip.nodes) != 1:
            return f"{vip.name} is on {len(vip.nodes)} nodes"
    return ""


async def wait_for(
    deployment: Deployment, cluster: Cluster, missing: Callable[[PacemakerState], str], what: str, note: Note
) -> PacemakerState:
    """Wait until ``missing`` finds nothing in the cluster's state, as long as its servers make progress."""

    def list_missing(state: PacemakerState) -> list[str]:
        text = missing(state)
        note(text)
        return [text] if text else []

    return await wait_for_state(
        deployment, cluster, observe, list_missing, what=what, deadline_s=HEALTHY_S, interval_s=0.3
    )
