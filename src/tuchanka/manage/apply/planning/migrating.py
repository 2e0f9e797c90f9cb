"""Finds what a running cluster needs before its files are updated: migrations, and trust in new certificates."""

from collections.abc import Iterator

from tuchanka.base.errors import Problem
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.revision import REVISION
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.install.snakeoil import has_different_snakeoils, share_snakeoil
from tuchanka.migrations.servers import order
from tuchanka.migrations.servers.migration import Migration, WriteFiles
from tuchanka.migrations.servers.older_nodes import list_older
from tuchanka.stacks.common.replication_tls import find_untrusted, reload_server, secure_replication
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

NEW_CERTIFICATES = "new certificates for replication"
NEW_TRUST = "the nodes trust the CAs of the certificates that are now in ssl_cert_file"
SHARED_SNAKEOIL = "the standbys get the primary's snakeoil certificate, so that its clients trust them too"


def is_up_to_date(plan: Plan, cluster: Cluster) -> bool:
    """Say whether this version of tuchanka has updated each node of the cluster, and left no older file. Pure."""
    nodes = {node.name for node in cluster.nodes}
    if any(stamp.revision < REVISION for name, stamp in plan.stamps.items() if name in nodes):
        return False
    return not any(difference.outdated and difference.where in nodes for difference in plan.differences)


async def find_migrations(deployment: Deployment, cluster: Cluster, plan: Plan) -> list[Migration]:
    """Return the one-time fixes that a running cluster needs before its files are updated.

    These are the pending version migrations, the trust in any replaced replication certificate, and one snakeoil
    certificate for all nodes of an instance.
    """
    migrations = [] if is_up_to_date(plan, cluster) else await order.find_migrations(deployment, cluster)
    untrusted = await find_untrusted(deployment, cluster)

    async def renew_trust(deployment: Deployment, _write: WriteFiles, progress: Progress) -> None:
        for instance in untrusted:
            with progress.step("TLS", instance.name):
                await secure_replication(deployment, instance)

    if untrusted:
        migrations.append(Migration(NEW_CERTIFICATES, NEW_TRUST, frozenset(), renew_trust))
    for instance in cluster.instances:
        if instance.name in plan.primaries and await has_different_snakeoils(deployment, instance):
            migrations.append(_plan_shared_snakeoil(instance, plan.primaries[instance.name]))
    return migrations


def _plan_shared_snakeoil(instance: Instance, primary: str) -> Migration:
    """Return the migration after which all nodes present the snakeoil certificate of the node ``primary``."""

    async def share(deployment: Deployment, _write: WriteFiles, progress: Progress) -> None:
        with progress.step("TLS", instance.name):
            for machine in map(deployment.machine, instance.nodes):
                await share_snakeoil(instance, deployment.machine(primary), machine)
                await reload_server(machine, instance)

    return Migration(f"one certificate for {instance.name}", SHARED_SNAKEOIL, frozenset(), share)


def warn_of_older_nodes(plan: Plan, topology: Topology) -> Iterator[Problem]:
    """Yield a warning if nodes have programs that this version's programs do not fully work with. Pure."""
    if older := [name for name in list_older(plan.stamps) if topology.is_node(name)]:
        what = (
            "the programs are older than the previous release, so until all machines are updated, "
            "a blackout may need 'tuchanka restore', and proxies may drop connections"
        )
        yield Problem(", ".join(older), what, "run apply when all machines answer, and let it finish", "warning")
