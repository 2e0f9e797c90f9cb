"""Gives the cluster's roles and databases to data that another server or another deployment has made."""

import re

from tuchanka.base.connections import HIDE_PASSWORDS
from tuchanka.base.errors import CommandFailed
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.single_server import handover_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.single_server import MARK
from tuchanka.services import registry
from tuchanka.services.base import Sql
from tuchanka.stacks.common.instance import replicator_sql, set_passwords
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

OWN_SESSION = f"{HIDE_PASSWORDS}set synchronous_commit = local;\n"
"""Precedes our statements: the server's own settings may log them with their passwords, or wait for a standby."""
TOLERANT = "set client_min_messages = error;\n\\set ON_ERROR_STOP off\n"
ERROR = re.compile(r"^psql:\S+ \S+: +([0-9A-Z]{5}): (.*)", re.MULTILINE)
HARMLESS = ("42710", "42P04", "42P07")
"""The SQLSTATEs of a role, database or table that exists already."""


def list_own_roles(cluster: Cluster) -> tuple[str, ...]:
    """Return the roles that the cluster creates in the server."""
    paths = cluster.instances[0].paths
    return (
        paths.replicator,
        paths.heartbeat,
        *(paths.role_prefix + role for role in configuration_of(cluster).roles),
    )


async def create_own_objects(deployment: Deployment, instance: Instance, primary: str) -> None:
    """Create tuchanka's roles, databases and extensions on the node ``primary``, unless they exist.

    The roles get a comment that identifies them as tuchanka's.
    """
    topology, machine = deployment.topology, deployment.machine(primary)
    cluster = topology.cluster_with_instance(instance.name)
    roles = replicator_sql(deployment.secrets().replication, instance.paths.replicator)
    roles += handover_of(cluster).render_roles(deployment, instance)
    for sql in (Sql("postgres", roles), *registry.sql(topology, instance, deployment.secrets().services)):
        statements = f"{OWN_SESSION}\\set VERBOSITY verbose\n{TOLERANT}{sql.statements}"
        done = await psql(machine, instance.port, statements, database=sql.database, programs=instance.paths.programs)
        for state, message in ERROR.findall(done.stderr):
            if state not in HARMLESS:
                raise CommandFailed(machine.name, "psql", 1, message)
    comments = "".join(f"comment on role {role} is '{MARK}';\n" for role in list_own_roles(cluster))
    search_path = f"alter database {instance.paths.heartbeat} set search_path = public;\n"
    await psql(machine, instance.port, OWN_SESSION + comments + search_path, programs=instance.paths.programs)


async def adopt_restored_data(deployment: Deployment, instance: Instance, primary: str) -> None:
    """Give data restored from an archive this deployment's roles, if any is missing, and its current passwords.

    An archive has the passwords of its time, and the archive of another deployment may have other roles.
    """
    roles = list_own_roles(deployment.topology.cluster_with_instance(instance.name))
    existing = await psql(
        deployment.machine(primary), instance.port, "select rolname from pg_roles", programs=instance.paths.programs
    )
    if {*roles} - {*existing.stdout.splitlines()}:
        await create_own_objects(deployment, instance, primary)
    await set_passwords(deployment, instance, primary)
