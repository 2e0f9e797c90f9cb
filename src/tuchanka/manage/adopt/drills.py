"""Gives an adopted instance the role and the database that the heartbeat of a drill writes to.

A drill omits the checks that inspect the nodes afterwards, or that need PostgreSQL's log in the journal. It ends with
a ``restore``, which takes a base backup for a killed primary of the agent pgsql.
"""

import shlex
from functools import partial

from tuchanka.base.connections import FOR_TRANSACTION, HIDE_PASSWORDS
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.node.postgres.psql import psql
from tuchanka.services.heartbeat import CREATE_TABLE, DATABASE, PASSWORD, USER, grants
from tuchanka.topology.instance import NO_VIP, Instance
from tuchanka.topology.types import Cluster

MARK = "created by tuchanka for drills"
OF_OTHERS = f"""
select rolname from pg_roles
 where rolname = '{USER}' and shobj_description(oid, 'pg_authid') is distinct from '{MARK}'
union select datname from pg_database where datname = '{DATABASE}' and pg_get_userbyid(datdba) <> '{USER}';
"""  # noqa: S608 - of constants
CREATE = f"""
{HIDE_PASSWORDS}begin;
select 'create role {USER}' where to_regrole('{USER}') is null \\gexec
comment on role {USER} is '{MARK}';
alter role {USER} with login password '{{password}}';
commit;
select 'create database {DATABASE} owner {USER}'
 where not exists (select from pg_database where datname = '{DATABASE}') \\gexec
"""  # noqa: S608 - of constants


async def prepare_heartbeat(deployment: Deployment, cluster: Cluster, instance: Instance) -> None:
    """Create the role, database and table that a failover drill's client writes to, and test its login.

    The role gets a new password. pg_hba.conf is not changed.

    Raises:
        DeploymentError: the instance has no VIP, the names are taken, or the role can't log in.
    """
    if instance.primary_vip == NO_VIP:
        what = "a drill writes through the primary's VIP, and the instance has none"
        raise DeploymentError(what, where=instance.name, hint="use 'tuchanka measure' through your proxy")
    paths, password = instance.paths, deployment.secrets().services[PASSWORD]
    primary = deployment.machine(await find_primary_node(deployment, cluster, instance))
    run = partial(psql, primary, instance.port, programs=paths.programs, sockets=paths.sockets)
    if (await run(OF_OTHERS)).stdout.strip():
        what = f"a drill needs the role and the database {USER}, and that name is in use"
        raise DeploymentError(what, where=instance.name, hint="rename your role or database")
    await run(CREATE.format(password=password))
    await run("".join(f"{statement};\n" for statement in (CREATE_TABLE, *grants(USER))), database=DATABASE)
    client = cluster.nodes[-1]  # the heartbeat's connections are forwarded through this node
    target = (
        f"host={instance.primary_vip.address} port={instance.port} dbname={DATABASE} user={USER} connect_timeout=10"
    )
    login = f"PGPASSWORD=$(cat) exec {shlex.join([f'{paths.programs}/psql', '-Xw', '-c', FOR_TRANSACTION, target])}"
    done = await deployment.machine(primary.name if client.name not in instance.nodes else client.name).run(
        ["sh", "-c", login], stdin=password.encode(), user="postgres", check=False
    )
    if done.status:
        hint = f"add 'host {DATABASE} {USER} samenet scram-sha-256' to pg_hba.conf on all nodes, and reload"
        hint += "; if Patroni writes that file, add the line to postgresql.pg_hba (see 'patronictl edit-config')"
        why = done.stderr.strip().rpartition("failed: ")[2].partition("\n")[0]
        raise DeploymentError(f"the drill's client can't log in: {why}", where=instance.name, hint=hint)
