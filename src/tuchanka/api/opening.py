"""Finds the topology of a call, opens its lab or its servers, and locks them."""

import asyncio
import os
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from dataclasses import replace
from pathlib import Path

from tuchanka.api.call import Call
from tuchanka.api.running import HOLD, run
from tuchanka.api.unapplied_defaults import keep_applied_defaults, keep_defaults_of_servers
from tuchanka.base.errors import (
    DeadlineExceeded,
    DeploymentBusy,
    DeploymentError,
    HostError,
    MachineError,
    TopologyError,
    TuchankaError,
)
from tuchanka.base.waiting import at_pace
from tuchanka.cluster.contract.blueprint import profile_timeouts, require_usable, watchdog_s
from tuchanka.cluster.deployment.causes import log_causes
from tuchanka.cluster.deployment.disk_sizes import record_sizes, size_lab_instances
from tuchanka.cluster.deployment.family import with_recorded_family
from tuchanka.cluster.deployment.folder import TOPOLOGY, StateFolder, labs_root
from tuchanka.cluster.deployment.hold import Hold
from tuchanka.cluster.deployment.leaving import refuse_while_leaving
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.recorded import as_applied
from tuchanka.cluster.deployment.revision import read_stamp, refuse_newer
from tuchanka.cluster.deployment.secrets import hide_secrets
from tuchanka.cluster.deployment.servers import Servers, folder_of
from tuchanka.cluster.deployment.shared_state import fetch_state, node_names, reach_like, server_of
from tuchanka.cluster.flushing import flush_changes
from tuchanka.cluster.rejoin import pause_rejoin, resume_rejoin
from tuchanka.cluster.state_store.journal import read_journal, tolerate_failures
from tuchanka.machines import logbook
from tuchanka.machines.providers import registry
from tuchanka.machines.providers.machine import track_machines
from tuchanka.manage.install.own_files import missing_files
from tuchanka.manage.moves import record as moves
from tuchanka.manage.procedure.owed import collect_owed
from tuchanka.manage.procedure.record import abandon_changes
from tuchanka.migrations.local_copy import import_copy_without_id
from tuchanka.migrations.servers.older_nodes import refuse_older_nodes
from tuchanka.topology.differ import differences, in_short
from tuchanka.topology.load import default_text, load, parse, read
from tuchanka.topology.types import Cluster, Topology
from tuchanka.topology.values import controlled
from tuchanka.topology.variables import list_variables, withhold_variables
lazy from tuchanka.manage.install.borrowed_files import borrow_missing
lazy from tuchanka.migrations.folder import store_migration

ADOPTED = frozenset(
    {"status", "mon", "alarms", "metrics", "diagram", "explain", "ready", "measure"}
    | {"topology", "check", "timing", "plan", "hosts", "serve"}
)
"""The commands that accept an adopted cluster; they don't change it."""
FROM_FILES = frozenset({"topology", "check", "timing"})
"""The commands that accept a cluster that was adopted from files; they contact no server."""
MANAGED = ADOPTED | {"apply", "switchover", "standby", "unstandby", "maintenance", "restore", "test", "exec", "logs"}
"""The commands that accept an adopted cluster with ``managed = true``."""
DEPLOYED = MANAGED | {
    *("forget", "up", "cluster", "fence", "update", "upgrade", "move", "jobs", "notify", "heartbeat", "psql", "uri"),
    *("leave", "staging", "replicas", "detach", "top"),
    *("render", "archive", "roles", "watchdog", "reboot", "hand-back", "acceptance", "events"),
}
"""The commands that accept servers that ``apply`` has deployed. Other commands fail when they load the topology."""
ABOUT_THE_FILE = FROM_FILES | {"plan", "apply", "render", "doctor", "faults", "destroy"}
"""The commands that take a file's omitted keys as this version defines them, whatever its deployment has."""
ON_ANY_MACHINE = frozenset({"exec", "logs"})
"""The commands that need only a machine of the servers, and nothing of their clusters."""
BESIDE_REJOIN = frozenset({"test", "fault", "patience", "power-on", "power-off", "reset", "fence", "move"})
"""The commands that hold the lock while nodes may rejoin by themselves."""
REPAIRS = frozenset(
    {"restore", "up", "cluster", "switchover", "standby", "unstandby", "maintenance", "fence", "reboot"}
    | {"power-on", "power-off", "reset"}
)
"""The commands that work even if the journal is damaged, or can't be written."""
TRIALS = frozenset({"test", "fault", "acceptance"})
PLANNED_WORK = TRIALS | {
    *("inject", "patience", "demo", "switchover", "standby", "update", "reboot", "upgrade", "move", "staging"),
    *("watchdog", "leave", "hand-back"),
}
"""The commands that refuse nodes from before the previous release. The others start, repair or update a cluster."""
LAB_ACCESS = "access to a lab's machines"
_CHANGING: dict[str, threading.Lock] = {}
"""By the name of a deployment. The lock on servers excludes other processes only; these exclude other threads."""


