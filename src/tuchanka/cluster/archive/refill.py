"""Which copies are filled from an archive, and up to where: an earlier time, or the end where no copy is left.

What happens around that is the stack's: ``Stack.start_from_archive``.
"""

from tuchanka.base.errors import DeploymentError, RestoreRefused
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.base.sizes import size
from tuchanka.base.waiting import together
from tuchanka.cluster.archive.backup import must_reach
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.base import Node, make_ready
from tuchanka.node.archive.restore import LATEST, RESERVE_BYTES, Target, refill
from tuchanka.node.postgres import storage, trial_start
from tuchanka.node.postgres.controldata import lsn, parse_controldata
from tuchanka.node.postgres.data_files import handle
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.types import Cluster, Instance

# A copy that was half changed when a restore was killed is none.
CONTROL = '[ -e "$1" ] || LC_ALL=C "$2/pg_controldata" -D "$3" 2>/dev/null'
USABLE = 'test -e "$1/PG_VERSION" || test -z "$(ls -A "$1" 2>/dev/null)"'
# What is free there, and what the data has that is changed.
ROOM = """
folder=$1; while [ ! -e "$folder" ]; do folder=${folder%/*}; done
df -B1 --output=avail "$folder" | tail -n 1
du -sB1 "$1" 2>/dev/null || echo 0
"""


async def plan_total_loss(deployment: Deployment, cluster: Cluster, *, force: bool, now: float) -> tuple[Refill, ...]:
    """Switch the machines on, and return a copy to fill for each instance that has none left.

    Raises:
        RestoreRefused: a copy is left, which may have more than the archive; ``force`` gives it up.
        DeploymentError: an instance has nothing in the archive either, or the store doesn't answer.
    """
    await together(*map(make_ready, deployment.machines_of((cluster,))))
    found = []
    for instance in cluster.instances:
        left = await _left(deployment, instance)
        if left and not force:
            node, position = max(left.items(), key=lambda one: lsn(one[1]))
            raise RestoreRefused(
                f"{instance.name}: {node} has data up to {position} at least, which may be more than the archive has",
                where=cluster.name,
                hint=f"run 'tuchanka restore {cluster.name}' to start from that data, or pass --force to discard it",
                code="newer-than-archive",
            )
        found.append(await _plan(deployment, instance, LATEST, f"the data on {', '.join(left)}" if left else "", now))
    return tuple(found)


async def plan_point_in_time(deployment: Deployment, instance: Instance, target: Target, now: float) -> Refill:
    """Return the copy to fill; nothing is changed.

    Raises:
        InputError: the archive can't have the target.
        DeploymentError: the instance isn't archived, or the store doesn't answer.
    """
    return await _plan(deployment, instance, target, f"everything that was written after {target}", now)


# Temporary slots are those of initial copies.
OUTSIDE = """
select (select coalesce(string_agg(subname, ', ' order by subname), '') from pg_subscription)
    || '|' || (select coalesce(string_agg(slot_name, ', ' order by slot_name), '')
        from pg_replication_slots where slot_type = 'logical' and not temporary)
"""


async def stays_behind(machine: Runner, port: int) -> tuple[str, ...]:
    """Return a line for each thing outside of the instance that doesn't go back with it, as its primary knows it."""
    answer = (await psql(machine, port, OUTSIDE)).stdout.strip()
    subscriptions, _, slots = answer.partition("|")
    return (
        *([f"the subscriptions {subscriptions} will not receive the discarded rows again"] if subscriptions else ()),
        *([f"the logical slots {slots} will be dropped, so their consumers must be reinitialised"] if slots else ()),
    )


async def _plan(deployment: Deployment, instance: Instance, target: Target, discards: str, now: float) -> Refill:
    node, paths = instance.home, instance.paths
    start = await must_reach(deployment, instance, node, target, now)
    machine = deployment.machine(node)
    await storage.run_as_root(machine, "mount", paths.storage)
    done = await machine.run(["sh", "-c", USABLE, "usable", paths.data], check=False)
    if done.status != 0:
        # Whose files they are isn't known.
        what = f"{paths.data} isn't empty, and isn't a data directory"
        raise DeploymentError(what, where=node, hint="move that directory away", code="directory-not-empty")
    shown = await run_long(
        machine, ["sh", "-c", ROOM, "room", paths.data], what="the measurement of the data's size", check=False
    )
    free, used = (int(line.split()[0]) for line in shown.stdout.splitlines())
    if free + used < start.backup.size + RESERVE_BYTES:
        raise DeploymentError(
            f"the backup needs {size(start.backup.size)}, "
            f"but only {size(free + used)} would be free after deleting the old data",
            where=node,
            hint="free disk space",
            code="no-space",
        )
    if said := await trial_start.refusal(machine, paths):
        raise DeploymentError(
            f"{instance.name} can't start: {said}",
            where=node,
            hint="correct the cause on that node, then repeat the command",
        )

    async def fill(note: Note) -> None:
        await refill(deployment.machine(node), paths, instance.port, target, note)

    return Refill(instance.name, node, str(target), fill, alone=target == LATEST, discards=discards)


async def _left(deployment: Deployment, instance: Instance) -> dict[str, str]:
    """Return node → the position that the copy there vouches for, of those that could be started."""
    paths = instance.paths
    command = ["sh", "-c", CONTROL, "control", paths.rewinding, paths.programs, paths.data]
    # A copy on a disk that is not mounted is not lost.
    await together(
        *(storage.run_as_root(deployment.machine(node), "mount", paths.storage) for node in instance.nodes)
    )
    shown = await together(
        *(deployment.machine(node).run(command, user="postgres", check=False) for node in instance.nodes)
    )
    return {
        node: parse_controldata(one.stdout, where=node).position
        for node, one in zip(instance.nodes, shown, strict=True)
        if one.stdout.strip()
    }


async def put_others_aside(deployment: Deployment, instance: Instance, filled: str, paths: InstancePaths) -> None:
    """Put what other nodes have aside: on the same timeline it could be further than what the archive had."""

    async def one(node: Node) -> None:
        # A run that was killed after this has left no data, and its data as the old.
        if (await node.run(["test", "-e", paths.data], check=False)).status == 0:
            await handle(node, paths, "drop-old")
        await handle(node, paths, "put-aside")
        await storage.remove(node, paths.rewinding)

    await together(*(one(deployment.machine(name)) for name in instance.nodes if name != filled))
