"""Takes a witness or a machine for services over from a deployment whose nodes are lost.

Only a machine with an observer belongs to one deployment. That deployment is known to be lost if the topology's own
nodes have the addresses of all its nodes. Silence proves nothing, so any other case needs ``--take-over``, and a
sign of life forbids the takeover.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath

from tuchanka.base.errors import Problem
from tuchanka.base.quoting import with_variables
from tuchanka.cluster.contract.configuration import list_former_voters
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.shared_state import HOME as STATE_HOME
from tuchanka.manage.apply.planning.model import FormerOwner, refuse_first
from tuchanka.manage.install.inventory import SETTINGS
from tuchanka.node.archive.paths import REPOSITORY_CONF
from tuchanka.node.replica import files as replica_files
from tuchanka.services import monitor
from tuchanka.services.links import ACTIVATE_ROUTES
from tuchanka.services.node_package import HOME as PROGRAMS
from tuchanka.services.observer import SERVED_NODES
from tuchanka.topology.links import list_addresses
from tuchanka.topology.types import Topology

SCRIPT = Path(__file__).with_name("former_owner.sh").read_text(encoding="utf-8")
KEPT = f"{STATE_HOME}/former"
"""Has the files of each deployment from which the machine was taken over."""
LOOK_S, RELEASE_S = 60, 180
KINDS = ("role", "node", "path", "voter", "port", "life", "peer", "answers", "archive", "written", "end")
HAS_DATA = {
    "node": "use another machine, or first run 'tuchanka leave' for that deployment",
    "replica": "its data may be newer than the archive, so see docs/emergencies.md; or use another machine",
}


def _list_own_addresses(topology: Topology) -> list[str]:
    nodes = (node for cluster in topology.clusters for node in cluster.nodes)
    return [str(address) for node in nodes for address in list_addresses(node)]


def render_script(topology: Topology, action: str) -> str:
    """Return the script that reports (``show``) or disables (``release``) another deployment's setup. Pure."""
    voters = list_former_voters()
    parts = {
        "show_owned_by_stacks": [voter.show_owned for voter in voters],
        "show_life_of_stacks": [voter.show_life for voter in voters],
        "release_from_stacks": [voter.release for voter in voters],
    }
    functions = "".join(
        f"{name}() {{\n" + "".join(f"(\n{script}\n)\n" for script in scripts if script) + "}\n"
        for name, scripts in parts.items()
    )
    ports = {monitor.PEER_PORT, *(instance.port for cluster in topology.clusters for instance in cluster.instances)}
    return with_variables(
        f"set -- {action}\n{functions}{SCRIPT}",
        served=SERVED_NODES,
        clusters=" ".join(cluster.name for cluster in topology.clusters),
        own=" ".join(_list_own_addresses(topology)),
        ports=" ".join(map(str, sorted(ports))),
        etc=SETTINGS,
        programs=PROGRAMS,
        repository=REPOSITORY_CONF,
        monitor=monitor.SETTINGS,
        replica=replica_files.SETTINGS,
        kept=KEPT,
    )


def judge_former_owner(topology: Topology, machine: str, shown: str) -> FormerOwner | Problem | None:
    """Decide from the inspection script's output (``shown``) whether another deployment's machine is free to take.

    Return a ``FormerOwner`` if that deployment shows no sign of life, a ``Problem`` if the machine can't be taken
    over, and ``None`` if no other deployment is installed there.
    """
    if not shown.strip():
        return None
    lines = [line.partition(" ") for line in shown.splitlines()]
    facts = {kind: [value for word, _, value in lines if word == kind] for kind in KINDS}
    if not facts["end"]:
        return Problem(machine, "has another deployment's files, which cannot be inspected", "check the server")
    for role in facts["role"]:
        return Problem(machine, f"is a {role} of another deployment", HAS_DATA[role])
    if topology.is_replica(machine):
        return Problem(machine, "serves another deployment", HAS_DATA["node"])
    own_addresses, nodes = _list_own_addresses(topology), [line.split()[1:] for line in facts["node"]]
    unaccounted = {address: name for name, address in nodes if address not in own_addresses}
    is_lost = bool(nodes) and not unaccounted
    if sign := next(_list_signs_of_life(facts, own_addresses, unaccounted, is_lost=is_lost), ""):
        hint = "use another machine; or switch that deployment's nodes off, and repeat the command in 3 minutes"
        return Problem(machine, f"still serves another deployment: {sign}", hint)
    missing = " and ".join(f"{name} ({address})" for address, name in unaccounted.items())
    return FormerOwner(
        machine,
        doubt="" if is_lost else f"no answer comes from {missing}" if nodes else "its nodes are unknown",
        archive=next(iter(facts["archive"]), ""),
        paths=tuple(facts["path"]),
        ports=tuple(sorted({*map(int, facts["port"])})),
        has_voter=bool(facts["voter"]),
    )


def _list_signs_of_life(
    facts: Mapping[str, Sequence[str]], own_addresses: Collection[str], nodes: Mapping[str, str], *, is_lost: bool
) -> Iterator[str]:
    """Yield the evidence that the other deployment on a machine still runs.

    ``facts`` are the lines of the inspection script, by kind. ``nodes`` maps address → name of its nodes at addresses
    other than ours. ``is_lost``: our nodes have all its addresses, so recent archive writes prove nothing.
    """
    yield from facts["life"]
    yield from (f"its node {nodes[address]} ({address}) answers" for address in facts["answers"])
    yield from (f"{address} is connected to it" for address in facts["peer"] if address not in own_addresses)
    if facts["written"] and not is_lost:
        yield "its archive was written in the last 3 minutes"


def omit_owned(shown: Mapping[str, str], owner: FormerOwner) -> dict[str, str]:
    """Return a server's check outputs without the ports, files and data of the ``owner`` that it is taken from."""
    places = (place for place in shown["listening"].split() if int(place.rpartition(":")[2]) not in owner.ports)
    files = (
        path
        for path in shown["files"].splitlines()
        if not any(PurePosixPath(path).is_relative_to(owned) for owned in owner.paths)
    )
    taken = "" if owner.has_voter else shown["taken"]
    return {**shown, "listening": "\n".join(places), "files": "\n".join(files), "taken": taken}


async def release_machine(deployment: Deployment, planned: FormerOwner) -> None:
    """Stop the former deployment's units on the machine, and move its files aside; the archive stays as it is.

    Raises:
        DeploymentError: that deployment has come back, or has changed, since the plan was made.
    """
    topology, machine = deployment.topology, deployment.machine(planned.machine)
    shown = await ask(machine, render_script(topology, "show"), timeout=LOOK_S)
    verdict = judge_former_owner(topology, machine.name, shown.stdout)
    if isinstance(verdict, FormerOwner) and verdict.doubt != planned.doubt:
        verdict = Problem(machine.name, "has changed since the plan was made", "repeat the command")
    if isinstance(verdict, Problem):
        refuse_first(verdict)
    elif verdict:
        script = f"{render_script(topology, 'release')}{ACTIVATE_ROUTES}\n"
        await machine.run(["sh", "-ec", script, "release"], timeout=RELEASE_S)
