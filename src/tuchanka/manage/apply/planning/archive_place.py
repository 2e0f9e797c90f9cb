"""Checks and prepares the place of an archive that is in a shared directory or on a repository host."""

import secrets
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import product
from pathlib import Path

from tuchanka.base.directories import OWNER
from tuchanka.base.errors import DeadlineExceeded, MachineError, Problem
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.machines.systems import system_of
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.planning.host_moves import BackupsLost, is_archive_moved, locate_repository
from tuchanka.manage.apply.planning.model import refuse_first
from tuchanka.node.archive.contents import probe_command
from tuchanka.node.archive.paths import MARKER
from tuchanka.node.postgres import storage
from tuchanka.services.archive.repository import mark_command
from tuchanka.services.archive.service import archive_of, archived_here
from tuchanka.topology.services import Archive
from tuchanka.topology.types import Cluster, Topology

SCRIPT = Path(__file__).with_name("shared_directory.sh").read_text(encoding="utf-8")
ANSWER_S = 30.0
HOLDER = "holder"
"""The note with the place to which an unfinished change has moved the archive."""


def archiving_nodes(cluster: Cluster) -> list[str]:
    """Return the nodes of the cluster that have an archived instance."""
    return [node.name for node in cluster.nodes if archived_here(cluster, node.name)]


def _list_archivers(topology: Topology) -> list[str]:
    return [name for cluster in topology.clusters for name in archiving_nodes(cluster)] if topology.archive else []


def _list_shared_directories(topology: Topology) -> list[Archive]:
    """Return the backup repositories that are in a directory which all nodes mount, without a repository host."""
    places = topology.archive.repositories.values() if topology.archive else ()
    return [place for place in places if place.directory and not place.host]


def list_new_directories(earlier: Sequence[Topology], desired: Topology, node: str) -> list[Archive]:
    """Return the shared directories that the node begins to use. Pure."""

    def list_used(topology: Topology) -> set[str]:
        return {place.path for place in _list_shared_directories(topology) if node in _list_archivers(topology)}

    paths = {path for version in earlier for path in list_used(desired) - list_used(version)}
    return [place for place in _list_shared_directories(desired) if place.path in paths]


async def inspect_place(
    deployment: Lab | Servers, earlier: Sequence[Topology], *, bare: Collection[str], seen: Collection[str]
) -> tuple[list[Problem], list[Problem]]:
    """Check the backup archive's directories from the nodes, changing nothing; return (obstacles, warnings).

    A problem is an obstacle for a node that is new to a directory, and a warning for a node that already uses it.
    Only the uninstalled (``bare``) and the observed (``seen``) nodes are asked. If the archive moves, the result is
    about its old host instead.
    """
    topology = deployment.topology
    if not (topology.archive and any(place.directory for place in topology.archive.repositories.values())):
        return [], []
    nodes = [name for name in _list_archivers(topology) if name in {*bare, *seen}]
    using = [name for name in nodes if name in seen and all(name in _list_archivers(old) for old in earlier)]
    mount_checks = [
        _run_script(deployment.machine(name), place, "mounted")
        for name in nodes
        for place in (
            list_new_directories(earlier, topology, name) if name in using else _list_shared_directories(topology)
        )
    ]

    async def probe(name: str) -> Problem | None:
        instance = archived_here(topology.cluster_of(name), name)[0].name
        return await _find_problem(deployment.machine(name), probe_command(instance), user=OWNER)

    problems = await together(*mount_checks, *map(probe, using))
    if is_archive_moved(earlier, topology):
        return await _inspect_holder(deployment, earlier, is_in_use=not all(problems))
    return [*filter(None, problems[: len(mount_checks)])], [*filter(None, problems[len(mount_checks) :])]


def find_holder(deployment: Lab | Servers, earlier: Sequence[Topology]) -> Deployment:
    """Return the deployment as of the topology whose repository host has the newest WAL during an archive move."""
    places = {locate_repository(topology): topology for topology in (*earlier, deployment.topology)}
    places.pop("", None)
    noted = changes.read_note(deployment.path, "archive", HOLDER)
    return with_topology(deployment, places.get(noted) or next(iter(places.values())))


