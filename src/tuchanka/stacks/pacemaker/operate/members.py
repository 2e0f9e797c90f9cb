"""Who is in a running cluster, and what a server needs for that: the contract's ``Members``.

Sources: corosync.conf(5) on what a reload takes; Pacemaker Administration, "Cluster Nodes".
"""

from collections.abc import Iterator, Sequence
from pathlib import PurePosixPath
from typing import Literal

from tuchanka.base.system_paths import list_environments
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.configuration import Needs
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node, make_ready
from tuchanka.machines.systems import system_of
from tuchanka.machines.systems.system import PAF, PAF_PACKAGE
from tuchanka.node.crm import CIB
from tuchanka.node.pair.corosync import QNETD_PORT
from tuchanka.node.pair.firewall import COROSYNC_PORT
from tuchanka.node.postgres.identity import forget_identifier
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.stacks.common import instance as instances
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.observe.readiness import COROSYNC
from tuchanka.stacks.pacemaker.operate.control import START_S, join_node, stop_node, wait_healthy
from tuchanka.stacks.pacemaker.operate.setup import (
    CLIENT,
    SERVER,
    WORK,
    enroll_nodes,
    enroll_strangers,
    find_strangers,
    find_witness,
    has_certificates,
    install_qnetd,
    revoke_earlier_certificates,
)
from tuchanka.stacks.pacemaker.render.files import COROSYNC_KEY
from tuchanka.stacks.pacemaker.render.helpers import FOLDER
from tuchanka.stacks.pacemaker.render.role_checks import list_checked
from tuchanka.topology.endpoint import list_callers
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.network import ROLE_CHECK_OFFSET
from tuchanka.topology.remarks import instance_key
from tuchanka.topology.types import Cluster, Topology

RELOAD = "corosync-cfgtool -R"
QDEVICE, QNETD = "corosync-qdevice", "corosync-qnetd"
# Debian's package begins with a cluster of one node, which is none.
NODE_TAKEN = f"""\
[ "$(grep -s '^[^#]*ring0_addr' {COROSYNC} | wc -l)" -gt 1 ] && echo "it has the corosync.conf of a cluster"
grep -qs '<primitive' {CIB} && echo "it has a CIB with resources"
systemctl is-active --quiet corosync && echo "Corosync runs there"
"""
WITNESS_TAKEN = f"""\
systemctl is-active --quiet {QNETD} && ! grep -qs heartbeat_interval_min {" ".join(list_environments(QNETD))} &&
    echo "{QNETD} runs there with other options than these clusters need"
"""


def needs(topology: Topology, cluster: Cluster, machine: str) -> Needs:
    """Return the packages that a node or the witness needs, and a check that no other cluster uses the machine."""
    known = system_of(topology).packages
    if all(node.name != machine for node in cluster.nodes):
        return Needs(known.stacks["pacemaker"].witness, WITNESS_TAKEN)
    packages = (*known.stacks["pacemaker"].node, *(known.for_fencing(topology) if cluster.fencing.devices else ()))
    packages += (f"{PAF_PACKAGE}|{PAF}",) if topology.helpers.stock else ()
    return Needs(packages, NODE_TAKEN, watchdog=cluster.fencing.watchdog)


def list_ports(topology: Topology, cluster: Cluster, machine: str) -> Iterator[Port]:
    """Yield the port of corosync-qnetd on the witness, and on a node those of Corosync and the role checks."""
    nodes = tuple(node.name for node in cluster.nodes)
    if machine not in nodes:
        yield Port(QNETD_PORT, QNETD, nodes)
        return
    yield Port(COROSYNC_PORT, "Corosync", nodes, protocol="udp")
    bind: Literal["any", "address"] = "address"
    if has_two_networks(cluster):
        bind = "any"
        yield Port(COROSYNC_PORT + 1, "Corosync's second link", nodes, protocol="udp", is_on_client_network=True)
    for instance in list_checked(cluster, machine):
        number, key = instance.port + ROLE_CHECK_OFFSET, f"{instance_key(cluster, instance)}.port"
        yield Port(number, "the role check", list_callers(instance), (), key, instance.name, bind=bind)


def list_paths(topology: Topology, cluster: Cluster, machine: str) -> Iterator[OwnedPath]:
    """Yield the keys and certificates of Corosync, and the state of Corosync, Pacemaker and the agent."""
    if all(node.name != machine for node in cluster.nodes):
        yield OwnedPath(SERVER, "the certificates of the quorum device")
        return
    yield OwnedPath(COROSYNC_KEY, "Corosync's key", "installed")
    yield OwnedPath(f"{CLIENT}/nssdb", "the certificates of the quorum device")
    for path in ("/var/lib/corosync", "/run/corosync*", str(PurePosixPath(CIB).parents[1]), "/run/resource-agents"):
        yield OwnedPath(path, "the cluster's state")
    yield OwnedPath(WORK, "the scripts that configure the cluster")
    yield OwnedPath(FOLDER, "the files of the resource agent", "reserved")


