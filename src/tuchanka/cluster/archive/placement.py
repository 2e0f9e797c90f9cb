"""Decides on which node an instance is recovered, and whether the new copy fits beside the old data."""

from dataclasses import dataclass, replace
from itertools import chain

from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Runner
from tuchanka.base.sizes import size
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.node.archive.aside import Aside, Kind
from tuchanka.node.archive.recovery import BEGUN, RESTORED
from tuchanka.node.archive.restore import RESERVE_BYTES, measure_reserve
from tuchanka.node.archive.seal import read_sealed
from tuchanka.node.archive.target import RecoveryPoint
from tuchanka.node.archive.timelines import list_histories
from tuchanka.node.postgres import storage, trial_start
from tuchanka.node.postgres.long_work import run_long
from tuchanka.topology.instance import Instance

USABLE = BEGUN + ' || test -z "$(ls -A "$1" 2>/dev/null)"'
# Prints the fields of Room, and a word if a tablespace does not fit on its disk twice.
ROOM = """
free() { df -B1 --output=avail "$1" | tail -n 1; }
used() { du -scB1 "$@" 2>/dev/null | tail -n 1 | cut -f 1; }
folder=$1; while [ ! -e "$folder" ]; do folder=$(dirname "$folder"); done
echo $(($(free "$folder") + $(used "$1.recovered" "$1.recovered.tablespaces"))) "$(used "$1")"
for link in "$1"/pg_tblspc/*/; do
    [ ! -e "$link" ] || [ $(($(used "$link"PG_*) * 10 / 9)) -lt "$(free "$link")" ] || echo tight
done
"""


@dataclass(frozen=True, slots=True)
class Room:
    """The bytes of the data disk that are ``free`` for a new copy, and that the old data has ``used``."""

    free: int
    used: int
    has_tight_tablespace: bool = False

    def holds_both(self, backup_bytes: int) -> bool:
        """Say whether a backup of this size, with a reserve, can be restored beside the old data. Pure."""
        return not self.has_tight_tablespace and self.free >= backup_bytes + measure_reserve(backup_bytes)


async def measure_room(machine: Runner, instance: Instance) -> Room:
    """Mount the instance's disks on a node; return the free bytes, the data's size, and if a tablespace is tight.

    A tablespace is tight if its disk has no space for a second copy of it.
    """
    await storage.run_as_root(machine, "mount", instance.paths.storage)
    argv = ["sh", "-c", ROOM, "room", instance.paths.data]
    free, used, *tight = (await run_long(machine, argv, what="the measurement of the data's size")).stdout.split()
    return Room(int(free), int(used), bool(tight))


def describe_place(instance: Instance, node: str, kind: Kind = "recovered") -> Aside:
    """Return the description of a second data directory on ``node``, beside the instance's own.

    The ``kind`` ``recovered`` is to replace the instance's data; ``aside`` is an administrator's temporary server.
    """
    return Aside(instance.name, instance.postgresql, node, instance.port, instance.paths.found, kind)


async def add_known_timelines(deployment: Deployment, instance: Instance, point: RecoveryPoint) -> RecoveryPoint:
    """Return the recovery point with ``newest_timeline`` raised to the highest timeline that any node knows.

    So the recovery reuses no timeline ID that the archive lacks. This also holds for copies that are given up: the
    resource agent and the standbys remember their timelines.
    """
    data = instance.paths.data

    async def list_known(machine: Runner) -> list[int]:
        # An interrupted recovery may have ended its replay unattended, and its own timeline is still new.
        is_recovering = (await machine.run(["test", "-e", f"{data}/{RESTORED}"], check=False)).status == 0
        return [] if is_recovering else await list_histories(machine, data)

    histories = await together(*(list_known(deployment.machine(node)) for node in instance.nodes))
    return replace(point, newest_timeline=max([point.newest_timeline, *chain.from_iterable(histories)]))


async def choose_place(
    deployment: Deployment, instance: Instance, point: RecoveryPoint | None, backup_bytes: int
) -> Aside | None:
    """Return where to build the recovered copy beside the old data; ``None`` if no node has the space.

    An administrator's temporary server that is unchanged at ``point`` is reused. The instance's home node is
    preferred.
    """
    nodes = sorted(instance.nodes, key=lambda node: node != instance.home)
    point = point and await add_known_timelines(deployment, instance, point)
    for place in (describe_place(instance, node, "aside") for node in nodes):
        if point and await read_sealed(deployment.machine(place.node), place.paths, point):
            return place
    for node in nodes:
        if (await measure_room(deployment.machine(node), instance)).holds_both(backup_bytes):
            return describe_place(instance, node)
    return None


async def check_node(machine: Runner, instance: Instance, overwriting_bytes: int) -> None:
    """Raise ``DeploymentError`` if the node could not start a recovered copy, or has no space for it.

    ``overwriting_bytes`` is the size of a backup that replaces the node's data; 0 skips the check of the space.
    """
    node, paths = machine.name, instance.paths
    if overwriting_bytes:
        room = await measure_room(machine, instance)
        if (available := room.free + room.used) < overwriting_bytes + RESERVE_BYTES:
            what = f"the backup needs {size(overwriting_bytes)}, "
            what += f"but only {size(available)} would be free after deleting the old data"
            raise DeploymentError(what, where=node, hint="free disk space", code="no-space")
    if (await machine.run(["sh", "-c", USABLE, "usable", paths.data], check=False)).status:
        what = f"{paths.data} isn't empty, and isn't a data directory"  # whose files they are isn't known
        raise DeploymentError(what, where=node, hint="move that directory away", code="directory-not-empty")
    if start_error := await trial_start.refusal(machine, paths):
        hint = "correct the cause on that node, then repeat the command"
        raise DeploymentError(f"{instance.name} can't start: {start_error}", where=node, hint=hint)
