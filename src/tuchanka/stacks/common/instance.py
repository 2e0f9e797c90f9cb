"""The setup of one instance: data directory, users and databases, and a base backup for each standby."""

import os

from tuchanka.base.connections import HIDE_PASSWORDS
from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import REPLICATOR, SPARE_PGPASS, InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.single_server import handover_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.node.postgres import pg_ctl, storage
from tuchanka.node.postgres.base_backup import base_backup
from tuchanka.node.postgres.psql import psql
from tuchanka.postgres.dependencies import check_named_extensions
from tuchanka.services import exporters, heartbeat, registry
from tuchanka.services.extensions import CREATE_STATEMENTS_VIEW
from tuchanka.services.proxy.service import render_lookup
from tuchanka.services.scram import verifier
from tuchanka.stacks.common.replication_tls import trust_new_instance
from tuchanka.topology.instance import Instance

INITDB_S = 120.0
ALTER = "select format('alter role %I password %L', rolname, '{1}') from pg_roles where rolname = '{0}' \\gexec\n"
IS_EMPTY = '{ [ ! -e "$1" ] || { ! mountpoint -q "$1" && [ -z "$(ls -A "$1/" 2>&1)" ]; }; }'


async def setup(deployment: Deployment, instance: Instance) -> None:
    """Create a new instance: initdb and roles on its home node, and a base backup on each other node.

    All servers are shut down cleanly at the end. An instance with ``data_from`` has its data, and is left alone.
    """
    if instance.data_from:
        return
    paths = instance.paths
    home = deployment.machine(instance.home)
    await together(
        *(refuse_data(deployment.machine(name), paths) for name in instance.nodes if name != instance.home)
    )
    await together(*(check_named_extensions(deployment.machine(name), instance) for name in instance.nodes))
    await initdb(home, paths, deployment.topology.locale)
    # For the setup alone: commits wait for no standby.
    await pg_ctl.start(home, paths, settings="-c synchronous_standby_names=")
    secrets = deployment.secrets()
    roles = replicator_sql(secrets.replication, paths.replicator)
    roles += handover_of(deployment.topology.cluster_of(instance.home)).render_roles(deployment, instance)
    await psql(home, instance.port, roles + CREATE_STATEMENTS_VIEW, programs=paths.programs)
    for sql in registry.sql(deployment.topology, instance, secrets.services):
        await psql(home, instance.port, sql.statements, database=sql.database, programs=paths.programs)
    await trust_new_instance(deployment, instance)
    standbys = [deployment.machine(name) for name in instance.nodes if name != instance.home]
    address = str(deployment.topology.machine(instance.home).address)
    await together(*(base_backup(standby, paths, address, instance.port) for standby in standbys))
    await pg_ctl.stop(home, paths)
    await home.run(["logger", "--tag=tuchanka", f"{instance.name} is created"], check=False)


def replicator_sql(password: str, role: str = REPLICATOR) -> str:
    """Return the statements that make the role by which standbys replicate, and synchronize slots."""
    return (
        f"{HIDE_PASSWORDS}create role {role} with login replication password '{password}';\n"
        f"grant connect on database postgres to {role};\n"
    )


def password_files(deployment: Deployment, node: str) -> dict[str, File]:
    """Return path → file of the secrets by which a node authenticates to the others, for replication and failover."""
    of_stack = configuration_of(deployment.topology.cluster_of(node)).secret_files(deployment)
    return {**replicator_files(deployment, node), **of_stack}