# --- The topology


def locate_lab(call: Call) -> Path:
    """Return the real path of the call's ``lab``, or of the state directory that is named after the topology."""
    if call.lab is not None:
        return call.lab.resolve()
    try:
        topology = _parse_file(call)
    except TopologyError:
        topology = _parse_file(call, existing=True)
    return (labs_root(topology.provider) / topology.name).resolve()


def load_topology(call: Call) -> tuple[Topology, str]:
    """Return the call's topology and its text: the given file, else the lab's copy, else the built-in topology."""
    if call.topology is not None:
        topology = _load_given(call)
        if not (topology.on_servers or call.command in ABOUT_THE_FILE):
            applied_text = TOPOLOGY.read(locate_lab(call))
            topology = keep_applied_defaults(call, topology, applied_text) if applied_text else topology
        return topology, call.text or ""
    folder = StateFolder(locate_lab(call))
    if folder.topology_file.exists():
        topology = _load_copy(folder)
        _warn_outdated(call, topology)
        return topology, folder.read_topology()
    return require_usable(load(None)), default_text()


def _load_given(call: Call) -> Topology:
    """Load the call's topology file; outdated settings are accepted if the lab was built with them."""
    try:
        return _parse_file(call)
    except TopologyError:
        topology = _parse_file(call, existing=True)
        if not is_built_from(call, topology):
            raise
        _warn_outdated(call, topology)
        return topology


def _parse_file(call: Call, *, existing: bool = False) -> Topology:
    """Parse the call's topology file, or else the built-in one; ``existing`` accepts outdated settings.

    The file's text, and whether it is adopted and managed, are cached in the call.
    """
    if call.topology is None:
        return require_usable(load(None))
    if call.text is None:
        call.text = read(call.topology)
    topology = require_usable(parse(call.text, str(call.topology), call.topology_folder, existing=existing))
    withhold_variables(topology)
    call.adopted, call.managed = topology.adopted, topology.managed
    if topology.on_servers:
        _refuse_unsupported(call, topology)
    return topology


def _refuse_unsupported(call: Call, topology: Topology) -> None:
    command, where = call.command, topology.source
    if command not in FROM_FILES and any(cluster.found and cluster.found.files for cluster in topology.clusters):
        what = f"'{command}' needs the servers, but this topology was made from files"
        raise DeploymentError(what, where=where, hint="run 'tuchanka adopt HOST' with the nodes' SSH names")
    if command in ADOPTED:
        return
    if command not in DEPLOYED:
        refuse_servers(call, topology)
    if topology.adopted and command not in MANAGED:
        what = f"'{command}' is not supported on an adopted cluster, which keeps its own files and resource agent"
        hint = "see docs/reference/support.md#commands for the supported commands"
        raise DeploymentError(what, where=where, hint=hint, code="unsupported")
    if not topology.managed:
        what = f"'{command}' may change the cluster, which is not managed"
        raise DeploymentError(what, where=where, hint="add managed = true at the top of the file", code="not-managed")
    for cluster in topology.clusters if topology.adopted else ():
        if not all(instance.found and instance.found.user == "postgres" for instance in cluster.instances):
            what = f"'{command}' needs the tables 'found', and instances that run as the account postgres"
            raise DeploymentError(what, where=f"{where}: clusters.{cluster.name}", hint="use the cluster's own tools")


def _warn_outdated(call: Call, topology: Topology) -> None:
    """Warn of the settings that a lab got before tuchanka began to manage them."""
    names = (name for cluster in topology.clusters for instance in cluster.instances for name in instance.settings)
    settings = dict.fromkeys(filter(controlled, names))
    if settings and not call.warned:
        call.warned = True
        call.frontend.warn(
            f"{topology.source}: new labs can't have the settings {', '.join(settings)}, "
            "which tuchanka manages; this lab keeps them"
        )


