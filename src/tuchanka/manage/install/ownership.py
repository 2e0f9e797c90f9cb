"""Whether each port and each path in the machines' inventories has a single owner. Pure."""

import re
from collections import defaultdict
from collections.abc import Iterator
from fnmatch import fnmatchcase
from itertools import count

from tuchanka.base.errors import Problem, TopologyError
from tuchanka.manage.install.inventory import list_paths, list_ports
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.topology.types import Topology

USUAL_PORT, HIGHEST_PORT = 5432, 65535
LINKED = ((re.compile(r"^/(?=(s?bin|lib|lib64)/)"), "/usr/"), (re.compile(r"^/var/run/"), "/run/"))
"""The directories that are links on every supported system, and where they lead."""


def check_ports(topology: Topology) -> Iterator[Problem]:
    """Yield a problem for each key that gives a port a second owner, or leads to a port that does not exist."""
    ports = {machine.name: list_ports(topology, machine.name) for machine in topology.machines}
    numbers = {port.number for claimed in ports.values() for port in claimed}
    hint = f"use another port, such as {next(number for number in count(USUAL_PORT) if number not in numbers)}"
    clashes = defaultdict[tuple[str, str], list[tuple[str, Port, Port]]](list)
    for machine, claimed in ports.items():
        for first, second in _find_shared_ports(claimed):
            blamed, other = (second, first) if second.key else (first, second)
            clashes[blamed.key, other.key].append((machine, blamed, other))
    reported = set[tuple[str, str]]()
    for (key, _), places in clashes.items():
        _, blamed, other = places[-1]
        machines = ", ".join(dict.fromkeys(machine for machine, _, _ in places))
        what = f"{other.owner} and {blamed.owner} both need port {blamed.number} on {machines}"
        if (key, what) in reported:  # several keys can give the port to the same program
            continue
        reported.add((key, what))
        if {blamed.bind, other.bind} == {"address", "loopback"}:
            yield Problem(key, f"{what}, which works only while their addresses differ", hint, "warning")
        else:
            yield Problem(key, what, hint)
    too_high = {port.key: port for claimed in ports.values() for port in claimed if port.number > HIGHEST_PORT}
    for key, port in too_high.items():
        yield Problem(key, f"{port.owner} would need port {port.number}, which does not exist", hint)


def _find_shared_ports(ports: tuple[Port, ...]) -> Iterator[tuple[Port, Port]]:
    """Yield each two uses of one port, unless both are fixed: a witness repeats those for each of its clusters."""
    for index, second in enumerate(ports):
        for first in ports[:index]:
            if (first.protocol, first.number) == (second.protocol, second.number) and (first.key or second.key):
                yield first, second


def check_paths(topology: Topology) -> Iterator[Problem]:
    """Yield a problem for each path that the topology chooses, and that something else owns.

    The topology must be fit to be rendered.
    """
    if not _has_chosen_paths(topology):
        return
    rivals = defaultdict[OwnedPath, list[OwnedPath]](list)
    for machine in topology.machines:
        paths = list_paths(topology, machine.name)
        for chosen in (owned for owned in paths if owned.key):
            rivals[chosen] += (owned for owned in paths if _is_rival(chosen, owned))
    for chosen, others in rivals.items():
        if others:
            yield _describe_conflict(chosen, min(others, key=lambda owned: owned.kind == "reserved"))


def refuse_path_conflicts(topology: Topology) -> None:
    """Raise ``TopologyError`` if a path that the topology chooses has another owner."""
    for problem in check_paths(topology):
        if problem.severity == "error":
            raise TopologyError(problem.what, where=f"{topology.source}: {problem.where}", hint=problem.hint)


def _has_chosen_paths(topology: Topology) -> bool:
    """Say whether the topology chooses any path on a machine; otherwise nothing has to be rendered."""
    instances = (instance for cluster in topology.clusters for instance in cluster.instances)
    if any(instance.requires or instance.data_directory or instance.wal_directory for instance in instances):
        return True
    return bool(topology.archive and any(place.directory for place in topology.archive.repositories.values()))


def _is_rival(chosen: OwnedPath, other: OwnedPath) -> bool:
    """Say whether the user's ``chosen`` path overlaps ``other``, in a way that no other check handles."""
    if other == chosen:
        return False
    if other.kind == "required" and (chosen.kind != "required" or _split(chosen.path) == _split(other.path)):
        return False  # ``own_files`` compares the contents of two required files with one path
    if other.key and chosen.key.endswith("_directory") and other.kind != "required":
        return False  # the loader compares data directories, and the archive's directory gives way
    return all(map(fnmatchcase, _split(chosen.path), _split(other.path), strict=False))


def _split(path: str) -> list[str]:
    return resolve_links(path).split("/")


def resolve_links(path: str) -> str:
    """Return a path with the system's standard symlinks resolved, such as /lib and /var/run; reads no disk."""
    for link, target in LINKED:
        path = link.sub(target, path)
    return path


def _describe_conflict(chosen: OwnedPath, other: OwnedPath) -> Problem:
    """Return the error for a user's ``chosen`` path that overlaps ``other``; inside a reserved path, a warning."""
    purpose = other.purpose or "a required file"
    depth = len(_split(chosen.path)) - len(_split(other.path))
    if other.kind == "reserved" and depth > 0:
        what = f"{chosen.path} is among {purpose}, where a later version or another key may need that name"
        return Problem(chosen.key, what, f"choose a path outside {other.path}", "warning")
    if depth == 0:
        what = f"{chosen.path} is already the path of {purpose}"
    else:
        what = f"{chosen.path} overlaps {purpose}, {other.path}"
    return Problem(chosen.key, what, "choose another path")
