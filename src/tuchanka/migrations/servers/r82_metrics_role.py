"""Creates the exporters' role in the instances of a deployment that had ``[metrics]`` before it had exporters."""

from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.migrations.servers.migration import Migration, WriteFiles
from tuchanka.migrations.servers.r35_connect_privilege import WRITABLE
from tuchanka.node.postgres.psql import psql
from tuchanka.services.exporters import CREATE_ROLE, ROLE
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

TITLE = "a role for the exporters"
CONSEQUENCE = f"[metrics] includes the workload, which the role {ROLE} reads"
LACKS_ROLE = f"select 'lacking' where not pg_is_in_recovery() and to_regrole('{ROLE}') is null;\n"


async def find_migration(deployment: Deployment, cluster: Cluster) -> Migration | None:
    """Return the migration if a primary lacks the role; the plan itself reports a server that does not answer."""

    async def ask(instance: Instance, node: str, statements: str, *, check: bool) -> str:
        machine = deployment.machine(node)
        return (await psql(machine, instance.port, statements, programs=instance.paths.programs, check=check)).stdout

    instances = cluster.instances if deployment.topology.metrics else ()
    copies = [(instance, node) for instance in instances for node in instance.nodes]
    answers = await together(*(ask(*copy, LACKS_ROLE, check=False) for copy in copies))
    lacking = [copy for copy, answer in zip(copies, answers, strict=True) if "lacking" in answer]

    async def run(_deployment: Deployment, _write: WriteFiles, progress: Progress) -> None:
        for instance, node in lacking:
            with progress.step("grant", instance.name):
                await ask(instance, node, f"{WRITABLE}begin;\n{CREATE_ROLE}commit;\n", check=True)

    return Migration(TITLE, CONSEQUENCE, frozenset(), run) if lacking else None
