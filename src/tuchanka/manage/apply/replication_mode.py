"""Verifies in PostgreSQL itself that replication is synchronous: a stack may ignore an unknown setting."""

from collections.abc import Mapping

from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.instance import Instance

SETTLE_S = 60.0
STANDBYS = "select sync_state || ' ' || application_name from pg_stat_replication where state = 'streaming';\n"


def find_shortfall(instance: Instance, states: Mapping[str, str]) -> str:
    """Say how node → ``sync_state`` lacks synchronous standbys, or return ""; absent nodes don't count. Pure."""
    node_states = [state for node, state in states.items() if node in instance.nodes]
    wanted = instance.synchronous.count if instance.synchronous else 0
    synchronous = sum(state in {"sync", "quorum"} for state in node_states)
    if synchronous >= min(wanted, len(node_states)):
        return ""
    return f"PostgreSQL has {synchronous} synchronous standbys, but the topology requires {wanted}"


async def verify_replication(deployment: Deployment, plan: Plan) -> None:
    """Raise ``DeploymentError`` if a primary of the plan waits for fewer standbys than its instance requires."""
    for cluster in deployment.topology.clusters:
        for instance in cluster.instances:
            if instance.synchronous and instance.name in plan.primaries and cluster.name not in plan.alone:
                await _verify_instance(deployment, instance, plan.primaries[instance.name])


async def _verify_instance(deployment: Deployment, instance: Instance, primary: str) -> None:
    """Wait until the primary has enough synchronous standbys; raise ``DeploymentError`` after ``SETTLE_S``."""
    shortfall = ""

    async def is_synchronous() -> bool:
        nonlocal shortfall
        done = await psql(deployment.machine(primary), instance.port, STANDBYS, programs=instance.paths.programs)
        rows = (line.partition(" ") for line in done.stdout.splitlines())
        shortfall = find_shortfall(instance, {node: state for state, _, node in rows})
        return not shortfall

    try:
        await wait_until(is_synchronous, deadline_s=SETTLE_S, interval_s=1, what=f"the standbys of {instance.name}")
    except DeadlineExceeded as error:
        if not shortfall:
            raise
        hint = "a failover can lose commits; check the warnings of 'tuchanka plan', and synchronous_standby_names"
        raise DeploymentError(shortfall, where=instance.name, hint=hint, code="not-synchronous") from error
