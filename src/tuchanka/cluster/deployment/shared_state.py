"""The state and the lock as the servers keep them: the scripts that run there, and reading the state.

Each node has the whole state. A witness may serve several deployments and gets no secrets: for each deployment it has
a lock, and the version of the newest state.
"""

import re
import uuid
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from tuchanka.base.files import printable
from tuchanka.base.quoting import with_variables
from tuchanka.base.runner import Completed
from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment import state_copy
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.majority import Version, deployment_of, to_fetch, version_in
from tuchanka.machines.keeper import ENDED
from tuchanka.machines.providers.machine import GET_S
from tuchanka.machines.servers import Server, server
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


def reach_like(applied: Topology, wanted: Topology) -> Topology:
    """Return the ``applied`` topology with the SSH settings of ``wanted``, this administrator's file. Pure.

    The SSH names of the administrator who has applied it count only for machines that ``wanted`` lacks.
    """
    others = {name: host for name, host in applied.ssh.hosts.items() if not wanted.has_machine(name)}
    return replace(applied, ssh=replace(wanted.ssh, hosts={**others, **wanted.ssh.hosts}), source=wanted.source)


async def show_version(machine: Server, witnessed: str = "") -> Completed:
    """Return the result of a command that prints the version of the deployment's state on a machine.

    A witness needs the deployment's ID as ``witnessed``. The status is ``UNTOUCHED`` if tuchanka has no directory
    there.
    """
    return await machine.run(["sh", "-c", STATE_SCRIPT, "state", witnessed], check=False)


def choose_copy(
    last: StateFolder, nodes: Sequence[Server], shown: Mapping[str, Completed]
) -> tuple[StateFolder, str]:
    """Return the local state folder for these nodes, and their deployment's ID; raise if they have several IDs.

    ``last`` is the folder that was last used with them, and ``shown`` has their answers to ``show_version``.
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
    folder: StateFolder, nodes: Sequence[Server], versions: Mapping[str, Version], witnessed: Collection[Version]
) -> None:
    """Download the deployment's whole state into ``folder`` if a node has a newer one, and record the SSH routes.

    ``versions`` maps each node to its state's version, and ``witnessed`` are the versions that witnesses have
    recorded. The caller has reserved the folder.
    """
    if newest := to_fetch(state_copy.read_version(folder), versions, witnessed):
        packed = await next(node for node in nodes if node.name == newest).get(STATE)
        state_copy.replace_copy(folder, state_copy.unpack(packed, newest))
    if state_copy.read_version(folder).serial:
        state_copy.write_routes(folder, [node.route for node in nodes])


async def read_files(
    node: Server, withheld: re.Pattern[str] = state_copy.SECRET_FILES
) -> dict[str, tuple[bytes, int]]:
    """Return name → content and mode of a node's state; files whose names match ``withheld`` don't leave the node."""
    # Not by ``run``, which writes the output into the log.
    argv = ["sh", "-ec", STATE_SCRIPT, "read-state", "", withheld.pattern]
    status, output, errors = await node.execute(argv, b"", None, GET_S)
    if status != 0:
        reason = errors.decode(errors="replace").strip().partition("\n")[0]
        raise state_copy.make_state_error(node.name, f"is damaged ({printable(reason)})")
    return state_copy.unpack_listed(output, node.name)


async def fetch_state(last: StateFolder, nodes: Sequence[Server], *, with_secrets: bool = False) -> StateFolder:
    """Update the local copy of the deployment's state from the nodes that answer, without a lock, and return it.

    ``last`` is the copy that was last used with these nodes. No secret is written to the copy. ``with_secrets``
    fetches all but the CAs' keys, into memory.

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
    local = state_copy.read_version(folder)
    if newest := to_fetch(local, {name: version_in(shown.stdout) for name, shown in answers}):
        withheld = state_copy.AUTHORITY_KEYS if with_secrets else state_copy.SECRET_FILES
        files = await read_files(next(node for node in nodes if node.name == newest), withheld)
        folder = replace(folder, in_memory=state_copy.replace_public_files(folder, files))
    if newest or local.serial:
        state_copy.write_routes(folder, [node.route for node in nodes])
    return folder


def find_last_copy(root: Path, topology: Topology) -> StateFolder:
    """Return the state folder last used with the topology's servers, or else a placeholder; no server is asked."""
    unknown = StateFolder(root / f"{topology.name}.unknown")
    copies = state_copy.find_copies(unknown)
    routes = [server_of(topology, name).route for name in node_names(topology)] if copies else []
    return next((copy for copy in copies if state_copy.has_route(copy, routes)), unknown)
