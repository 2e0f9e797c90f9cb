"""Recovers a delayed replica to a given time, apart from the cluster, which keeps serving."""

from datetime import UTC, datetime

from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.cluster.archive.backup import push_all
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.manage.replicas import keepers
from tuchanka.node.postgres.psql import psql
from tuchanka.node.replica import files
from tuchanka.node.replica.restorer import WRITE
from tuchanka.node.replica.server import stop_server
from tuchanka.services.replicas import describe_copy

# A server that has replayed no commit since its start may have all commits before its last checkpoint.
EARLIEST = """select extract(epoch from coalesce(pg_last_xact_replay_timestamp(), checkpoint_time + '1 s'))
 from pg_control_checkpoint()"""


def format_target(at: datetime) -> str:
    """Return a value of ``recovery_target_time``. Pure."""
    return at.isoformat(sep=" ")


async def check_rescue(deployment: Deployment, name: str, at: datetime) -> None:
    """Refuse a time that the replica has passed, or can never reach."""
    machine = deployment.machine(name)
    if at > datetime.now(UTC):
        raise InputError(f"{format_target(at)} is in the future", hint="check the time zone", code="target-in-future")
    begun = await keepers.read_mark(machine, files.RESCUE)
    if begun not in {"", format_target(at)}:
        hint = f"'tuchanka restore {name} --force' makes it a delayed replica again"
        raise DeploymentError(f"is already recovered to {begun}", where=name, hint=hint)
    for instance in () if begun else deployment.topology.find_replica(name)[0].instances:
        earliest = datetime.fromtimestamp(float((await psql(machine, instance.port, EARLIEST)).stdout), UTC)
        if at < earliest:
            what = f"{instance.name} has already replayed up to {earliest:%Y-%m-%d %H:%M:%S} UTC"
            hint = f"run 'tuchanka archive restore {instance.name} --at' for an earlier time"
            raise InputError(what, where=name, hint=hint, code="target-passed")


async def rescue_replica(deployment: Deployment, name: str, at: datetime, progress: Progress) -> None:
    """Have the keepers recover to the time, and wait for the isolated copies."""
    topology, machine = deployment.topology, deployment.machine(name)
    cluster = topology.find_replica(name)[0]
    with progress.step("rescue", name) as note:
        # If the replay passes the target before its stop, the recovery fails, since its data is then newer.
        await check_rescue(deployment, name, at)
        if not await keepers.read_mark(machine, files.RESCUE):
            await keepers.write_mark(machine, files.RESCUE, format_target(at))
            for instance in cluster.instances:
                await stop_server(machine, describe_copy(topology, instance, name))
        state = await stack_of(cluster).observe(deployment, cluster)
        for instance in cluster.instances:
            await keepers.restart_keeper(machine, instance)
            if primary := state.instance(instance.name).primary:
                await psql(deployment.machine(primary), instance.port, WRITE)  # a recovery ends at a later commit
                await push_all(deployment.machine(primary), primary, instance.name, instance.port)
            await keepers.wait_for_keeper(machine, instance, note)
