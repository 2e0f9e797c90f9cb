"""The state and the lock as the servers keep them: the scripts that run there, and reading the state.

Each node has the whole state. A witness may serve several deployments and gets no secrets: for each deployment it has
a lock, and the version of the newest state.
"""

import uuid
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from tuchanka.base.quoting import with_variables
from tuchanka.base.runner import Completed
from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment import state_copy
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.majority import Version, deployment_of, to_fetch, version_in
from tuchanka.machines.servers import Server, server
from tuchanka.machines.ssh import ENDED
from tuchanka.topology.load import load
from tuchanka.topology.types import Topology

HOME = "/var/lib/tuchanka"
STATE = f"{HOME}/state.tar"
"""For root alone: it has the passwords."""
WITNESSED = f"{HOME}/witnessed"
UNTOUCHED, CONFLICT = 9, 10
STATE_SCRIPT = with_variables(
    Path(__file__).with_name("shared_state.sh").read_text(encoding="utf-8"),
    home=HOME,
    state=STATE,
    witnessed=WITNESSED,
    ended=ENDED,
    untouched=UNTOUCHED,
    conflict=CONFLICT,
)


def server_of(topology: Topology, name: str) -> Server:
    """Return the server of this name, which need not be in the topology any more."""
    return server(name, topology.ssh.hosts.get(name, name), topology.ssh.config)


def node_names(topology: Topology) -> list[str]:
    """Return the names of the nodes of all clusters."""
    return [node.name for cluster in topology.clusters for node in cluster.nodes]


def reach_like(kept: Topology, wanted: Topology) -> Topology:
    """Return the applied topology with this administrator's way to the servers. Pure.

    The SSH names of the administrator who has applied it count only for machines that ``wanted`` lacks.
    """
    others = {name: host for name, host in kept.ssh.hosts.items() if not wanted.has_machine(name)}
    return replace(kept, ssh=replace(wanted.ssh, hosts={**others, **wanted.ssh.hosts}), source=wanted.source)


def read_kept(folder: StateFolder) -> Topology | None:
    """Return the topology of a copy, if it has any."""
    if not folder.topology_file.exists():
        return None
    return load(folder.topology_file, folder.topology_folder, existing=True)


async def show_version(machine: Server, witnessed: str = "") -> Completed:
    """Ask a node for the version of its state, or a witness for that of the deployment ``witnessed``."""
    return await machine.run(["sh", "-c", STATE_SCRIPT, "state", witnessed], check=False)


def choose_copy(
    last: StateFolder, nodes: Sequence[Server], shown: Mapping[str, Completed]
) -> tuple[StateFolder, str]:
    """Return the local copy for these nodes, and the deployment's ID; ``last`` is the copy last used with them.

    Raises:
        DeploymentError: the nodes belong to several deployments.
    """
    deployment = deployment_of({name: version_in(answer.stdout) for name, answer in shown.items()})
    if not deployment and len(shown) == len(nodes) and all(answer.status == UNTOUCHED for answer in shown.values()):
        if state_copy.has_route(last, [node.route for node in nodes]):  # all of them were installed anew
            state_copy.write_routes(last, ())
    else:
        deployment = deployment or state_copy.read_version(last).deployment
    deployment = deployment or uuid.uuid4().hex
    return state_copy.copy_of(last, deployment), deployment


async def update_copy(
    folder: StateFolder,
    nodes: Sequence[Server],
    versions: Mapping[str, Version],
    witnessed: Collection[Version] = (),
    *,
    reserved: bool = False,
) -> None:
    """Replace the copy if one of the nodes, which have these versions, has a newer state."""
    if newest := to_fetch(state_copy.read_version(folder), versions, witnessed):
        packed = await next(node for node in nodes if node.name == newest).get(STATE)
        state_copy.replace_copy(folder, state_copy.unpack(packed, newest), reserved=reserved)
    if state_copy.read_version(folder).serial:
        state_copy.write_routes(folder, [node.route for node in nodes])


async def fetch_state(last: StateFolder, nodes: Sequence[Server]) -> StateFolder:
    """Return the local copy for these nodes, as new as those that answer have it; no lock is taken.

    Raises:
        MachineError: no node answers.
        DeploymentError: the nodes belong to several deployments.
    """

    async def ask(node: Server) -> tuple[str, Completed]:
        return node.name, await show_version(node)

    answers, failed = await apart(*map(ask, nodes))
    if not answers:
        raise failed[0]
    folder, _ = choose_copy(last, nodes, dict(answers))
    await update_copy(folder, nodes, {name: version_in(shown.stdout) for name, shown in answers})
    return folder


def find_last_copy(root: Path, topology: Topology) -> StateFolder:
    """Return the copy below ``root`` that was last used with the topology's servers, without asking them."""
    old = StateFolder(root / topology.name)
    if copies := state_copy.find_copies(old):
        routes = [server_of(topology, name).route for name in node_names(topology)]
        if found := next((copy for copy in copies if state_copy.has_route(copy, routes)), None):
            return found
    # A copy of an earlier version records no routes, so the nodes' addresses identify it.
    imported = {state_copy.read_version(copy).deployment for copy in copies}
    if state_copy.read_version(old).deployment not in imported:
        kept = read_kept(old)
        if kept is None or {node.address for node in kept.machines} & {node.address for node in topology.machines}:
            return old
    return StateFolder(root / f"{topology.name}.unknown")
