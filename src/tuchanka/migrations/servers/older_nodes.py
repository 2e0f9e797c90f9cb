"""How commands other than ``apply`` treat nodes that are not up to date.

Node programs work together with those of the previous release only. A command that starts or repairs a cluster
prepares older nodes, because ``apply`` needs a cluster that serves; any other command refuses them.
"""

from collections.abc import Collection, Mapping, Sequence

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import FETCH
from tuchanka.base.waiting import apart, together
from tuchanka.cluster.deployment.edits import record_line, replace_file
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.record import RECORD, STAMP, read_digests
from tuchanka.cluster.deployment.revision import Stamp, parse_stamp
from tuchanka.machines.base import Node
from tuchanka.machines.slowness import await_answer, sum_timeouts
from tuchanka.migrations.servers.old_files import render_source_removal
from tuchanka.node.archive.paths import BOUNDED
from tuchanka.node.archive.pgbackrest import CHOICE
from tuchanka.services.archive.service import read_resource
from tuchanka.topology.types import Cluster

PREVIOUS_RELEASE = 70
"""The revision of the previous release."""
ANSWER_S = 5.0
SHOW_STAMP = f"[ ! -e {RECORD} ] || {{ echo recorded; grep '  {STAMP}$' {RECORD} | tail -n 1; }}"
FIND_OLD_FETCH = f"[ ! -e {FETCH} ] || grep -qF {CHOICE} {FETCH} || echo old\n"
NEW_BOUNDED = BOUNDED.replace(".pl", "-new.pl")
"""The library of the new ``restore_command``; the node's other programs keep the old library."""


def list_older(stamps: Mapping[str, Stamp]) -> list[str]:
    """Return the machines whose installed programs are older than the previous release. Pure."""
    return [machine for machine, stamp in stamps.items() if stamp.revision < PREVIOUS_RELEASE]


async def refuse_older_nodes(deployment: Deployment) -> None:
    """Raise ``DeploymentError`` if a node that answers has programs from before the previous release.

    A node without a record, such as a reinstalled server, has no known version.
    """
    names = [node.name for cluster in deployment.topology.clusters for node in cluster.nodes]
    outputs = await _run_where_reachable(deployment, names, SHOW_STAMP)
    stamps = {name: parse_stamp(read_digests(text).get(STAMP, "")) for name, text in outputs.items() if text}
    for name in list_older(stamps):
        what = f"has the programs of tuchanka {stamps[name].description}, which are too old for this command"
        raise DeploymentError(what, where=name, hint="run 'tuchanka apply' first", code="older-version")


async def prepare_start(deployment: Deployment, cluster: Cluster, away: Collection[str] = ()) -> None:
    """Before a start or a recovery, fix the archive setup of outdated nodes, except those that are ``away``.

    A leftover pointer to a foreign archive is deleted. An old ``restore_command`` is replaced, because it follows a
    foreign timeline, which then prevents any start.
    """
    if deployment.topology.archive and not deployment.topology.adopted:
        names = [node.name for node in cluster.nodes if node.name not in away]
        outputs = await _run_where_reachable(deployment, names, render_source_removal(cluster) + FIND_OLD_FETCH)
        await together(*(_replace_fetch(deployment.machine(name)) for name in outputs if outputs[name].strip()))


async def _replace_fetch(node: Node) -> None:
    """Give a node this version's ``restore_command``, with its own library, until ``apply`` updates all programs."""
    old_name, new_name = (path.rpartition("/")[2] for path in (BOUNDED, NEW_BOUNDED))
    fetch = File(read_resource("fetch.pl").replace(old_name, new_name), mode=0o755)
    for path, file in ((NEW_BOUNDED, File(read_resource("bounded.pl"))), (FETCH, fetch)):
        await replace_file(node, path, file, record_line(path, file.content))


async def _run_where_reachable(deployment: Deployment, names: Sequence[str], script: str) -> dict[str, str]:
    """Run a shell script on these machines at once, and return machine → output for those that answer in time."""

    async def run(machine: Node) -> tuple[str, str | None]:
        work = machine.run(["sh", "-ec", script, "version"], timeout=sum_timeouts(2 * ANSWER_S))
        result = await await_answer(machine, work, subject="a command", timeout_s=ANSWER_S)
        return machine.name, result.stdout if result else None

    outputs, _failures = await apart(*(run(deployment.machine(name)) for name in names if deployment.made(name)))
    return {name: output for name, output in outputs if output is not None}
