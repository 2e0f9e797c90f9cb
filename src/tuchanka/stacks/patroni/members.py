"""Who is in a running cluster: the contract's ``Members``.

Source: etcd, "Runtime reconfiguration". Its members change one at a time, so that any two majorities overlap.
"""

import json
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.system_paths import PATHS
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node, make_ready
from tuchanka.services.base import ETCD_KEY, PATRONI_CA, PATRONI_CERTIFICATE
from tuchanka.stacks.common import instance as instances
from tuchanka.stacks.patroni import operate, revocation
from tuchanka.stacks.patroni.names import (
    AS_ETCD_CLIENT,
    CLIENT_PORT,
    ETCD,
    ETCD_DATA,
    ETCDCTL,
    NAMESPACE,
    PEER_PORT,
    SECRETS,
    InstanceNames,
    instances_on,
    members,
    patroni_clusters,
)
from tuchanka.stacks.patroni.render import etcd_files
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

DEAD_S = 15.0
# Patroni writes the same when it takes a server over.
INCLUDE = """
echo "include 'postgresql.base.conf'" > "$1/postgresql.conf"
"""
# Arguments: the endpoint of a member that goes, and the id of one that stays. Only the leader takes that order.
GIVE_UP_THE_LEAD = """
lead=$(etcdctl --endpoints="$1" endpoint status | awk -F ', ' '{ print $5 }')
[ "$lead" != true ] || etcdctl --endpoints="$1" move-leader "$2"
"""


def refusal(was: Cluster, now: Cluster) -> tuple[str, str] | None:
    """Return no (reason, hint) against changing the nodes from ``was`` to ``now``: the lint ensures etcd's quorum."""
    return None


async def make_instance(deployment: Deployment, instance: Instance) -> None:
    """Create all copies of a new instance, and delete etcd's keys of any earlier instance of that name."""
    for node in map(deployment.machine, instance.nodes):
        await node.run(["sh", "-ec", INCLUDE, "include", instance.paths.config], user="postgres")
    await instances.setup(deployment, instance)
    cluster = deployment.topology.cluster_with_instance(instance.name)
    by, _ = await _known(deployment, cluster)
    await by.run([*ETCDCTL, "del", "--prefix", f"{NAMESPACE}{InstanceNames(instance).scope}/"])


async def release(deployment: Deployment, instance: Instance, node: str) -> None:
    """Stop the instance's Patroni and PostgreSQL on a node that loses its copy, and release its VIP there."""
    await operate.stop_copies(deployment.machine(node), [instance])


async def regroup(deployment: Deployment, cluster: Cluster, coming: Sequence[str], going: Sequence[str]) -> None:
    """Add and remove etcd members until they are those of the topology; ``coming`` and ``going`` are unused.

    etcd takes no new member while one is dead, so dead members are removed first, and the others last. Safe to
    repeat. Patroni is not started.
    """
    await together(*map(make_ready, deployment.machines_of((cluster,))))
    wanted = {
        str(member.address): deployment.machine(member.name) for member in members(deployment.topology, cluster)
    }
    by, known = await _known(deployment, cluster)
    for address in sorted(known.keys() - wanted.keys()):
        if await _is_dead(by, address):
            await _remove(by, known.pop(address))
    lacking = [address for address in wanted if address not in known or await _is_dead(by, address)]
    for address in sorted(lacking, key=lambda address: address not in known):
        await wanted[address].put(etcd_files(deployment.topology, wanted[address].name))
        await revocation.give_revocations(deployment, cluster, wanted[address])
        await operate.replace_member(deployment, cluster, by, wanted[address])
    by, known = await _known(deployment, cluster)
    successor = known[str(deployment.topology.machine(by.name).address)]
    for address in sorted(known.keys() - wanted.keys()):
        await by.run(["sh", "-ec", AS_ETCD_CLIENT + GIVE_UP_THE_LEAD, "lead", f"{address}:{CLIENT_PORT}", successor])
        await _remove(by, known[address])
    topology = deployment.topology
    voting = {member.name for other in patroni_clusters(topology) for member in members(topology, other)}
    names = [node.name for node in cluster.nodes] + ([topology.witness.name] if topology.witness else [])
    for name in (name for name in names if name not in voting and deployment.made(name)):
        with suppress(MachineError, DeadlineExceeded):  # etcd has forgotten it, and it may be off for good
            await end_etcd(deployment.machine(name))