def is_built_from(call: Call, topology: Topology) -> bool:
    """Return whether the call's lab exists and was built from this topology."""
    folder = StateFolder(locate_lab(call))
    return folder.exists and folder.topology_file.exists() and not differences(load_applied(folder), topology)


def is_named_after_topology(folder: StateFolder) -> bool:
    """Return whether the folder holds a lab that this user can open, and is named like that lab's topology."""
    try:
        return folder.exists and folder.load_topology().name == folder.path.name
    except TopologyError, DeploymentError:  # a damaged lab has to be named
        return False


def load_applied(folder: StateFolder) -> Topology:
    """Return the topology that was applied last; raise ``DeploymentError`` if the folder has no deployment."""
    folder.read_marker()
    return _load_copy(folder)


def _load_copy(folder: StateFolder) -> Topology:
    """Return the state folder's last applied topology, completed with the values that the folder has recorded."""
    topology = require_usable(folder.load_topology())
    withhold_variables(topology)
    return as_applied(folder, topology)


def select_clusters(topology: Topology, names: Sequence[str] | None) -> tuple[Cluster, ...]:
    """Return the named clusters, or all clusters if no name is given."""
    return tuple(topology.cluster(name) for name in dict.fromkeys(names)) if names else topology.clusters


def refuse_servers(call: Call, topology: Topology) -> None:
    """Raise ``DeploymentError`` unless the topology describes a lab."""
    if topology.on_servers:
        what = f"'{call.command}' needs a lab, not servers"
        hint = "see docs/reference/support.md#commands for the supported commands"
        raise DeploymentError(what, where=topology.source, hint=hint, code="needs-lab")


def require_root(call: Call, provider: str, purpose: str) -> None:
    """Raise ``HostError`` if the provider needs root, the user isn't root, and the frontend can't become root."""
    if os.geteuid() != 0 and registry.needs_root(provider):
        call.frontend.become_root(purpose)
        raise HostError(f"{purpose} needs root", hint="repeat the command with sudo", code="needs-root")


# --- Opening without the lock


def open_as_described(call: Call) -> Lab | Servers:
    """Return the lab, or the servers with the file's topology, applied or not; no lock is taken.

    Keys that the file omits keep the defaults with which the servers were deployed.
    """
    topology, _ = load_topology(call)
    if not topology.on_servers:
        return open_lab(call)
    copy = folder_of(topology)
    if call.topology and not (topology.adopted or call.command in ON_ANY_MACHINE):
        topology = keep_defaults_of_servers(call, topology, copy)
    return Servers(topology, copy=copy)


def open_as_deployed(call: Call, *, with_secrets: bool = False) -> Lab | Servers:
    """Return the lab, or the servers with their last applied topology; raise ``DeploymentError`` if undeployed.

    No lock is taken. ``with_secrets`` also fetches the servers' passwords and keys, into memory.
    """
    topology, _ = load_topology(call)
    if not topology.on_servers:
        return open_lab(call)
    return _require_deployed(call, open_servers(call, with_secrets=with_secrets), topology)


def _require_deployed(call: Call, servers: Servers, wanted: Topology) -> Servers:
    """Return the servers, or raise if undeployed. Unapplied changes only warn, so that a repair stays possible."""
    if not servers.is_deployed:
        what = "nothing is deployed on these servers"
        raise DeploymentError(what, where=wanted.source, hint="run 'tuchanka apply'", code="not-deployed")
    if call.topology:
        wanted = keep_applied_defaults(call, wanted, servers.folder.read_topology())
    if differing := differences(servers.topology, replace(wanted, ssh=servers.topology.ssh)):
        call.frontend.warn(f"{wanted.source} has changes that aren't applied yet: {in_short(differing)}")
    return servers