async def _inspect_holder(
    deployment: Lab | Servers, earlier: Sequence[Topology], *, is_in_use: bool
) -> tuple[list[Problem], list[Problem]]:
    """Return (obstacles, warnings) if the old repository host can't be read: an obstacle if it ``is_in_use``."""
    holder = find_holder(deployment, earlier)
    old, new = archive_of(holder.topology), locate_repository(deployment.topology)
    if not old.host or locate_repository(holder.topology) == new:
        return [], []
    problem = await _find_problem(holder.machine(old.host), ["ls", f"{old.path}/{MARKER}"], user=OWNER)
    if problem is None:
        return [], []
    if is_in_use:
        hint = "restore your access to this machine, so that apply can copy the backups"
        return [Problem(old.host, f"still serves the nodes, but {problem.what}", hint)], []
    hint = f"to keep the backups, start {old.host} first, or put a copy of {old.path} in {new}"
    what = "its archive can't be read, so apply copies no backups to the new repository host"
    return [], [BackupsLost(old.host, what, hint)]


async def _find_problem(machine: Runner, argv: Sequence[str], *, user: str | None, stdin: str = "") -> Problem | None:
    """Run a check; return ``None`` if it passes, else the problem from its last line, ``what; hint``."""
    try:
        done = await machine.run(argv, stdin=stdin.encode(), user=user, timeout=ANSWER_S, check=False)
    except (MachineError, DeadlineExceeded) as error:
        return Problem(machine.name, f"can't check the archive: {error.what}", "check the node and its mounts")
    if not done.status:
        return None
    what, _, hint = done.stderr.strip().rpartition("\n")[2].partition("; ")
    return Problem(
        machine.name, what or "can't use the archive", hint or "run 'tuchanka status' to check the services"
    )


async def _run_script(machine: Runner, archive: Archive, verb: str, name: str = "") -> Problem | None:
    """Run one ``verb`` of shared_directory.sh on a machine, and return the problem that it reports."""
    argv = ["sh", "-s", verb, archive.directory or "", archive.path, name]
    return await _find_problem(machine, argv, user=None if verb == "mounted" else OWNER, stdin=SCRIPT)


async def prove_shared(nodes: Sequence[Runner], archive: Archive) -> None:
    """Raise ``DeploymentError`` unless postgres can write to the same archive directory from all these nodes."""
    first, name = nodes[0], f"{MARKER}-test-{secrets.token_hex(8)}"
    try:
        refuse_first(await _run_script(first, archive, "offer", name))
        for node in nodes[1:]:
            refuse_first(await _run_script(node, archive, "answer", name))
    finally:
        left = await _run_script(first, archive, "remove", name)
    refuse_first(left)


async def open_directory(nodes: Sequence[Runner], archive: Archive) -> None:
    """Create the archive's subdirectory, and mark it once the nodes are shown to share it; safe to repeat.

    Raises:
        DeploymentError: the directory is not mounted or not shared, or postgres can't use it.
    """
    for node in nodes:
        refuse_first(await _run_script(node, archive, "mounted"))
    await storage.run_as_root(nodes[0], "give", (archive.path,))
    await prove_shared(nodes, archive)
    await nodes[0].run(mark_command(archive), timeout=ANSWER_S)


async def open_shared_directory(
    deployment: Deployment, machines: Collection[str], only: Sequence[Archive] = ()
) -> None:
    """Create and verify the archive's shared directories, or ``only`` these, in the clusters of these machines."""
    topology = deployment.topology
    for cluster, place in product(topology.clusters, only or _list_shared_directories(topology)):
        # A node that has the archive already comes first, so that a new node's directory is compared with it.
        names = sorted(archiving_nodes(cluster), key=lambda name: name in machines)
        if {*names} & {*machines}:
            await open_directory([*map(deployment.machine, names)], place)


def find_version_conflicts(versions: Mapping[str, str], host: str) -> Iterator[Problem]:
    """Yield an obstacle for each node whose pgBackRest differs from the repository host's. Pure."""
    for name, version in versions.items():
        if version != versions[host]:
            what = f"has or would get pgBackRest {version}, and the repository host {host} {versions[host]}"
            hint = "install the same version on both machines, because pgBackRest refuses any other version"
            yield Problem(name, what, hint)


async def refuse_other_versions(deployment: Deployment, machines: Collection[str]) -> None:
    """Raise ``DeploymentError`` if these servers' pgBackRest would differ between a node and the repository host."""
    topology = deployment.topology
    host, nodes = topology.archive and topology.archive.host, _list_archivers(topology)
    names = nodes if host in machines else [name for name in nodes if name in machines]
    if host and names:
        asked = [host, *names]
        command = ["sh", "-c", system_of(topology).commands.find_version, "version", "pgbackrest"]
        answers = await together(*(deployment.machine(name).run(command) for name in asked))
        versions = {name: done.stdout.strip() for name, done in zip(asked, answers, strict=True)}
        refuse_first(*find_version_conflicts(versions, host))
