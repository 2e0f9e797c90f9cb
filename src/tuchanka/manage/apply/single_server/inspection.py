"""The single servers' part of a plan: reads them, and compares the other nodes with them. Nothing is changed."""

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError, Problem
from tuchanka.base.sections import read_sections, side_by_side
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.inherited import read_inheritance
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.shared_state import server_of
from tuchanka.machines.base import Node
from tuchanka.machines.systems import system_of
from tuchanka.manage.apply import outside_replicas
from tuchanka.manage.apply.planning.model import Plan, Takeover, as_warnings
from tuchanka.manage.apply.single_server import conflicts
from tuchanka.manage.apply.single_server.access import list_standbys
from tuchanka.manage.apply.single_server.exchange import is_handed_over
from tuchanka.manage.apply.single_server.settings import derive_inheritance, list_changes
from tuchanka.manage.apply.single_server.standbys import has_replica, is_copy_begun
from tuchanka.node.postgres.long_work import run_long
from tuchanka.postgres.single_server import SingleServer, find_ports, read_single_server
from tuchanka.topology.inheritance import FOR_REWIND
from tuchanka.topology.instance import Instance
from tuchanka.topology.single_server import Inheritance, NodeReplica
from tuchanka.topology.types import Topology

LOOK_S = 60.0


@dataclass(frozen=True, slots=True)
class Sources:
    """The ``servers`` that are to be taken over, and the ``records`` of all instances, by the instance's name.

    ``replicas`` has the servers that still run with their own files on each instance's other nodes.
    """

    servers: Mapping[str, SingleServer]
    records: Mapping[str, Inheritance]
    obstacles: tuple[Problem, ...]
    replicas: Mapping[str, Mapping[str, SingleServer]]


async def read_source(
    topology: Topology, instance: Instance, replicas: Mapping[str, NodeReplica], prefixed_cluster: str
) -> tuple[SingleServer, Inheritance]:
    """Read the standalone server on ``data_from``; return it and the record of what the instance inherits.

    The record includes ``replicas`` (node → existing replica) without their slots, and ``prefixed_cluster``, the
    cluster whose role names get a prefix, if any. This raises if the server can't be read.
    """
    cluster = topology.cluster_with_instance(instance.name)
    server = await read_single_server(
        system_of(topology), server_of(topology, str(instance.data_from)), instance.port
    )
    of_stack = configuration_of(cluster).server_settings(cluster, replace(instance, settings={}))
    record = derive_inheritance(server, instance, needs_hints=of_stack.get(FOR_REWIND) == "on")
    slots = tuple(slot for slot in record.slots if all(slot != replica.slot for replica in replicas.values()))
    return server, replace(record, slots=slots, replicas=replicas, prefixed_cluster=prefixed_cluster)


async def _read_replicas(
    deployment: Deployment, instance: Instance, earlier: Inheritance | None
) -> tuple[dict[str, SingleServer], dict[str, NodeReplica]]:
    """Read the existing replicas of a standalone server on the instance's other nodes.

    Return node → the replica's state, and node → its name and slot. A replica that is already taken over is only in
    the second mapping, with its entry from the ``earlier`` record.
    """
    servers, records = {}, {}
    for node in list_standbys(instance):
        machine = server_of(deployment.topology, node)
        if is_copy_begun(deployment, instance, node):
            if earlier and node in earlier.replicas:
                records[node] = earlier.replicas[node]
        elif instance.port in await find_ports(machine):
            servers[node] = await read_single_server(system_of(deployment.topology), machine, instance.port)
            records[node] = NodeReplica(servers[node].name, servers[node].running["primary_slot_name"])
    return servers, records


async def read_sources(deployment: Deployment, existing: Collection[str]) -> Sources:
    """Read the standalone servers (``data_from``) that new instances take over, with their replicas.

    Instances that are ``existing`` or already handed over keep their stored records. Errors become obstacles.
    """
    topology = deployment.topology
    servers, records, obstacles = {}, read_inheritance(deployment.folder), []
    replicas = {}
    for cluster in topology.clusters:
        is_running = any(instance.name in existing for instance in cluster.instances)
        for instance in (instance for instance in cluster.instances if instance.name not in existing):
            record, source = records.pop(instance.name, None), instance.data_from
            if record and is_running:  # a removed instance had this name, and its record names the cluster's roles
                records[f"{instance.name} (removed)"] = record
            if source is None:
                continue
            if is_running or source not in instance.nodes:
                hint = "set data_from only in a new cluster, to a node of the instance"
                obstacles.append(Problem(source, f"{instance.name} can't take over a server there", hint))
                continue
            try:
                if record and await is_handed_over(deployment.machine(source), record):
                    records[instance.name] = record
                else:
                    replicas[instance.name], known = await _read_replicas(deployment, instance, record)
                    prefixed = "" if record and not record.prefixed_cluster else cluster.name
                    servers[instance.name], records[instance.name] = await read_source(
                        topology, instance, known, prefixed
                    )
            except (DeploymentError, MachineError, DeadlineExceeded) as error:
                obstacles.append(Problem(error.where or source, error.what, error.hint))
    return Sources(servers, records, tuple(obstacles), replicas)