def open_servers(call: Call, hold: Hold | None = None, *, with_secrets: bool = False) -> Servers:
    """Fetch the servers' state; return them with the last applied topology, or the call's if none was applied.

    ``hold`` is the deployment's lock, which is taken here. Without it, the secrets and the topology's missing files
    are fetched only ``with_secrets``, into memory.

    Raises:
        MachineError: no node answers.
        DeploymentError: the servers belong to another deployment.
    """
    wanted, _ = load_topology(call)
    if hold:
        run(hold.take(node_names(hold.topology)))
        folder = hold.folder = replace(hold.folder, relative_to=call.topology_folder)
    else:
        nodes = [server_of(wanted, name) for name in node_names(wanted)]
        folder = run(fetch_state(_find_copy(wanted), nodes, with_secrets=with_secrets))
        folder = replace(folder, relative_to=call.topology_folder)
    hide_secrets(folder)
    servers = Servers(with_recorded_family(folder.path, wanted), hold=hold, copy=folder)
    if not servers.is_deployed:
        return servers
    if wanted.adopted:
        what = "tuchanka has deployed these servers, so they can't be managed as an adopted cluster"
        raise DeploymentError(
            what, where=wanted.source, hint="run 'tuchanka topology --from NODE' to get their topology"
        )
    applied = load_applied(folder)
    if applied.name != wanted.name:
        what, hint = (
            f"these servers were deployed as {applied.name!r}",
            "set that name in the topology, or list other servers",
        )
        raise DeploymentError(what, where=f"{wanted.source}: name", hint=hint, code="other-deployment")
    servers = servers.at(reach_like(applied, wanted))
    retired_variables = {*list_variables(applied)} - {*list_variables(wanted)}
    if (hold or with_secrets) and (missing_files(servers.topology) or retired_variables):
        run(borrow_missing(replace(servers, hold=None), retired_variables))
    return servers


def _find_copy(topology: Topology) -> StateFolder:
    """Return the local copy of the state that was last used with the topology's servers."""
    folder = folder_of(topology)
    return folder if folder.exists else import_copy_without_id(folder, topology)


def borrow_files(call: Call) -> None:
    """Read from the deployed nodes the files that the topology names and this host lacks."""
    topology, _ = load_topology(call)
    if topology.on_servers and not topology.adopted and missing_files(topology):
        with suppress(TuchankaError):  # the files are then reported as missing
            if (servers := open_servers(call)).is_deployed:
                run(borrow_missing(servers))


def open_lab(call: Call, *, create: bool = False) -> Lab:
    """Return the call's lab; ``create`` makes its state directory if there is none.

    Raises:
        DeploymentError: there is no lab, or it was built from another topology.
        TopologyError: the provider doesn't support the topology.
        HostError: the user isn't root.
    """
    topology, text = load_topology(call)
    refuse_servers(call, topology)
    require_root(call, topology.provider, LAB_ACCESS)
    folder = StateFolder(locate_lab(call))
    registry.refuse_impossible(topology)
    if create:
        folder.create(text, topology.provider, call.topology_folder, {topology.profile: profile_timeouts(topology)})
        if not folder.read_stages():
            record_sizes(folder.path, size_lab_instances(topology, ())[0])
    if differing := differences(load_applied(folder), topology):
        what = f"the lab was built from another topology: {in_short(differing)}"
        hint = "run 'tuchanka plan' to see the differences and 'tuchanka apply' to apply them, or omit --topology"
        raise DeploymentError(what, where=topology.source, hint=hint, code="topology-differs")
    logbook.prefer(folder.logs)
    hide_secrets(folder)
    call.resources.enter_context(at_pace(registry.kind(topology.provider).pace(topology)))
    topology = as_applied(folder, topology)
    provider = registry.make(folder.path, topology, watchdog_s=watchdog_s(topology))
    return Lab(folder, topology, provider)


# --- Opening with the lock


@contextmanager
def lock_deployment(call: Call) -> Iterator[Lab | Servers]:
    """Lock and yield the lab, or the servers with their applied topology; raise ``DeploymentBusy`` if locked."""
    topology, text = load_topology(call)
    if topology.on_servers:
        with lock_servers(call) as servers:
            if topology.adopted:  # it has no shared state; a drill's report takes the topology from here
                TOPOLOGY.write(servers.path, text)
            yield servers if topology.adopted else _require_deployed(call, servers, topology)
    else:
        with lock_lab(call) as lab:
            yield lab


