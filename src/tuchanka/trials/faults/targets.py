"""What a fault hits: from what was asked for (a role, a node, a site, a cluster) to machines. Pure."""

from collections.abc import Mapping
from random import Random

from tuchanka.base.errors import DeploymentError, InputError, UnknownName
from tuchanka.cluster.deployment.model import Lab
from tuchanka.services import registry
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology
from tuchanka.trials.faults.fault import Fault, Scope, Target

ROLES = ("primary", "standby", "random")


def kind_of(topology: Topology, name: str) -> Scope:
    """Return what ``name`` is: witness, service (machine), site, cluster or node; else raise ``UnknownName``."""
    sites = [site.name for site in topology.sites]
    clusters = [cluster.name for cluster in topology.clusters]
    if topology.witness is not None and name == topology.witness.name:
        return "witness"
    if any(name == machine.name for machine in topology.services):
        return "service"
    if name in sites:
        return "site"
    if name in clusters:
        return "cluster"
    machines = [machine.name for machine in topology.machines]
    if name not in machines:
        raise UnknownName("machine, site or cluster", name, [*machines, *sites, *clusters])
    return "node"


def check_target(fault: Fault, topology: Topology, name: str) -> None:
    """Refuse a target of the wrong kind. A fault of a node takes any kind: a site or a cluster is all its nodes.

    Raises:
        InputError: the fault acts on something else.
        UnknownName: the topology has nothing of that name.
    """
    kind = kind_of(topology, name)
    if fault.scope in {"node", kind}:
        return
    hosts = registry.machines_for(fault.name, topology)
    if fault.scope == "service" and name in hosts:
        return
    acts, fitting = {
        "site": ("a site", [site.name for site in topology.sites]),
        "cluster": ("a cluster", [cluster.name for cluster in topology.clusters]),
        "witness": ("the witness", [topology.witness.name] if topology.witness else []),
        "service": ("a machine for services", list(hosts)),
    }[fault.scope]
    hint = f"choose from: {', '.join(fitting) or 'none'}"
    raise InputError(f"acts on {acts}, and {name} is a {kind}", where=fault.name, hint=hint)


def unfit(fault: Fault, topology: Topology, cluster: Cluster) -> str:
    """Return why the fault can't be tried on the cluster, whatever its target; empty if it can."""
    if fault.scope == "witness" and not (cluster.witness and topology.witness):
        return f"{cluster.name} has no witness"
    if fault.stack not in {None, cluster.stack}:
        return f"{cluster.name} runs on {cluster.stack.capitalize()}, not {str(fault.stack).capitalize()}"
    if service := registry.needed_by(fault.name, topology):
        return f"the topology has no {service}"
    return fault.unfit(cluster)


def resolve(
    fault: Fault,
    topology: Topology,
    cluster: Cluster,
    instance_name: str,
    wanted: str,
    roles: Mapping[str, str],
    random: Random,
) -> str:
    """Return the name of what the fault is to hit: a node, a site, a cluster …, as its scope wants it.

    ``wanted`` is ``primary``, ``standby``, ``random`` (any node that keeps the instance), or a name: of a node, or of
    a site. What is smaller than the fault's scope stands for what it belongs to: a fault of sites that is to hit the
    primary hits the primary's site. ``roles`` maps a node to the role that was seen there (``primary``, ``standby``).

    Raises:
        UnknownName: there is nothing of that name in the cluster.
        DeploymentError: no node has the role.
    """
    if fault.scope == "cluster":
        return cluster.name
    if fault.scope == "witness":
        if topology.witness is None or not cluster.witness:
            raise InputError("acts on the witness, and the cluster has none", where=f"{fault.name}, {cluster.name}")
        return topology.witness.name
    if fault.scope == "service":
        hosts = registry.machines_for(fault.name, topology)
        if not hosts:
            raise InputError("acts on a machine for services, and the topology has none", where=fault.name)
        return wanted if wanted in hosts else hosts[0]
    if wanted in {node.site for node in cluster.nodes}:
        return wanted
    if fault.role is not None and wanted in ROLES:
        wanted = fault.role
    node = cluster.node(_node(cluster, instance_name, wanted, roles, random))
    return node.site if fault.scope == "site" else node.name


def _node(cluster: Cluster, instance: str, wanted: str, roles: Mapping[str, str], random: Random) -> str:
    """Return the node for ``wanted``: a node's name as it is, or for a role a random node that has that role.

    ``roles`` maps nodes to roles; "random" matches each node of the instance. Raise ``DeploymentError`` if none
    matches.
    """
    if wanted not in ROLES:
        return wanted
    candidates = [name for name in cluster.instance(instance).nodes if wanted in {"random", roles.get(name)}]
    if not candidates:
        raise DeploymentError(
            f"{instance} has no {wanted}", where=cluster.name, hint="run 'tuchanka status' for details"
        )
    return random.choice(candidates)


def machines_of(topology: Topology, cluster: Cluster | None, scope: Scope, target: str) -> tuple[str, ...]:
    """Return the names of the machines that a target stands for, in the topology's order.

    A site stands for the cluster's nodes there; with no cluster for every machine there, the witness too.

    Raises:
        UnknownName: there is nothing of that name.
    """
    if scope == "witness" or (topology.witness is not None and target == topology.witness.name):
        return (topology.machine(target).name,)
    match kind_of(topology, target):
        case "site":
            among = topology.machines if cluster is None else cluster.nodes
            return tuple(machine.name for machine in among if machine.site == target)
        case "cluster":
            return tuple(node.name for node in topology.cluster(target).nodes)
        case _:
            return (topology.machine(target).name,)


def make_target(
    lab: Lab,
    cluster: Cluster | None,
    instance: Instance | None,
    fault: Fault | None,
    name: str,
    primary: str | None,
) -> Target:
    """Return the ``Target`` of a fault: the lab's existing machines for the node, site or cluster ``name``.

    ``name`` must have passed ``resolve`` or ``check_target``; a ``fault`` of ``None`` means any fault. ``cluster``
    defaults to that of ``name``; a site or a machine that is no node belongs to all clusters. ``instance`` is the
    instance that a trial measures, and ``primary`` its primary's node. Raise ``DeploymentError`` if none of the
    machines exists.
    """
    if cluster is None:
        match kind_of(lab.topology, name):
            case "node":
                cluster = lab.topology.cluster_of(name)
            case "cluster":
                cluster = lab.topology.cluster(name)
    every = machines_of(lab.topology, cluster, fault.scope if fault else "node", name)
    names = [machine for machine in every if lab.made(machine)]
    if not names:
        hint = "create it with 'tuchanka up'"
        raise DeploymentError("has not been created yet", where=name, hint=hint, code="not-created")
    return Target(lab, name, tuple(lab.machine(name) for name in names), cluster, instance, primary)
