"""Changes an adopted cluster by its own names, with Pacemaker's own programs: a cluster may have crmsh, not pcs."""

from dataclasses import dataclass

from tuchanka.machines.base import Node
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

BAN_LIFETIME = "PT10M"
"""After this time Pacemaker ignores a ban of the promoted role that a killed command has left."""
BAN_PROMOTED = """
role=--master; ! crm_resource --help-all | grep -qe --promoted || role=--promoted
clone=$1 lifetime=$2; shift 2
for node; do crm_resource --quiet --ban $role --resource "$clone" --node "$node" --lifetime "$lifetime"; done
"""


@dataclass(frozen=True, slots=True)
class Tools:
    """The programs on ``machine``, which runs the cluster. Nodes are given by the topology's names."""

    machine: Node
    cluster: Cluster

    def name(self, node: str) -> str:
        """Return Pacemaker's name for a node."""
        return self.cluster.node(node).known_as or node

    async def set_standby(self, node: str, *, wanted: bool) -> None:
        """Turn a node's standby mode on or off."""
        attribute = ["crm_attribute", "--node", self.name(node), "--name", "standby"]
        await self.machine.run([*attribute, "--lifetime=forever", *(["--update=on"] if wanted else ["--delete"])])

    async def set_maintenance(self, *, wanted: bool) -> None:
        """Turn the cluster's maintenance mode on or off."""
        value = str(wanted).lower()
        await self.machine.run(["crm_attribute", "--type=crm_config", "--name=maintenance-mode", f"--update={value}"])

    async def ban_primary(self, instance: Instance, nodes: list[str]) -> None:
        """Forbid an instance's primary on these nodes, in this order."""
        words = [clone_of(instance), BAN_LIFETIME, *map(self.name, nodes)]
        await self.machine.run(["sh", "-ec", BAN_PROMOTED, "ban", *words])

    async def ban(self, instance: Instance, node: str) -> None:
        """Stop an instance on a node, and keep it stopped."""
        await self._on_resource("--ban", instance, node)

    async def lift_ban(self, instance: Instance, node: str) -> None:
        """Remove the constraint that bans an instance, or only its primary role, from a node."""
        await self._on_resource("--clear", instance, node)

    async def forget_failures(self, instance: Instance, node: str) -> None:
        """Let Pacemaker try an instance on a node again."""
        await self._on_resource("--cleanup", instance, node)

    async def read_parameter(self, instance: Instance, name: str, default: str = "") -> str:
        """Return a parameter of an instance's agent."""
        argv = ["crm_resource", "--resource", instance.resource, "--get-parameter", name]
        done = await self.machine.run(argv, check=False)
        return (not done.status and done.stdout.strip()) or default

    async def _on_resource(self, command: str, instance: Instance, node: str) -> None:
        await self.machine.run(["crm_resource", command, "--resource", clone_of(instance), "--node", self.name(node)])


def clone_of(instance: Instance) -> str:
    """Return the name of an instance's promotable clone."""
    return (instance.found and instance.found.clone) or f"{instance.resource}-clone"


def has_lock_file(instance: Instance) -> bool:
    """Say whether the agent refuses to start a former primary until its lock file is removed, as pgsql does."""
    return instance.found is not None and instance.found.agent == "pgsql"