@contextmanager
def lock_servers(call: Call, wanted: Topology | None = None) -> Iterator[Servers]:
    """Lock the servers against all other administrators and open them; they need not be deployed yet."""
    wanted = wanted or load_topology(call)[0]
    hold = Hold(_find_copy(wanted), wanted, call.lock_name, override=call.without_majority)
    with ExitStack() as cleanup:
        changing = _CHANGING.setdefault(wanted.name, threading.Lock())
        if not changing.acquire(blocking=False):
            what = "another call of this process is working on this deployment"
            raise DeploymentBusy(what, where=wanted.name, hint="wait for that call to return")
        cleanup.callback(changing.release)
        if not call.ends_process:
            cleanup.callback(lambda: asyncio.run(hold.unlock()))
        cleanup.callback(hold.close)
        servers = open_servers(call, hold)
        hold.topology = servers.topology
        refuse_newer(read_stamp(servers.path), wanted.name)
        if call.command in REPAIRS:
            cleanup.enter_context(tolerate_failures(call.frontend.warn))
            hold.begin_repair()
        if call.command != "leave":
            refuse_while_leaving(servers.path, wanted.name)
        if call.command in PLANNED_WORK:
            require_recent_nodes(call, servers)
        if hold.overridden:
            call.frontend.warn(f"{wanted.name}: {hold.overridden}; continuing as requested")
        try:
            with (
                HOLD.set(hold),
                log_causes(servers),
                _report_changes(call, servers),
                _pause_rejoin(call, servers),
                _flush_afterwards(call, servers),
            ):
                yield servers
        finally:
            with suppress(MachineError, DeadlineExceeded):  # this user's next command then publishes the state
                asyncio.run(hold.publish())


@contextmanager
def lock_lab(call: Call, *, create: bool = False) -> Iterator[Lab]:
    """Lock and open the lab, and end the processes that a killed command has left in its machines."""
    require_root(call, load_topology(call)[0].provider, LAB_ACCESS)
    folder = StateFolder(locate_lab(call))
    # A directory that isn't a lab's is not even locked.
    if create:
        folder.refuse_foreign_directory()
    else:
        folder.read_marker()
    tolerance = tolerate_failures(call.frontend.warn) if call.command in REPAIRS else nullcontext()
    with folder.locked(call.lock_name), tolerance:
        refuse_newer(read_stamp(folder.path), str(folder.path))
        store_migration(folder.path)  # a lab's daemons read its topology from the file
        lab = open_lab(call, create=create)
        asyncio.run(lab.provider.tidy())
        if call.command in PLANNED_WORK:
            require_recent_nodes(call, lab)
        with log_causes(lab), _report_changes(call, lab), _pause_rejoin(call, lab), _flush_afterwards(call, lab):
            yield lab


def require_recent_nodes(call: Call, deployment: Lab | Servers) -> None:
    """Raise if a node's programs predate the previous release, unless the command ends an unfinished change.

    ``apply``, which updates the nodes, cannot end such a change.
    """
    if deployment.topology.adopted or (call.command in {"move", "upgrade"} and moves.read_all(deployment.path)):
        return
    journal = read_journal(deployment.path)
    ways = (words for report in journal.reports for words in (report.resume, report.undo) if words)
    if call.command not in {*(entry.kind for entry in journal.entries), *(words[0] for words in ways)}:
        run(refuse_older_nodes(deployment))


@contextmanager
def _report_changes(call: Call, deployment: Lab | Servers) -> Iterator[None]:
    """Warn of other commands' unfinished changes before the block, and after it of work that it has left undone."""
    for change in abandon_changes(deployment.path):
        if call.command not in {change.resume[0], *change.undo[:1]}:
            call.frontend.warn(str(change))
    with nullcontext(list[str]()) if call.command in TRIALS else collect_owed() as undone_work:
        yield
    for line in undone_work:
        call.frontend.warn(line)


@contextmanager
def _pause_rejoin(call: Call, deployment: Lab | Servers) -> Iterator[None]:
    """Pause the automatic rejoin of failed nodes during the block, except for the commands in ``BESIDE_REJOIN``."""
    if call.command not in BESIDE_REJOIN:
        run(pause_rejoin(deployment, command=call.command))
    try:
        yield
    finally:
        if isinstance(deployment, Lab):  # on servers, the pause ends with the lock
            asyncio.run(resume_rejoin(deployment))


@contextmanager
def _flush_afterwards(call: Call, deployment: Lab | Servers) -> Iterator[None]:
    """When the block has succeeded, make its changes on the machines durable."""
    with track_machines() as used:
        yield
    for failure in run(flush_changes(deployment, used.values())):
        call.frontend.warn(f"{failure}; a power cut may undo the last changes, so check that machine's disks")
