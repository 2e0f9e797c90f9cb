"""Gives Patroni's roles their own privilege to connect, in instances that an earlier version has created.

Administrators often revoke that privilege from PUBLIC. Patroni then starts a former primary without rewinding it.
"""

from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.migrations.servers.migration import Migration, WriteFiles
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

TITLE = "CONNECT for Patroni's roles"
CONSEQUENCE = "a former primary is rewound even if PUBLIC may not connect to the database postgres"
MISSING_GRANTS = """\
select format('grant connect on database postgres to %I', rolname) from pg_roles
 where rolname in ('{paths.replicator}', '{paths.rewind_role}') and not pg_is_in_recovery() and oid not in (
  select grantee from pg_database, aclexplode(datacl) where datname = 'postgres' and privilege_type = 'CONNECT')
"""
WRITABLE = "set synchronous_commit = local;\nset default_transaction_read_only = off;\n"


async def find_migration(deployment: Deployment, cluster: Cluster) -> Migration | None:
    """Return the migration if a primary lacks a grant; the plan itself reports a server that does not answer."""

    async def ask(instance: Instance, node: str, ending: str, *, check: bool) -> str:
        statements = WRITABLE + MISSING_GRANTS.format(paths=instance.paths) + ending
        machine = deployment.machine(node)
        return (await psql(machine, instance.port, statements, programs=instance.paths.programs, check=check)).stdout

    copies = [(instance, node) for instance in cluster.instances for node in instance.nodes]
    answers = await together(*(ask(*copy, ";\n", check=False) for copy in copies))
    lacking = [copy for copy, answer in zip(copies, answers, strict=True) if "grant" in answer]

    async def run(_deployment: Deployment, _write: WriteFiles, progress: Progress) -> None:
        for instance, node in lacking:
            with progress.step("grant", instance.name):
                await ask(instance, node, "\\gexec\n", check=True)

    return Migration(TITLE, CONSEQUENCE, frozenset(), run) if lacking else None
