"""Patroni's part in ``data_from`` and ``hand-back``: see ``contract.single_server``.

Source: Patroni, "Convert a Standalone to a Patroni Cluster". Patroni must start on the primary first: beside a
running standby it exits while the DCS has no cluster.
"""

from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.base import Node
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.rewind import render_grants
from tuchanka.stacks.patroni import operate
from tuchanka.stacks.patroni.names import ETCD, ETCD_DATA, InstanceNames, instances_on, members
from tuchanka.stacks.patroni.render import REWIND
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

# Arguments: units, of which some may be missing.
DISABLE = """\
export SYSTEMCTL_SKIP_SYSV=1
for unit; do ! systemctl cat "$unit" > /dev/null 2>&1 || systemctl disable --quiet --now "$unit"; done
"""


def render_roles(deployment: Deployment, instance: Instance) -> str:
    """Return the statements that create the role by which Patroni rewinds."""
    role = instance.paths.rewind_role
    grants = render_grants(role)
    return f"create role {role} with login password '{deployment.secrets().services[REWIND]}';\n{grants}"


def is_release_too_old(instance: Instance, version_number: int) -> bool:
    """Return false: Patroni can take over any minor release of PostgreSQL."""
    return False


async def prepare_restart(deployment: Deployment, instance: Instance) -> None:
    """Do nothing before Patroni takes over a single server: commits wait for no standby until it names one."""


async def clear_node(node: Node, instance: Instance) -> None:
    """Do nothing on a node that leaves tuchanka's control: Patroni's state is deleted with etcd's data."""


def start_options(instance: Instance) -> str:
    """Return the postgres option that Patroni would set, so that it finds no reason to restart the server."""
    return f"-c cluster_name={InstanceNames(instance).scope}"


def name_slot(node: str) -> str:
    """Return the name of the replication slot that Patroni keeps for a node."""
    return node.replace("-", "_")


async def take_over(deployment: Deployment, cluster: Cluster, note: Note) -> None:
    """Start etcd, then Patroni on each primary, and the rest once that Patroni has the leader lock."""
    instances = [instance for instance in cluster.instances if instance.data_from]
    await operate.start_etcd(deployment, cluster, note)
    for instance in instances:
        await operate.enable(deployment.machine(str(instance.data_from)), [InstanceNames(instance).patroni])

    async def has_leaders() -> bool:
        state = await operate.observe(deployment, cluster)
        return all(state.instance(instance.name).primary for instance in instances)

    hint = "see 'journalctl -u patroni@*' on the single server's node, then run apply again"
    await wait_until(has_leaders, deadline_s=operate.START_S, interval_s=0.5, what="Patroni's leader lock", hint=hint)
    await operate.start(deployment, cluster, note)
    await operate.wait_healthy(deployment, cluster, note=note)
    for instance in instances:
        await together(*(_drop_copied_settings(deployment.machine(node), instance) for node in instance.nodes))


async def _drop_copied_settings(node: Node, instance: Instance) -> None:
    """Reload Patroni, and wait until it has dropped the settings that it copied from a running standby."""
    query = "select 1 from pg_settings where sourcefile !~ '/postgresql.conf$' and name = 'authentication_timeout';\n"

    async def has_reloaded() -> str:
        return (await psql(node, instance.port, query, programs=instance.paths.programs, check=False)).stdout

    await node.run(["systemctl", "reload", InstanceNames(instance).patroni])
    hint = f"see 'journalctl -u patroni@*' on {node.name}, then run apply again"
    await wait_until(has_reloaded, deadline_s=operate.START_S, interval_s=0.5, what="Patroni's reload", hint=hint)


async def let_go(deployment: Deployment, cluster: Cluster) -> None:
    """Stop vip-manager and Patroni, which leaves its server running in a pause; then remove etcd's cluster."""

    async def stop_patroni(node: Node) -> None:
        names = [InstanceNames(instance) for instance in instances_on(cluster, node.name)]
        checks = [f"vip-check@{name.scope}.timer" for name in names]
        units = (unit for name in names for unit in (name.guard, name.vip_manager, name.patroni, name.http_relay))
        await node.run(["sh", "-ec", DISABLE, "systemctl", *checks, *units], timeout=operate.START_S)

    await together(*map(stop_patroni, deployment.nodes(cluster)))
    voters = [deployment.machine(member.name) for member in members(deployment.topology, cluster)]
    await together(*map(retire_voter, voters))


async def retire_voter(machine: Node, *, is_witness: bool = False) -> None:
    """Stop and disable etcd on a node or the witness, and delete its data; ``is_witness`` makes no difference."""
    await machine.run(["sh", "-ec", f"{DISABLE}rm -rf {ETCD_DATA}/member", "etcd", ETCD], timeout=operate.START_S)


async def list_witnessed(witness: Node) -> set[str]:
    """Return no names of clusters that share the witness: an etcd member belongs to one cluster."""
    return set()
