"""The migrations that ``apply`` runs on a cluster that serves, in the order of their revisions.

A machine's stamp does not prove that they are complete: a node also gets new programs when its peer is lost or
replaced. So ``plan`` probes for all of them until every node is up to date.
"""

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.migrations.servers import (
    r02_directories,
    r02_etcd_tls,
    r02_replication_tls,
    r35_connect_privilege,
    r82_metrics_role,
)
from tuchanka.migrations.servers.migration import Migration
from tuchanka.topology.types import Cluster

FINDERS = (
    (r02_directories.find_migration, {"pacemaker", "patroni"}),
    (r02_replication_tls.find_migration, {"pacemaker", "patroni"}),
    (r02_etcd_tls.find_migration, {"patroni"}),
    (r35_connect_privilege.find_migration, {"patroni"}),
    (r82_metrics_role.find_migration, {"pacemaker", "patroni"}),
)
"""The function that probes for each migration, and the stacks that may need it."""


async def find_migrations(deployment: Deployment, cluster: Cluster) -> list[Migration]:
    """Return the migrations that the cluster has not completed, in their order; nothing is changed."""
    migrations = [await find(deployment, cluster) for find, stacks in FINDERS if cluster.stack in stacks]
    return [migration for migration in migrations if migration]


async def match_other_machines(deployment: Deployment, cluster: Cluster, machine: str) -> None:
    """Have a reinstalled machine use TLS only as far as its cluster does; the next ``apply`` migrates all."""
    await r02_replication_tls.match_other_nodes(deployment, cluster, machine)
    if cluster.stack == "patroni":
        await r02_etcd_tls.match_other_members(deployment, cluster, machine)
