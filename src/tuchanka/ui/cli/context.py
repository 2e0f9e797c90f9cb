"""What every command starts from: the program's options, the topology, the lab and its lock."""

import asyncio
import os
import shutil
import signal
import sys
from collections.abc import Coroutine, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from contextvars import ContextVar
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Any, TypeVar

import typer

from tuchanka import logbook
from tuchanka.cluster.contract.blueprint import profile_timeouts, read_timeouts, watchdog_s
from tuchanka.cluster.deployment.causes import log_causes
from tuchanka.cluster.deployment.folder import StateFolder, labs_root
from tuchanka.cluster.deployment.hold import Hold
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.recorded import as_applied
from tuchanka.cluster.deployment.revision import read_stamp, refuse_newer
from tuchanka.cluster.deployment.secrets import hide_secrets
from tuchanka.cluster.deployment.servers import Servers, folder_of
from tuchanka.cluster.deployment.shared_state import fetch_state, node_names, reach_like, server_of
from tuchanka.errors import DeadlineExceeded, DeploymentError, HostError, MachineError, TopologyError, TuchankaError
from tuchanka.machines.providers import registry
from tuchanka.machines.providers.paths import folders_of
from tuchanka.manage.install.borrowed_files import borrow_missing
from tuchanka.manage.install.own_files import missing_files
from tuchanka.manage.lint.instances import outdated
from tuchanka.manage.lint.topology import usable
from tuchanka.topology.differ import differences, in_short
from tuchanka.topology.load import default_text, load, parse, read
from tuchanka.topology.types import Cluster, Topology
from tuchanka.ui.cli.options import Globals, settings
from tuchanka.waiting import at_pace

ADOPTED = frozenset(
    {"status", "mon", "alarms", "metrics", "diagram", "explain", "ready", "measure"}
    | {"topology", "check", "timing", "plan", "hosts", "serve"}
)
"""The commands that take an adopted cluster, which they only read."""
DEPLOYED = ADOPTED | {
    *("apply", "forget", "up", "restore", "cluster", "switchover", "standby", "unstandby", "maintenance", "fence"),
    *("update", "upgrade", "move", "jobs", "test", "heartbeat", "exec", "logs", "psql", "uri", "render"),
    *("archive", "roles", "watchdog", "reboot"),
}
"""Those that take servers which ``apply`` has deployed. Any other is refused as soon as it reads such a topology."""
HOLD: ContextVar[Hold | None] = ContextVar("hold", default=None)
"""The lock on servers under which ``run`` works."""
T = TypeVar("T")
Clusters = Annotated[list[str] | None, typer.Argument(help="Clusters.", show_default="all")]
Targets = Annotated[list[str] | None, typer.Argument(help="Clusters or nodes.", show_default="all")]


def lab_path(context: typer.Context) -> Path:
    """Return the lab's state folder: that of ``--lab``, or the one with the topology's name."""
    return lab_paths(context)[0]


def lab_paths(context: typer.Context) -> tuple[Path, ...]:
    """Return every path of the lab's state folder under which something of it may run; see ``folders_of``."""
    ours = settings(context)
    if ours.lab is not None:
        return folders_of(ours.lab)
    try:
        topology = _named(ours)
    except TopologyError:
        topology = _named(ours, existing=True)
    return folders_of(labs_root(topology.provider) / topology.name)


def read_topology(context: typer.Context) -> tuple[Topology, str]:
    """Return the topology that the command is about, and its text.

    It is the file of ``--topology``; else the one that the lab was built from; else the built-in one.
    """
    ours = settings(context)
    if ours.topology is not None:
        return _asked(context), ours.text or ""
    folder = StateFolder(lab_path(context))
    if folder.topology_file.exists():
        found = _of(folder)
        _warn(context, found)
        return found, folder.topology_file.read_text(encoding="utf-8")
    return _load(None), default_text()


def _asked(context: typer.Context) -> Topology:
    """Return that of ``--topology``; what only existing labs may have, it may have if the lab was built from it."""
    try:
        return _named(settings(context))
    except TopologyError:
        found = _named(settings(context), existing=True)
        if not is_built_from(context, found):
            raise
        _warn(context, found)
        return found


def is_built_from(context: typer.Context, topology: Topology) -> bool:
    """Say whether there is a lab, and it was built from this topology."""
    folder = StateFolder(lab_path(context))
    return folder.exists and folder.topology_file.exists() and not differences(built_from(folder), topology)


def _warn(context: typer.Context, topology: Topology) -> None:
    """Say once what new labs can't have."""
    ours, found = settings(context), outdated(topology)
    if found and not ours.warned:
        ours.warned = True
        sys.stderr.write(
            f"tuchanka: warning: {topology.source}: new labs can't have the settings {', '.join(found)}, "
            "which tuchanka decides; this lab keeps them\n"
        )


