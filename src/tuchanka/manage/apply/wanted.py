"""What a topology wants on a machine, and what each file is for. Pure."""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from tuchanka.cluster.contract.configuration import Usage, configuration_of
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.system import CHRONY
from tuchanka.files import File
from tuchanka.services.archive.paths import SETTINGS as ARCHIVE_SETTINGS
from tuchanka.services.zabbix.monitored import MONITORED
from tuchanka.stacks.common import slot_guard
from tuchanka.stacks.common.storage import is_storage_file
from tuchanka.topology.types import Instance, Topology
from tuchanka.topology.values import SECRET_NAME

SERVER_FILES = ("postgresql.conf", "pg_hba.conf", "pg_ident.conf")
HOSTS = "/etc/hosts"
PROGRAMS = ("/usr/lib/", "/usr/local/", "/usr/sbin/")
NODE_COMMANDS = ("/usr/lib/tuchanka/restore/", "/usr/local/bin/")
# systemd makes it a link to /etc/locale.conf at each boot (Debian's tmpfiles.d/debian.conf).
NOT_KEPT = "/etc/default/locale"
SETTING = re.compile(r"^([\w.]+) = (?:'(.*)'|(\S+))$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Wanted:
    """Path → file on one machine: by the topology, its secrets, and by each topology that was applied or begun.

    Servers aren't asked for the parameters that match ``hidden``: what they answer is logged. The secrets that are
    ``given`` may come from the user's files.
    """

    machine: str
    files: Mapping[str, File]
    secrets: Mapping[str, File]
    earlier: tuple[Mapping[str, File], ...]
    usages: Mapping[str, Usage]
    hidden: str = f"passphrase_command$|[.].*({SECRET_NAME})"
    given: Collection[str] = ()

    def is_asked(self, path: str) -> bool:
        """Say whether the topology changes the file."""
        return any(files.get(path) != self.files.get(path) for files in self.earlier)


def wanted_on(machine: str, topology: Topology, earlier: Sequence[Topology], secrets: Mapping[str, File]) -> Wanted:
    """Render the machine's files."""
    files = _files(topology, machine)
    having = [other for other in earlier if other.has_machine(machine)]
    before = tuple(files if other == topology else _files(other, machine) for other in having or [topology])
    paths = sorted({*files, *secrets}.union(*before))
    return Wanted(machine, files, secrets, before, {path: usage_of(topology, machine, path) for path in paths})


def _files(topology: Topology, machine: str) -> dict[str, File]:
    return {path: file for path, file in machine_files(topology, machine).items() if path != NOT_KEPT}


def instances_on(topology: Topology, machine: str) -> tuple[Instance, ...]:
    """Return the instances that have a copy on the machine."""
    every = (instance for cluster in topology.clusters for instance in cluster.instances)
    return tuple(instance for instance in every if machine in instance.nodes)


def usage_of(topology: Topology, machine: str, path: str) -> Usage:
    """Return what a file is for."""
    if is_storage_file(path) or slot_guard.is_guard_file(path):
        activation = "systemctl daemon-reload" if is_storage_file(path) else slot_guard.ACTIVATION
        return Usage("nothing", activation=activation)
    for cluster in [topology.cluster_of(machine)] if topology.is_node(machine) else topology.clusters:
        if usage := configuration_of(cluster).usage_of_file(cluster, path):
            return usage
    folder, _, name = path.rpartition("/")
    for instance in instances_on(topology, machine):
        if folder == instance.paths.config:
            return Usage("reload" if name in SERVER_FILES else "nothing", instance.name)
    if path == CHRONY:
        return Usage("service", activation="systemctl try-restart chrony")
    if path == MONITORED:  # it has whole instances, and the collector reads none of the keys that apply changes
        return Usage("service", activation="")
    is_read_by_each_run = path.startswith(NODE_COMMANDS) or path in {HOSTS, ARCHIVE_SETTINGS}
    return Usage("nothing", activation="") if is_read_by_each_run else Usage("service")


def settings_file(instance: Instance) -> str:
    """Return the path that the instance's settings are rendered for."""
    return f"{instance.paths.config}/postgresql.conf"


def settings_in(files: Mapping[str, File], instance: Instance) -> dict[str, str]:
    """Return parameter → value in the instance's postgresql.conf as it is rendered; the last line wins."""
    text = files.get(settings_file(instance), File("")).content
    return {name.lower(): bare or quoted.replace("''", "'") for name, quoted, bare in SETTING.findall(text)}
