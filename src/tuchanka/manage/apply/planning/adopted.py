"""The plan for an adopted cluster, whose files tuchanka did not write: only keys and settings are compared."""

from collections.abc import Iterator, Mapping

from tuchanka.base.waiting import both
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.manage.adopt.survey import topology_now
from tuchanka.manage.apply.planning.compare import describe_override, describe_running_value, mask_secrets
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.plan import find_primaries, list_unseen_servers, observe_machines
from tuchanka.manage.apply.planning.server import CONFIGURED, Server
from tuchanka.manage.apply.planning.wanted import Wanted
from tuchanka.topology.differ import differences
from tuchanka.topology.types import Instance, Topology
from tuchanka.topology.values import SECRET_NAME, is_setting


def describe_key_drift(now: Topology, topology: Topology) -> tuple[str, ...]:
    """Return a line for each key, other than a setting, that the servers have otherwise than the topology. Pure."""
    return tuple(
        line.replace(": was ", ": is ", 1).replace(", is now ", ", wanted ", 1)
        for line in differences(now, topology)
        if ".settings." not in line.partition(": ")[0]
    )


async def compare_adopted(servers: Deployment) -> tuple[Topology, Plan]:
    """Return the topology that ``adopt`` would write now, and how it and each running server differ from the file.

    Raises:
        TuchankaError: a cluster can't be read.
    """
    topology = servers.topology
    nodes = [
        Wanted(node.name, {}, {}, (), {}, SECRET_NAME) for cluster in topology.clusters for node in cluster.nodes
    ]
    now, (seen, silent) = await both(topology_now(topology), observe_machines(servers, topology, nodes))
    found: list[Difference] = []
    for instance in (instance for cluster in topology.clusters for instance in cluster.instances):
        running = {
            node: shown.servers[instance.name] for node, shown in seen.items() if instance.name in shown.servers
        }
        found += compare_adopted_settings(instance, running)
    unseen = tuple(list_unseen_servers(topology, seen))
    return now, Plan(describe_key_drift(now, topology), tuple(found), {}, find_primaries(seen), silent, unseen)


def compare_adopted_settings(instance: Instance, servers: Mapping[str, Server]) -> Iterator[Difference]:
    """Yield each setting that differs from the topology on a server, now or after a reload. Pure.

    A topology says nothing of defaults, nor of what ``settings`` can't have.
    """
    for node, server in servers.items():
        for name, setting in sorted(server.settings.items()):
            value = instance.settings.get(name)
            if value is None and not is_setting(name, setting.value):
                continue
            goal = setting.default if value is None else value
            runs = setting.runs_with(goal) or (value is None and setting.source not in CONFIGURED)
            lines = [] if runs else [describe_running_value(setting, value)]
            last = next((line for line in reversed(server.lines) if line.name == name), None)
            is_right = last is not None and setting.means_the_same(last.value, goal)
            if last and not is_right and not (runs and setting.runs_with(last.value)):
                lines.insert(0, describe_override(last.file, name, last.value))
            if lines:
                yield Difference(
                    node,
                    "setting",
                    name,
                    "pending" if is_right else "adopted",
                    "restart" if not runs and setting.context == "postmaster" else "reload",
                    tuple(map(mask_secrets, lines)),
                    instance.name,
                    direction=setting.direction(value),
                )
