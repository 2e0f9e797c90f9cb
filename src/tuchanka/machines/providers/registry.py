"""Every provider by its name: the only way to a provider from outside.

A new provider is a room below ``providers/`` with its packages in a ``packages.txt``, its ``KIND`` in a
``provider.py``, and its name here.
"""

from collections.abc import Callable, Coroutine, Iterator
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any

from tuchanka.base.errors import Problem, TopologyError
from tuchanka.machines.base import Missing, Provider
from tuchanka.machines.providers.bridge import NAME_LONGEST
from tuchanka.machines.providers.host import HostCheck
from tuchanka.machines.systems.debian_image import POSTGRESQL
from tuchanka.topology.found import SERVERS
from tuchanka.topology.types import AnyMachine, Topology


@dataclass(frozen=True, slots=True)
class Kind:
    """One provider.

    ``make`` takes a lab's state folder, its topology and the watchdog's timeout in seconds. ``missing`` is as
    ``Provider.missing``, for all labs of this host. ``checks`` looks at the host for a lab whose machines are below
    a folder. ``findings`` says what of a topology it can't do; pure. ``traces`` and ``destroy`` take a lab's state
    folder alone: what the lab has on this host outside that folder, in words, and taking it away. ``card`` is how a
    machine's systemd knows its network card: a line for ``[Match]`` in systemd.network(5). ``needs_root``: only root
    can touch its machines. ``sets_clock``: a machine has a clock of its own, which it may set. ``sets_watchdog``:
    its watchdog takes its timeout from the machine. ``pace`` says how many times as long as on this host a program
    takes in its machines: more than 1 where the processor is emulated. It may look at the host.
    """

    make: Callable[[Path, Topology, float], Provider]
    missing: Callable[[], Missing]
    checks: Callable[[Path], tuple[HostCheck, ...]]
    findings: Callable[[Topology], tuple[Problem, ...]]
    traces: Callable[[Path], tuple[str, ...]]
    destroy: Callable[[Path], Coroutine[Any, Any, None]]
    card: Callable[[AnyMachine], str]
    needs_root: bool
    sets_clock: bool
    sets_watchdog: bool
    pace: Callable[[Topology], float]


# --- What the machines' image hasn't got, or their network can't name. Pure


def image_findings(topology: Topology) -> tuple[Problem, ...]:
    """Return a problem for each PostgreSQL version that a lab's image lacks, and each too long machine name."""
    return (*_versions(topology), *_names(topology))


def _versions(topology: Topology) -> Iterator[Problem]:
    for version in topology.versions:
        if version not in POSTGRESQL:
            what = f"PostgreSQL {version} is not available for the machines' image"
            for key in _keys(topology, version):
                yield Problem(key, what, f"use {' or '.join(map(str, POSTGRESQL))}")


def _keys(topology: Topology, version: int) -> Iterator[str]:
    """Yield the topology keys that select a PostgreSQL version, at the widest level where all instances use it."""
    if topology.versions == (version,):
        yield "postgresql"
        return
    for cluster in topology.clusters:
        users = [instance for instance in cluster.instances if instance.postgresql == version]
        if len(users) == len(cluster.instances):
            yield f"clusters.{cluster.name}.postgresql"
        else:
            yield from (f"clusters.{cluster.name}.instances.{instance.name}.postgresql" for instance in users)


def _names(topology: Topology) -> Iterator[Problem]:
    keys = {machine.name: f"services.{machine.name}" for machine in topology.services}
    for cluster in topology.clusters:
        keys |= {node.name: f"clusters.{cluster.name}.nodes.{node.name}" for node in cluster.nodes}
        keys |= {replica.name: f"clusters.{cluster.name}.replicas.{replica.name}" for replica in cluster.replicas}
    for machine in topology.machines:
        if len(machine.name) > NAME_LONGEST:
            what = "the machine's socket paths would exceed Linux's length limit"
            hint = f"use a name of at most {NAME_LONGEST} characters"
            yield Problem(keys.get(machine.name, "witness.name"), what, hint)


NAMES = ("nspawn", "libvirt", "virtualbox")
"""Those that make machines. Servers exist, so they have no ``Kind``."""
FASTEST = "fast"
"""The timing profile without room for slow machines."""


def _absent(name: str) -> tuple[str, str]:
    """Return the problem and the hint for an unknown provider name."""
    return f"there is no provider {name!r}", f"choose from: {', '.join((*NAMES, SERVERS))}"


def kind(name: str) -> Kind:
    """Import and return the provider called ``name``; raise ``TopologyError`` if there is none."""
    if name not in NAMES:
        what, hint = _absent(name)
        raise TopologyError(what, where="provider", hint=hint)
    # Imported only now: most commands are about one provider, and start sooner without the others.
    provider: Kind = import_module(f"tuchanka.machines.providers.{name}.provider").KIND
    return provider


def needs_root(name: str) -> bool:
    """Say whether the provider needs root. True for an unknown name, which is refused elsewhere."""
    return kind(name).needs_root if name in NAMES else name != SERVERS


def make(folder: Path, topology: Topology, *, watchdog_s: float) -> Provider:
    """Return the topology's provider for the lab in ``folder``."""
    return kind(topology.provider).make(folder, topology, watchdog_s)


def findings(topology: Topology) -> tuple[Problem, ...]:
    """Return why the topology's provider can't run it on this host; nothing for existing servers."""
    if not topology.environment.owns_machines:
        return ()
    if topology.provider not in NAMES:
        return (Problem("provider", *_absent(topology.provider)),)
    provider = kind(topology.provider)
    return (*provider.findings(topology), *too_fast(topology, provider.pace(topology)))


def too_fast(topology: Topology, pace: float) -> tuple[Problem, ...]:
    """Return a problem if the profile ``fast`` meets emulated machines, which are ``pace`` times slower. Pure."""
    if topology.profile != FASTEST or pace <= 1:
        return ()
    what = (
        f"{FASTEST!r} requires machines at full speed, but these are emulated and {pace:g} times slower: a busy "
        "node would be treated as failed, and a cut-off primary might still be running when the new primary "
        "starts"
    )
    return (Problem("profile", what, "use the profile 'steady', or a host with KVM"),)


def refuse_impossible(topology: Topology) -> None:
    """Raise ``TopologyError`` for the first reason why the topology's provider can't run it."""
    for problem in findings(topology):
        if problem.severity == "error":
            raise TopologyError(problem.what, where=f"{topology.source}: {problem.where}", hint=problem.hint)