async def _known(deployment: Deployment, cluster: Cluster) -> tuple[Node, dict[str, str]]:
    """Wait for a healthy etcd member of the topology; return its machine, and address → ID of all members."""

    async def ask() -> tuple[Node, dict[str, str]] | None:
        for machine in (deployment.machine(member.name) for member in members(deployment.topology, cluster)):
            done = await machine.run([*ETCDCTL, "--write-out=json", "member", "list"], check=False)
            if not done.status and await _is_healthy(machine, "127.0.0.1"):
                return machine, read_members(done.stdout)
        return None

    hint = f"run 'tuchanka up {cluster.name}' to repair etcd"
    return await wait_until(ask, deadline_s=operate.START_S, interval_s=1, what="a quorum of etcd", hint=hint)


def read_members(listed: str) -> dict[str, str]:
    """Return address → hexadecimal member id, from the JSON of ``etcdctl member list``. Pure."""
    return {
        member["peerURLs"][0].partition("://")[2].removesuffix(f":{PEER_PORT}"): f"{member['ID']:x}"
        for member in json.loads(listed)["members"]
    }


async def _is_healthy(by: Node, address: str) -> bool:
    command = [*ETCDCTL, f"--endpoints={address}:{CLIENT_PORT}", "endpoint", "health"]
    return not (await by.run(command, check=False)).status


async def _is_dead(by: Node, address: str) -> bool:
    """Say whether the etcd member at ``address``, asked from ``by``, stays unhealthy for longer than an election."""
    try:
        await wait_until(partial(_is_healthy, by, address), deadline_s=DEAD_S, interval_s=1, what="etcd's answer")
    except DeadlineExceeded:
        return True
    return False


async def _remove(by: Node, member: str) -> None:
    await operate.change_members(by, [*ETCDCTL, "member", "remove", member], "etcdctl member remove")


async def end_etcd(machine: Node) -> None:
    """Stop and disable etcd on a machine, and delete its data."""
    script = f"! systemctl cat {ETCD} > /dev/null 2>&1 || systemctl disable --quiet --now {ETCD}"
    await machine.run(["sh", "-ec", f"{script}; rm -rf {ETCD_DATA}/member", "etcd"], timeout=operate.STOP_S)


async def dismiss(cluster: Cluster, node: Node) -> None:
    """Stop Patroni, PostgreSQL and etcd on a removed node, and delete etcd's data and the passwords."""
    await operate.stop_copies(node, instances_on(cluster, node.name))
    await end_etcd(node)
    await node.run(["sh", "-c", f"rm -f {SECRETS} {PATHS.home}/[0-9][0-9]-*.pgpass"])


async def move_vote(
    deployment: Deployment, cluster: Cluster, witness: Node, write_voters: Callable[[], Awaitable[None]]
) -> None:
    """Add the topology's witness to etcd, and remove the former witness, whose ID etcd never admits again.

    ``write_voters`` writes the members' new configuration files.
    """
    await write_voters()
    await regroup(deployment, cluster, (), ())
    await witness.run(["sync", "--file-system", "/etc"])


async def dismiss_witness(deployment: Deployment, witness: Node) -> None:
    """Stop etcd on a former witness, and remove its data, its configuration and its key."""
    await end_etcd(witness)
    files = etcd_files(deployment.topology, witness.name)
    await witness.run(["rm", "-f", ETCD_KEY, PATRONI_CA, PATRONI_CERTIFICATE, *files])
