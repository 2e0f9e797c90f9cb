"""Removes the cluster that an acceptance test has just deployed, with its data and its archive.

Only the process that has found the servers empty knows the cluster's ``Identity``, so no later command deletes data.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.archive_ids import ArchiveIds, read_archive_ids
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.deployment.state_copy import read_version
from tuchanka.manage.apply.planning.archive_place import archiving_nodes
from tuchanka.manage.leave.departure import depart, plan_departure
from tuchanka.manage.leave.removal import list_copies
from tuchanka.node.archive.paths import locate_archive
from tuchanka.node.postgres import data_files, storage
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology
from tuchanka.trials.acceptance.inspection import refuse_used
from tuchanka.trials.acceptance.steps import StepOutcome

BY_HAND = "empty the servers as docs/deploy.md#empty-the-servers-after-a-failed-test describes"
# Objects that initdb creates have OIDs below 16384.
FIND_USER_DATA = """\
select 'the database ' || datname from pg_database where oid >= 16384 and datname <> '{heartbeat}'
union all
select 'the table ' || relname from pg_class c
where oid >= 16384 and relkind in ('r', 'm') and relpersistence <> 't' and not exists (
    select from pg_depend where classid = 'pg_class'::regclass and objid = c.oid and deptype = 'e')
limit 1;
"""


@dataclass(frozen=True, slots=True)
class Identity:
    """A deployment's random ID, the text of its topology, and the IDs of its archives."""

    deployment: str
    topology: str
    archives: ArchiveIds


def read_identity(servers: Servers) -> Identity:
    """Return the ID, topology text and archive IDs of locked servers; all empty if nothing is deployed."""
    folder = servers.folder
    text = folder.read_topology() if folder.topology_file.exists() else ""
    return Identity(read_version(folder).deployment, text, read_archive_ids(folder))


def refuse_bucket(topology: Topology) -> None:
    """Raise ``InputError`` for a repository in S3, where the next deployment would find the test's archive. Pure."""
    for repository, place in topology.archive.repositories.items() if topology.archive else ():
        if not place.directory:
            what, hint = "--clean-up deletes nothing in S3", "test a copy of the topology without this repository"
            raise InputError(what, where=f"{topology.source}: {repository.table}", hint=hint, code="unsupported")


def list_own_archives(topology: Topology, ids: ArchiveIds) -> Iterator[tuple[str, str]]:
    """Yield a machine and a directory for each archive that has the deployment's ID in its path. Pure."""
    if not (topology.archive and ids.default):
        return
    nodes = [node for cluster in topology.clusters for node in archiving_nodes(cluster)[:1]]
    for place in topology.archive.repositories.values():
        for machine in [place.host] if place.host else nodes:
            yield machine, locate_archive(place.path, ids.default)


async def remove_test_cluster(servers: Servers, deployed: Identity, progress: Progress) -> StepOutcome:
    """End the deployment as ``leave --no-server`` does, delete its data, and check that the servers are empty.

    Raises:
        DeploymentError: a user has changed or used the deployment; nothing was removed.
    """
    topology = servers.topology
    if read_identity(servers) != deployed:
        raise _make_refusal(topology.name, "another command has changed the deployment during the test")
    planned = await plan_departure(servers, keeps_servers=False)
    for name, reason in planned.skipped.items():
        raise _make_refusal(name, reason)
    for cluster in topology.clusters:
        await together(*(_refuse_user_data(servers, cluster, instance) for instance in cluster.instances))
    await depart(servers, planned, progress)
    machines = [*map(servers.machine, planned.cleaned)]
    with progress.step("delete", topology.name):
        for machine in machines:
            for instance in list_copies(topology, machine.name):
                await data_files.handle(machine, instance.paths, "drop-old")
                await storage.remove(machine, *instance.paths.storage)
        for name, directory in list_own_archives(topology, deployed.archives):
            await storage.remove(servers.machine(name), directory)
    with progress.step("no data", topology.name):
        await together(*map(refuse_used, machines))
    return StepOutcome("the servers are empty")


async def _refuse_user_data(servers: Servers, cluster: Cluster, instance: Instance) -> None:
    """Raise ``DeploymentError`` if the primary has a database or table that the test has not created."""
    primary = servers.machine(await find_primary_node(servers, cluster, instance))
    result = await psql(primary, instance.port, FIND_USER_DATA.format(heartbeat=instance.paths.heartbeat))
    if data := result.stdout.strip():
        raise _make_refusal(instance.name, f"the test has not created {data}")


def _make_refusal(where: str, reason: str) -> DeploymentError:
    hint = f"if the cluster is not needed, {BY_HAND}"
    return DeploymentError(f"nothing was removed, because {reason}", where=where, hint=hint, code="not-disposable")
