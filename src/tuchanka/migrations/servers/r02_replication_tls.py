"""Turns on TLS for the servers of instances that were made without it, and for their replication."""

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.migrations.servers.migration import Migration, WriteFiles
from tuchanka.node.postgres.replicator import trust_file, verifying
from tuchanka.postgres.tls import offers_tls
from tuchanka.stacks.common.replication_tls import edit_settings, is_tls_off, read_trust, secure_replication
from tuchanka.topology.types import Cluster

TITLE = "TLS for PostgreSQL"
CONSEQUENCE = "PostgreSQL reloads and offers TLS, and standbys verify it; clients may still connect without TLS"


async def find_migration(deployment: Deployment, cluster: Cluster) -> Migration | None:
    """Return the migration if an instance that should offer TLS has it turned off, and no trust files."""
    instances = [
        instance
        for instance in filter(offers_tls, cluster.instances)
        if not all(await read_trust(deployment, instance)) and await is_tls_off(deployment, instance)
    ]

    async def run(deployment: Deployment, _write: WriteFiles, progress: Progress) -> None:
        for instance in instances:
            with progress.step("TLS", instance.name):
                await secure_replication(deployment, instance)

    return Migration(TITLE, CONSEQUENCE, frozenset(), run) if instances else None


async def match_other_nodes(deployment: Deployment, cluster: Cluster, name: str) -> None:
    """Have a reinstalled node replicate without TLS if another node of the instance still does."""
    node = deployment.machine(name)
    for instance in filter(offers_tls, cluster.instances):
        if name in instance.nodes and not all(await read_trust(deployment, instance)):
            await node.run(["rm", "-f", trust_file(instance.name)])
            await edit_settings(node, instance, "sed", f"s|{verifying(instance.name)}||")