def built_from(folder: StateFolder) -> Topology:
    """Return the topology that the lab was built from: its own copy of the file.

    Raises:
        DeploymentError: there is no lab.
    """
    folder.read_marker()
    return _of(folder)


def _of(folder: StateFolder) -> Topology:
    return as_applied(folder, _load(folder.topology_file, folder.topology_folder, existing=True))


def _named(ours: Globals, *, existing: bool = False) -> Topology:
    """Return the topology of ``--topology``, or the built-in one without it; its text is kept in ``ours``."""
    if ours.topology is None:
        return _load(None)
    if ours.text is None:
        ours.text = read(ours.topology)
    topology = usable(parse(ours.text, str(ours.topology), ours.topology_folder, existing=existing))
    ours.adopted = topology.adopted
    if ours.command not in (ADOPTED if topology.adopted else DEPLOYED):
        refuse_servers(ours, topology)
    return topology


def refuse_servers(ours: Globals, topology: Topology) -> None:
    """Go on only with a lab's topology.

    Raises:
        DeploymentError: it is one of servers.
    """
    if topology.adopted:
        what = f"'{ours.command}' needs a lab: servers without a [network] are adopted, and only read"
        raise DeploymentError(what, where=topology.source, hint="docs/how-to/servers.md says what works there")
    if topology.on_servers:
        what = f"'{ours.command}' needs a lab, not servers"
        raise DeploymentError(what, where=topology.source, hint="docs/how-to/deploy.md says what works there")


def _load(path: Path | None, relative_to: Path | None = None, *, existing: bool = False) -> Topology:
    """Return the topology in the file, if everything that it names is there to be used."""
    return usable(load(path, relative_to, existing=existing))


def need_root(provider: str, what: str) -> None:
    """Refuse to touch machines as an ordinary user, where their provider needs root.

    At a terminal sudo is asked, and the command begins anew.

    Raises:
        HostError: the user isn't root.
    """
    if os.geteuid() == 0 or not registry.needs_root(provider):
        return
    if sys.stdin.isatty() and sys.stderr.isatty() and shutil.which("sudo"):
        sys.stderr.write(f"tuchanka: {what} needs root: sudo asks for your password, unless it knows you\n")
        sys.stderr.flush()
        os.execvp("sudo", ["sudo", sys.executable, *sys.orig_argv[1:]])  # noqa: S606 - this very program
    raise HostError(f"{what} needs root", hint="run it with sudo")


def tell(failed: Sequence[TuchankaError]) -> None:
    """Raise why some of several things could not be looked at, if there are any; the others have been shown."""
    if len(failed) == 1:
        raise failed[0]
    if failed:
        raise DeploymentError("; ".join(map(str, failed)))


def open_deployment(context: typer.Context) -> Lab | Servers:
    """Return the topology's servers, or else the lab."""
    topology, _ = read_topology(context)
    return Servers(topology, copy=folder_of(topology)) if topology.on_servers else open_lab(context)


def open_made(context: typer.Context) -> Lab | Servers:
    """Return the lab, or the servers as they were deployed."""
    topology, _ = read_topology(context)
    return _must_be_deployed(open_servers(context), topology) if topology.on_servers else open_lab(context)


@contextmanager
def held_deployment(context: typer.Context) -> Iterator[Lab | Servers]:
    """Open the lab, or the servers as they were deployed, for one command alone."""
    topology, _ = read_topology(context)
    with held_servers(context) if topology.on_servers else held_lab(context) as lab:
        yield _must_be_deployed(lab, topology) if isinstance(lab, Servers) else lab


def _must_be_deployed(servers: Servers, wanted: Topology) -> Servers:
    """A cluster can be repaired also while a change waits, so the file only says where the servers are."""
    if not servers.is_deployed:
        raise DeploymentError(
            "nothing is deployed on these servers", where=wanted.source, hint="'tuchanka apply' does that"
        )
    if differing := differences(servers.topology, replace(wanted, ssh=servers.topology.ssh)):
        sys.stderr.write(f"tuchanka: warning: {wanted.source} waits for 'apply': {in_short(differing)}\n")
    return servers


