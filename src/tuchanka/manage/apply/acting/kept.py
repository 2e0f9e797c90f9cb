"""Finds the data and machines that ``apply`` has set aside. No other module deletes them."""

import json
import re
from dataclasses import asdict, dataclass

from tuchanka.base.errors import DeploymentError, TuchankaError
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.waiting import apart
from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.machines.base import Node
from tuchanka.machines.providers.paths import DATA
from tuchanka.manage.apply import changes
from tuchanka.manage.install.pipeline import go_back
from tuchanka.node.postgres import data_files, pg_ctl
from tuchanka.node.postgres.long_work import run_long

KEPT = re.compile(rf"(\d+)\t(.+){re.escape(data_files.KEPT)}(\d+)(?:\.half)?")
USUAL = re.compile(rf"{DATA}/(\d+)/(\w+)")
RECORD = "/var/lib/tuchanka/kept"
"""A line of JSON for each instance with directories of its own that was set aside: no topology may name it now."""
APPEND = 'mkdir -p "${0%/*}"; grep -qsxF "$1" "$0" || echo "$1" >> "$0"; sync "$0"'


@dataclass(frozen=True, slots=True)
class KeptCopy:
    """A copy that the ``change`` of this number has set aside on a machine."""

    machine: str
    paths: InstancePaths
    change: int
    size_bytes: int

    @property
    def folder(self) -> str:
        """The path of the renamed data directory."""
        return f"{self.paths.data}{data_files.KEPT}{self.change}"


@dataclass(frozen=True, slots=True)
class Leftovers:
    """The copies that were set aside, a lab's removed machines, and the errors of nodes that didn't answer."""

    copies: tuple[KeptCopy, ...]
    machines: tuple[str, ...]
    silent: tuple[TuchankaError, ...]


def _map_nodes(deployment: Lab | Servers) -> dict[str, Node]:
    """Return the installed nodes, and the servers that were nodes."""
    nodes = (node.name for cluster in deployment.topology.clusters for node in cluster.nodes)
    current = {name: deployment.machine(name) for name in nodes if deployment.made(name)}
    retired = changes.read_retired_machines(deployment) if isinstance(deployment, Servers) else {}
    former = {name: Servers(topology).machine(name) for name, topology in retired.items() if topology.is_node(name)}
    return current | former


async def record_directories(machine: Node, paths: InstancePaths) -> None:
    """Record an instance's non-default directories on a machine, so that data renamed there can be found later."""
    if paths.found:
        await machine.run(["sh", "-ec", APPEND, RECORD, json.dumps(asdict(paths))])


async def find_kept_copies(machine: Node) -> list[KeptCopy]:
    """Return the data directories that ``apply`` has renamed on a machine instead of deleting them, with sizes."""
    lines = (await machine.run(["sh", "-c", 'test ! -e "$0" || cat "$0"', RECORD])).stdout.splitlines()
    recorded = {paths.data: paths for paths in (InstancePaths(**json.loads(line)) for line in lines)}
    patterns = " ".join(f"{data}{data_files.KEPT}*" for data in (f"{DATA}/*/*", *recorded))
    shown = await run_long(machine, ["sh", "-c", f"du -sB1 {patterns}"], what="du", check=False)
    copies = []
    for match in filter(None, map(KEPT.fullmatch, shown.stdout.splitlines())):
        size, data, change = match.groups()
        usual = USUAL.fullmatch(data)
        paths = recorded.get(data) or (usual and InstancePaths(int(usual[1]), usual[2]))
        is_wal = any(data == other.wal for other in recorded.values())
        if paths and not is_wal:
            copies.append(KeptCopy(machine.name, paths, int(change), int(size)))
    return copies


async def find_leftovers(deployment: Lab | Servers) -> Leftovers:
    """Return the renamed data directories on all current and former nodes, and a lab's removed machines."""
    answers, failed = await apart(*map(find_kept_copies, _map_nodes(deployment).values()))
    machines = tuple(changes.read_retired_machines(deployment)) if isinstance(deployment, Lab) else ()
    return Leftovers(tuple(copy for answer in answers for copy in answer), machines, tuple(failed))


async def delete_leftovers(deployment: Lab | Servers, leftovers: Leftovers, progress: Progress) -> None:
    """Delete the data directories that ``apply`` has renamed, with their tablespaces, and a lab's removed machines.

    Data with a running server is refused. The records of removed machines are cleared, except for unreachable
    machines.
    """
    nodes = _map_nodes(deployment)
    for copy in leftovers.copies:
        with progress.step("forget", copy.machine):
            if not (await nodes[copy.machine].run(["sh", "-c", pg_ctl.runs(copy.folder)], check=False)).status:
                what = f"a PostgreSQL server is running in {copy.folder}"
                raise DeploymentError(what, where=copy.machine, hint="stop that server first")
            await data_files.set_aside(nodes[copy.machine], copy.paths, copy.change, "drop-old")
    for name, topology in changes.read_retired_machines(deployment).items():
        if isinstance(deployment, Lab):
            with progress.step("forget", name):
                former = with_topology(deployment, topology)
                await go_back(former, former.machine(name), None)
        if name not in {error.where for error in leftovers.silent}:
            changes.record_retired_machine(deployment.path, name, "")