async def add_takeovers(deployment: Deployment, sources: Sources, plan: Plan) -> Plan:
    """Return the plan with the takeover of each standalone server in ``sources``, its obstacles and warnings.

    The deployment's topology must already include the settings that it inherits from these servers.
    """
    topology, obstacles, warnings = deployment.topology, [*sources.obstacles], list[Problem]()
    takeovers = []
    for name, server in sources.servers.items():
        instance = topology.cluster_with_instance(name).instance(name)
        node = str(instance.data_from)
        rendered = outside_replicas.derive_settings(topology, instance, node)
        obstacles += conflicts.find_server_obstacles(topology, instance, server)
        obstacles += conflicts.find_slot_obstacles(node, server, rendered)
        try:
            obstacles += await compare_other_nodes(deployment, instance, server, is_installed=False)
            joining = {other: replica.application_name for other, replica in sources.replicas[name].items()}
            outside = await outside_replicas.find_replicas(deployment, instance, [node, *joining], joining=joining)
            obstacles += outside_replicas.check_limits(instance, outside, server.running, rendered)
            warnings += outside_replicas.list_warnings(instance, outside)
        except (MachineError, DeadlineExceeded) as error:
            obstacles.append(Problem(error.where or node, error.what, error.hint))
        warnings += conflicts.list_warnings(topology, instance, server)
        unchanged = (*_describe_kept(instance, server, sources.records[name]),)
        takeovers.append(_describe_takeover(topology, instance, node, server, unchanged))
        for other, replica in sources.replicas[name].items():
            unfit = [*conflicts.find_replica_obstacles(topology, instance, server, other, replica)]
            obstacles += unfit
            if not unfit:
                warnings += conflicts.list_replica_warnings(server, other, replica)
                unchanged = (f"data directory: {replica.data}, as the standby, without a new copy",)
                takeovers.append(_describe_takeover(topology, instance, other, replica, unchanged))
    return replace(
        plan,
        obstacles=(*dict.fromkeys((*obstacles, *plan.obstacles)),),
        warnings=(*plan.warnings, *as_warnings(warnings)),
        takeovers=tuple(takeovers),
        inheritance=sources.records,
    )


def _describe_takeover(
    topology: Topology, instance: Instance, node: str, server: SingleServer, unchanged: tuple[str, ...]
) -> Takeover:
    """Return the plan's entry for a server that joins the cluster: the ``unchanged`` lines, and changed settings."""
    changed = (
        f"{change.name}: {change.current or 'unset'} → {change.becomes or 'unset'} ({change.reason})"
        for change in list_changes(server, instance, outside_replicas.derive_settings(topology, instance, node))
    )
    return Takeover(instance.name, node, f"{server.version}/{server.name}", unchanged, (*changed,))


def _describe_kept(instance: Instance, server: SingleServer, record: Inheritance) -> Iterator[str]:
    """Yield the plan's lines on what a standalone server keeps when it becomes a cluster: data, settings, slots."""
    inherited = instance.inherited.settings if instance.inherited else {}
    lists: dict[str, Iterable[str]] = {
        "data directory": (server.data,),
        "tablespaces": server.tablespaces,
        "settings": (name for name, value in inherited.items() if server.configured.get(name) == value),
        "rules": (f"{len(server.hba)} of pg_hba.conf", f"{len(server.ident)} of pg_ident.conf"),
        "slots": (slot.name for slot in conflicts.list_kept_slots(instance, server)),
        "extensions": server.extensions,
        "packages for all nodes": (name.format(record.version) for name in record.packages),
    }
    yield from (f"{title}: {text}" for title, items in lists.items() if (text := ", ".join(items)))


async def compare_other_nodes(
    deployment: Deployment, instance: Instance, server: SingleServer, *, is_installed: bool
) -> list[Problem]:
    """Return what keeps the instance's other nodes from copying the standalone ``server``, or from serving it.

    Their free space is checked only before they are installed (``is_installed``).
    """
    checks = conflicts.list_node_checks(deployment.topology, instance, server)

    async def read_facts(node: str) -> dict[str, str]:
        done = await ask(deployment.machine(node), side_by_side(checks), timeout=LOOK_S)
        return dict.fromkeys(checks, "") | read_sections(done.stdout)

    facts = dict(zip(instance.nodes, await together(*map(read_facts, instance.nodes)), strict=True))
    source = facts.pop(str(instance.data_from))
    empty = [node for node in facts if not (is_copy_begun(deployment, instance, node) or has_replica(instance, node))]
    obstacles = list[Problem]()
    for node, node_facts in facts.items():
        obstacles += conflicts.compare_nodes(server, source, node, node_facts)
    if empty and not is_installed:
        sizes = await _measure_sizes(deployment.machine(str(instance.data_from)), server)
        obstacles += (obstacle for node in empty for obstacle in conflicts.check_room(node, facts[node], sizes))
    return obstacles


async def _measure_sizes(machine: Node, server: SingleServer) -> list[int]:
    """Return the bytes of the data directory without its WAL, and of each tablespace; files may vanish meanwhile."""
    script = (
        f'du -sbD --exclude=pg_wal "$1"; shift; for path; do du -sbc "$path"/PG_{server.version}_* | tail -n 1; done'
    )
    argv = ["sh", "-c", script, "du", server.data, *server.tablespaces]
    return [
        int(line.split()[0]) for line in (await run_long(machine, argv, what="du", check=False)).stdout.splitlines()
    ]