def refusal(was: Cluster, now: Cluster) -> tuple[str, str] | None:
    """Return (problem, hint) if the nodes that stay would lose quorum in a membership change; else ``None``.

    The quorum device withholds its vote while it learns of the change.
    """
    staying = len({node.name for node in was.nodes} & {node.name for node in now.nodes})
    regroups = was.witness != now.witness or not staying == len(was.nodes) == len(now.nodes)
    if regroups and any(2 * staying <= len(cluster.nodes) + cluster.witness for cluster in (was, now)):
        what = f"the {staying} remaining nodes would lose quorum during the change"
        return what, "add, remove or replace one node per apply, and use a witness only with an even number of nodes"
    return None


async def make_instance(deployment: Deployment, instance: Instance) -> None:
    """Create all copies of a new instance, after removing any system identifier recorded under its name."""
    await together(*(forget_identifier(deployment.machine(node), instance.name) for node in instance.nodes))
    await instances.setup(deployment, instance)


async def release(deployment: Deployment, instance: Instance, node: str) -> None:
    """Delete the recorded system identifier of a copy that leaves the node; Pacemaker has stopped it already."""
    await forget_identifier(deployment.machine(node), instance.name)


async def is_witness_trusted(deployment: Deployment, cluster: Cluster) -> bool:
    """Say whether the witness, if there is one, has its certificates, and every node knows their authority."""
    if deployment.topology.witness is None:
        return True
    witness = deployment.machine(deployment.topology.witness.name)
    return await has_certificates(witness) and not await find_strangers(witness, deployment.nodes(cluster))


async def admit(deployment: Deployment, cluster: Cluster, machine: str) -> None:
    """Enroll the nodes that lack the witness's certificate; if ``machine`` is the witness, also reconnect them."""
    if witness := find_witness(deployment, cluster):
        if machine == witness.name and not await has_certificates(witness):
            await witness.run(["systemctl", "stop", QNETD])
            await install_qnetd(witness, anew=True)
        await enroll_strangers(witness, deployment.nodes(cluster), cluster)
        for node in deployment.nodes(cluster) if machine == witness.name else ():
            await node.run(["systemctl", "try-restart", QDEVICE], timeout=START_S)


async def renew_witness(deployment: Deployment, cluster: Cluster, *, is_shared: bool) -> None:
    """Replace the quorum device's certificates once the cluster is healthy; keep the CA if it ``is_shared``."""
    assert deployment.topology.witness  # noqa: S101 - the cluster has a witness
    witness, nodes = deployment.machine(deployment.topology.witness.name), deployment.nodes(cluster)
    await wait_healthy(deployment, cluster)
    if not is_shared:  # the running server keeps the files that it has opened
        await install_qnetd(witness, anew=True)
    await enroll_nodes(witness, nodes, cluster)
    if is_shared:
        await revoke_earlier_certificates(witness, cluster)
    else:
        await witness.run(["systemctl", "restart", QNETD], timeout=START_S)
    await together(*(node.run(["systemctl", "try-restart", QDEVICE], timeout=START_S) for node in nodes))


async def regroup(deployment: Deployment, cluster: Cluster, coming: Sequence[str], going: Sequence[str]) -> None:
    """Reload Corosync's node list, start the ``coming`` nodes, and remove the ``going`` nodes; safe to repeat."""
    staying = [node for node in deployment.nodes(cluster) if node.name not in coming]
    await together(*map(make_ready, deployment.machines_of((cluster,))))
    await admit(deployment, cluster, "")
    by = staying[0]
    await by.run(RELOAD.split())
    script = f"systemctl start {QDEVICE}" if cluster.witness else f"systemctl stop {QDEVICE}; rm -rf {CLIENT}/nssdb"
    for node in staying:
        await node.run(["sh", "-ec", script, QDEVICE], timeout=START_S)
    for name in coming:
        # Of a node that was to go.
        await by.run(["crm_attribute", "--node", name, "--name", "standby", "--delete"], check=False)
        await join_node(cluster, deployment.machine(name))

    async def have_joined() -> bool:
        state = await observe(deployment, cluster)
        return all(state.node(name).online for name in coming)

    await wait_until(have_joined, deadline_s=START_S, interval_s=0.5, what=f"{' and '.join(coming)} in the cluster")
    for name in going:
        await by.run(["crm_node", "--force", "--remove", name])


async def dismiss(cluster: Cluster, node: Node) -> None:
    """Stop the cluster stack on a removed node, and delete its corosync.conf, keys and CIB."""
    await stop_node(cluster, node)
    await node.run(["sh", "-c", f"rm -rf {COROSYNC} {COROSYNC_KEY} {CLIENT}/nssdb {CIB.removesuffix('.xml')}*"])
    await together(*(forget_identifier(node, instance.name) for instance in cluster.instances))
