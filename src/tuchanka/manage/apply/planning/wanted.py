"""The files that a topology wants on a machine, and what it takes to change each of them. Pure."""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from tuchanka.base.files import File
from tuchanka.base.instance_paths import PGPASS, SPARE_PGPASS
from tuchanka.cluster.contract.configuration import ChangeImpact, configuration_of
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.system import CHRONY, NOT_KEPT, SECOND_LINK
from tuchanka.machines.systems.server_files import NOTE_DRIVER, is_server_file
from tuchanka.manage.apply.planning.addresses import list_interim_topologies
from tuchanka.manage.install.needs import instances_on
from tuchanka.migrations.servers.old_files import name_ports
from tuchanka.node.archive.paths import KEPT as ARCHIVE_SCHEDULE
from tuchanka.node.archive.paths import SETTINGS as ARCHIVE_SETTINGS
from tuchanka.services import links, monitor, observer, replicas
from tuchanka.services.node_package import LINK
from tuchanka.services.proxy import service as proxy
from tuchanka.services.zabbix.monitored import MONITORED
from tuchanka.stacks.common import daemons, slot_guard
from tuchanka.stacks.common.storage import is_storage_file
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology
from tuchanka.topology.values import SECRET_NAME

SERVER_FILES = ("postgresql.conf", "pg_hba.conf", "pg_ident.conf")
HOSTS = "/etc/hosts"
PROGRAMS = ("/usr/lib/", "/usr/local/", "/usr/sbin/")
NODE_COMMANDS = ("/usr/lib/tuchanka/restore/", "/usr/local/bin/")
SETTING = re.compile(r"^([\w.]+) = (?:'(.*)'|(\S+))$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Wanted:
    """Path → file of one machine: the wanted files, its secrets, and the files of each earlier topology.

    Servers aren't asked for the parameters that match ``hidden``: what they answer is logged. The secrets that are
    ``given`` may come from the user's files. ``former_secrets`` are the same secrets in an earlier version's format.
    ``interim`` are the files for a VIP's old and new address, which an unfinished change may have left.
    """

    machine: str
    files: Mapping[str, File]
    secrets: Mapping[str, File]
    earlier: tuple[Mapping[str, File], ...]
    usages: Mapping[str, ChangeImpact]
    hidden: str = f"passphrase_command$|[.].*({SECRET_NAME})"
    given: Collection[str] = ()
    former_secrets: Mapping[str, File] = field(default_factory=dict)
    interim: tuple[Mapping[str, File], ...] = ()

    def is_asked(self, path: str) -> bool:
        """Say whether the desired topology renders the file differently from any earlier topology."""
        return any(files.get(path) != self.files.get(path) for files in self.earlier)


def render_wanted(
    machine: str, topology: Topology, earlier: Sequence[Topology], secrets: Mapping[str, File]
) -> Wanted:
    """Render a machine's files for the wanted topology and for each earlier topology."""
    files = _files(topology, machine)
    having = [other for other in earlier if other.has_machine(machine)]
    before = tuple(files if other == topology else _files(other, machine) for other in having or [topology])
    paths = sorted({*files, *secrets}.union(*before))
    usages = {path: find_impact(topology, machine, path) for path in paths}
    ports = {instance.port for instance in instances_on(topology, machine)}
    former = {path: name_ports(secrets[path], ports) for path in secrets.keys() & {PGPASS, SPARE_PGPASS}}
    interim = tuple(_files(other, machine) for other in list_interim_topologies(having))
    return Wanted(machine, files, secrets, before, usages, former_secrets=former, interim=interim)


def _files(topology: Topology, machine: str) -> dict[str, File]:
    """Return path → rendered file for a machine, except the locale's file, which ``apply`` does not maintain."""
    return {path: file for path, file in machine_files(topology, machine).items() if path != NOT_KEPT}


def find_impact(topology: Topology, machine: str, path: str) -> ChangeImpact:
    """Return what it takes to change a file on a machine."""
    has_activation = observer.is_observer_file(path) or links.is_routes_file(path)
    if topology.is_replica(machine) and not has_activation:  # no stack renames or guards its files
        return ChangeImpact("reload", activation="")
    if is_server_file(topology, path):
        return ChangeImpact("nothing", activation=f"systemctl daemon-reload; {NOTE_DRIVER}")
    for belongs, activation in (
        (is_storage_file, "systemctl daemon-reload"),
        (daemons.is_daemons_file, daemons.ACTIVATION),
        (observer.is_observer_file, observer.ACTIVATION),
        (links.is_watch_file, links.RESTART_WATCH),
        (links.is_routes_file, links.ACTIVATE_ROUTES),
        (SECOND_LINK.__eq__, ""),  # apply wires a lab before and after its steps
        (slot_guard.is_guard_file, slot_guard.ACTIVATION),
        (replicas.is_watch_file, replicas.ACTIVATION),
    ):
        if belongs(path):
            return ChangeImpact("nothing", activation=activation)
    for cluster in [topology.cluster_of(machine)] if topology.is_node(machine) else topology.clusters:
        if usage := configuration_of(cluster).find_file_impact(cluster, path):
            return usage
    folder, _, name = path.rpartition("/")
    for instance in instances_on(topology, machine):
        if folder == instance.paths.config:
            return ChangeImpact("reload" if name in SERVER_FILES else "nothing", instance.name)
    return _find_service_impact(path)


def _find_service_impact(path: str) -> ChangeImpact:
    """Return what it takes to activate a changed file that belongs neither to the stack nor to PostgreSQL."""
    if path == "/etc/timezone":  # only in a lab
        return ChangeImpact("nothing", activation=f'ln -sf "/usr/share/zoneinfo/$(cat {path})" /etc/localtime')
    if monitor.is_monitor_file(path):
        return ChangeImpact("nothing", activation=monitor.RESTART)
    if path == CHRONY:
        return ChangeImpact("service", activation="systemctl try-restart chrony")
    if path.startswith(proxy.PROXY_PATHS):
        return ChangeImpact("service", activation=proxy.RELOAD, lists_vips=True)
    # The collector reads none of the keys that apply changes. ``activate_files`` restarts the package's programs.
    if path == MONITORED or path.startswith(LINK):
        return ChangeImpact("service", activation="")
    is_read_by_each_run = path.startswith(NODE_COMMANDS) or path in {HOSTS, ARCHIVE_SETTINGS, ARCHIVE_SCHEDULE}
    return ChangeImpact("nothing", activation="") if is_read_by_each_run else ChangeImpact("service")


def settings_file(instance: Instance) -> str:
    """Return the path that the instance's settings are rendered for."""
    return f"{instance.paths.config}/postgresql.conf"


def parse_settings(files: Mapping[str, File], instance: Instance) -> dict[str, str]:
    """Return parameter → value in the instance's postgresql.conf as it is rendered; the last line wins."""
    text = files.get(settings_file(instance), File("")).content
    return {name.lower(): bare or _unquote(quoted) for name, quoted, bare in SETTING.findall(text)}


def merge_settings(cluster: Cluster, instance: Instance, files: Mapping[str, File]) -> dict[str, str]:
    """Return the parameters that a server runs with: those in its rendered files, and those that its stack adds."""
    rendered = parse_settings(files, instance)
    added = configuration_of(cluster).server_settings(cluster, replace(instance, settings=rendered))
    return rendered | {name: value for name, value in added.items() if value is not None}


def _unquote(text: str) -> str:
    """Undo the escapes in a quoted value of postgresql.conf: doubled quotes, backslashes and newlines."""
    return re.sub(r"''|\\[\\n]", lambda escape: {"\\n": "\n"}.get(escape[0], escape[0][0]), text)