def open_servers(context: typer.Context, hold: Hold | None = None) -> Servers:
    """Return the topology's servers with the topology that was applied last; where none was, with this one.

    Raises:
        MachineError: no node answers.
        DeploymentError: they are another deployment's.
    """
    wanted, _ = read_topology(context)
    if hold:
        run(hold.take(node_names(wanted)))
        folder = hold.folder
    else:
        folder = run(fetch_state(folder_of(wanted), [server_of(wanted, name) for name in node_names(wanted)]))
    hide_secrets(folder)
    servers = Servers(wanted, hold=hold, copy=folder)
    if not servers.is_deployed:
        return servers
    folder.keep_beside(settings(context).topology_folder)
    kept = built_from(folder)
    if kept.name != wanted.name:
        what = f"these servers were deployed as {kept.name!r}"
        raise DeploymentError(what, where=f"{wanted.source}: name", hint="write that name, or name other servers")
    servers = servers.at(reach_like(kept, wanted))
    if missing_files(servers.topology):
        run(borrow_missing(replace(servers, hold=None)))
    return servers


def borrow_files(context: typer.Context) -> None:
    """If the topology of deployed servers names files that are missing here, read them from the nodes."""
    topology, _ = read_topology(context)
    if topology.on_servers and not topology.adopted and missing_files(topology):
        with suppress(TuchankaError):  # the files are then reported as missing
            open_servers(context)


@contextmanager
def held_servers(context: typer.Context) -> Iterator[Servers]:
    """Open the servers for one command alone, of all administrators."""
    wanted, _ = read_topology(context)
    hold = Hold(folder_of(wanted), wanted, context.info_name or "", override=settings(context).without_majority)
    with closing(hold):
        servers = open_servers(context, hold)
        hold.topology = servers.topology
        refuse_newer(read_stamp(servers.path), wanted.name)
        if hold.overridden:
            sys.stderr.write(f"tuchanka: warning: {wanted.name}: {hold.overridden}; continuing as requested\n")
        outer = HOLD.set(hold)
        try:
            with log_causes(servers):
                yield servers
        finally:
            HOLD.reset(outer)
            with suppress(MachineError, DeadlineExceeded):  # then the next command of this user gives it to them
                asyncio.run(hold.publish())


def open_lab(context: typer.Context, *, make: bool = False) -> Lab:
    """Return the lab; with ``make`` a new one, if there is none.

    Raises:
        DeploymentError: there is no lab, or it was built from another topology.
        TopologyError: the topology's provider can't do what it asks for.
        HostError: the user isn't root.
    """
    topology, text = read_topology(context)
    refuse_servers(settings(context), topology)
    need_root(topology.provider, "touching a lab's machines")
    folder = StateFolder(lab_path(context))
    registry.refuse_impossible(topology)
    if make:
        folder.found(text, topology.provider, settings(context).topology_folder, profile_timeouts(topology))
    kept = built_from(folder)
    differing = differences(kept, topology)
    if differing:
        raise DeploymentError(
            f"the lab was built from another topology: {in_short(differing)}",
            where=topology.source,
            hint="'tuchanka plan' shows what differs, 'tuchanka apply' changes it; or leave --topology out",
        )
    logbook.prefer(folder.logs)
    hide_secrets(folder)
    context.with_resource(at_pace(registry.kind(topology.provider).pace(topology)))
    topology = as_applied(folder, topology)
    provider = registry.make(folder.path, topology, watchdog_s=watchdog_s(topology))
    return Lab(folder, topology, provider)


@contextmanager
def held_lab(context: typer.Context, *, make: bool = False) -> Iterator[Lab]:
    """Open the lab for one command alone, and end what a killed one left running in its machines."""
    need_root(read_topology(context)[0].provider, "touching a lab's machines")
    folder = StateFolder(lab_path(context))
    # A folder that is no lab's isn't even locked.
    if make:
        folder.must_be_a_lab()
    else:
        folder.read_marker()
    with folder.locked(context.info_name or ""):
        refuse_newer(read_stamp(folder.path), str(folder.path))
        lab = open_lab(context, make=make)
        asyncio.run(lab.provider.tidy())
        # An earlier version made it, and kept none.
        if folder.profile_was is None and (found := asyncio.run(read_timeouts(lab))):
            folder.keep_profile(profile_timeouts(lab.topology) | found)
            lab = open_lab(context)
        with log_causes(lab):
            yield lab


def choose(topology: Topology, names: list[str] | None) -> tuple[Cluster, ...]:
    """Return the clusters of these names, or all of them."""
    return tuple(topology.cluster(name) for name in dict.fromkeys(names)) if names else topology.clusters


def run(work: Coroutine[Any, Any, T]) -> T:
    """Do the work to its end; Ctrl-C or SIGTERM cancels it, and it cleans up after itself.

    Raises:
        LockLost: the lock on the servers is lost, which cancels it too.
    """

    async def cancellable() -> T:
        task = asyncio.current_task()
        if task:
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
        if (hold := HOLD.get()) is None:
            return await work
        return await hold.supervise(work)

    before = signal.getsignal(signal.SIGTERM)
    try:
        return asyncio.run(cancellable())
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None
    finally:
        signal.signal(signal.SIGTERM, before)
