"""The interface of the stack that keeps a cluster available, and the only way to reach a stack.

Each stack has a ``STACK`` in ``stacks/NAME/stack.py``. The modules beside this module declare its members by purpose.
"""

from collections.abc import Mapping
from importlib import import_module
from typing import Protocol, TypeVar

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import File
from tuchanka.cluster.contract.audit import Auditor
from tuchanka.cluster.contract.install import Installer
from tuchanka.cluster.contract.observe import Observer
from tuchanka.cluster.contract.operate import Operator
from tuchanka.cluster.contract.restore import Restorer
from tuchanka.cluster.deployment.machine_checks import render_observer_check
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.system import system_files
from tuchanka.cluster.state import ClusterState
from tuchanka.cluster.unknowns import find_start_unknowns, observe_until_known
from tuchanka.machines.systems.server_files import render_server_files
from tuchanka.node.events.rules import EventRule
from tuchanka.postgres.replica_files import render_replica_files
from tuchanka.services import registry
from tuchanka.topology.instance import Instance
from tuchanka.topology.traits import NAMES, StackName
from tuchanka.topology.types import Cluster, Topology

Part = TypeVar("Part")


class Stack(Observer, Installer, Operator, Restorer, Auditor, Protocol):
    """A whole stack. Each function raises ``TuchankaError`` if the cluster can't be reached, or doesn't comply."""


def require_part(part: Part | None, cluster: Cluster) -> Part:
    """Return an optional part of the cluster's stack, or raise ``DeploymentError`` if the stack lacks it."""
    if part is None:
        what = f"this operation is not supported on a {cluster.stack.capitalize()} cluster"
        hint = "see docs/setups.md#patroni for the supported operations"
        raise DeploymentError(what, where=cluster.name, hint=hint, code="unsupported")
    return part


def primary_of(roles: Mapping[str, str]) -> str | None:
    """Return the node with the primary, if there is exactly one."""
    primaries = [node for node, role in roles.items() if role == "primary"]
    return primaries[0] if len(primaries) == 1 else None


def find_standby_and_primary(cluster: Cluster, instance: Instance, roles: Mapping[str, str]) -> tuple[str, str]:
    """Return the nodes of the instance's first standby and of its primary, or raise ``DeploymentError``."""
    standby = next((node for node, role in roles.items() if role == "standby"), None)
    primary = primary_of(roles)
    if standby is None or primary is None:
        missing = "standby" if primary else "primary"
        raise DeploymentError(
            f"{instance.name} has no {missing}", where=cluster.name, hint="run 'tuchanka status' for details"
        )
    return standby, primary


async def find_primary_node(deployment: Deployment, cluster: Cluster, instance: Instance) -> str:
    """Return the node with the instance's primary, or raise ``DeploymentError`` if there is none."""
    seen = (await stack_of(cluster).observe(deployment, cluster)).instance(instance.name)
    if seen.primary is None and seen.is_primary_unknown:
        what = f"the primary of {instance.name} is unknown, because a node gave no answer"
        hint = "run 'tuchanka status', then repeat the command"
        raise DeploymentError(what, where=cluster.name, hint=hint, code="state-unknown")
    copy = seen.copy(seen.primary or "")
    if copy is None:
        hint = "run 'tuchanka status' for the cause"
        raise DeploymentError(f"{instance.name} has no primary", where=cluster.name, hint=hint, code="no-primary")
    if copy.other_server:
        raise DeploymentError(
            f"{instance.name} {copy.refused}", where=copy.node, hint="run 'tuchanka status' for details"
        )
    return copy.node


def stack_of(cluster: Cluster) -> Stack:
    """Return the cluster's stack (Pacemaker or Patroni), or its variant for clusters that tuchanka didn't deploy."""
    return _stack(cluster.stack, "adopt.stack" if any(instance.found for instance in cluster.instances) else "stack")


def stacks_of(topology: Topology) -> tuple[Stack, ...]:
    """Return each stack (Pacemaker, Patroni) that a cluster of the topology uses, once."""
    return tuple(map(_stack, dict.fromkeys(cluster.stack for cluster in topology.clusters)))


def machine_files(topology: Topology, name: str) -> dict[str, File]:
    """Return path → file of one machine, without its secrets. Pure."""
    files = system_files(topology, topology.machine(name)) | registry.files(topology, name)
    files |= render_replica_files(topology, name) | render_observer_check(topology, name)
    for stack in stacks_of(topology):
        files |= stack.render_files(topology, name)
    return files | render_server_files(topology, name, files.keys())


def journal_rules() -> tuple[EventRule, ...]:
    """Return all stacks' patterns for events in the system journal, for recordings whose stack is unknown."""
    return tuple(rule for name in NAMES for rule in _stack(name).event_rules)


def _stack(name: StackName, module: str = "stack") -> Stack:
    """Import and return the ``STACK`` object of the named stack, from this ``module`` of its package."""
    # Imported only now: a command that needs no stack starts sooner without.
    stack: Stack = import_module(f"tuchanka.stacks.{name}.{module}").STACK
    return stack


async def observe_for_decision(deployment: Deployment, cluster: Cluster) -> ClusterState:
    """Return a state that shows if the cluster runs and where its primaries are, or raise ``DeadlineExceeded``."""
    return await observe_until_known(lambda: stack_of(cluster).observe(deployment, cluster), find_start_unknowns)