async def set_passwords(deployment: Deployment, instance: Instance, primary: str) -> None:
    """Set the passwords of tuchanka's roles on the node ``primary`` to the deployment's secrets.

    The commit waits for no standby, which may need them. The roles of replication and of the failover manager keep
    their passwords if that node's password files were changed by hand.
    """
    secrets, machine = deployment.secrets(), deployment.machine(primary)
    roles = {instance.paths.heartbeat: secrets.services[heartbeat.PASSWORD]}
    files = password_files(deployment, primary).items()
    compared = (
        machine.run(["cmp", "-s", "-", path], stdin=file.content.encode(), check=False) for path, file in files
    )
    if not any(done.status for done in await together(*compared)):
        of_stack = configuration_of(deployment.topology.cluster_of(primary)).roles
        roles[instance.paths.replicator] = secrets.replication
        roles |= {instance.role_prefix + role: secrets.services[secret] for role, secret in of_stack.items()}
    statements = "".join(ALTER.format(role, verifier(password, os.urandom(16))) for role, password in roles.items())
    statements += render_lookup(instance, secrets.services)  # data from the archive may be older than the proxy
    statements += exporters.CREATE_ROLE if deployment.topology.metrics else ""
    await _commit_locally(machine, instance, statements)


async def set_heartbeat_password(deployment: Deployment, instance: Instance, primary: str) -> None:
    """Give the heartbeat's role its password."""
    hashed = verifier(deployment.secrets().services[heartbeat.PASSWORD], os.urandom(16))
    await _commit_locally(deployment.machine(primary), instance, ALTER.format(instance.paths.heartbeat, hashed))


async def _commit_locally(machine: Runner, instance: Instance, statements: str) -> None:
    """Run SQL ``statements`` in one transaction on the machine's primary, without waiting for a standby."""
    local = f"{HIDE_PASSWORDS}begin read write;\nset local synchronous_commit = local;\n{statements}commit;\n"
    await psql(machine, instance.port, local, programs=instance.paths.programs)


def replicator_files(deployment: Deployment, node: str) -> dict[str, File]:
    """Return path → a node's pgpass file with the replication role's password, and root's spare copy of it."""
    paths = deployment.topology.cluster_of(node).instances[0].paths
    line = f"*:*:replication:{paths.replicator}:{deployment.secrets().replication}\n"
    of_postgres = File(line, mode=0o600, owner="postgres", group="postgres")
    return {paths.pgpass: of_postgres, SPARE_PGPASS: File(line, mode=0o600)}


async def refuse_data(machine: Runner, paths: InstancePaths) -> None:
    """Raise unless the data and WAL directories can be used, and are empty or missing.

    Raises:
        DeploymentError: one is not empty, is a link or a mount point, or its disk is not mounted.
    """
    await storage.check_layout(machine, paths)
    for directory in paths.storage:
        await refuse_files(machine, directory)


async def refuse_files(machine: Runner, directory: str) -> None:
    """Raise ``DeploymentError`` unless the directory is missing, or is empty and no mount point."""
    if (await machine.run(["sh", "-c", IS_EMPTY, "look", directory], check=False)).status:
        what = f"{directory} is not empty, so the instance can't be created there"
        hint = "move its contents away, or set another directory"
        raise DeploymentError(what, where=machine.name, hint=hint, code="directory-not-empty")


async def initdb(machine: Runner, paths: InstancePaths, locale: str) -> None:
    """Make an empty data directory with checksums; its configuration is elsewhere, so initdb's is removed.

    Raises:
        DeploymentError: the folder isn't empty.
    """
    await refuse_data(machine, paths)
    await storage.make_parents(machine, paths)
    # An empty directory that is there may belong to root.
    await machine.run(
        ["sh", "-ec", 'for it; do [ ! -d "$it" ] || rmdir "$it"; done', "sh", *paths.storage], user="postgres"
    )
    command = [f"{paths.programs}/initdb", "--pgdata", paths.data, "--data-checksums", "--encoding=UTF8"]
    command += [f"--locale={locale}", "--auth-local=peer", "--auth-host=scram-sha-256"]
    # The end of the setup has the disk write everything.
    command += ["--no-sync"]
    command += [f"--waldir={paths.wal}"] if paths.wal else []
    await machine.run(command, user="postgres", timeout=INITDB_S)
    unused = [f"{paths.data}/{name}" for name in ("postgresql.conf", "pg_hba.conf", "pg_ident.conf")]
    await storage.remove(machine, *unused)
