"""The inventory of a machine: each port and each path that a topology uses there, with its owner. Pure.

The paths are those of the rendered files, and what the stacks and services claim beside them. ``check``, ``plan``,
the firewall's rules and the manual's table of ports all follow from this module.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from pathlib import PurePosixPath

from tuchanka.base.directories import parent_of
from tuchanka.base.instance_paths import ACCEPTED_COLLATION, HELPERS_RUN, OTHER_COLLATION, SPARE_PGPASS
from tuchanka.cluster import open_changes
from tuchanka.cluster.contract.blueprint import blueprint_of
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import needed_by
from tuchanka.cluster.deployment.record import RECORD
from tuchanka.cluster.deployment.secrets import list_certificate_paths
from tuchanka.cluster.deployment.system import list_system_paths, list_system_ports
from tuchanka.machines.systems.system import UNITS
from tuchanka.manage.install.needs import instances_on, needs_authority
from tuchanka.manage.moves.side import PASSWORD_FILE
from tuchanka.node.postgres.data_files import KEPT
from tuchanka.node.postgres.discarded_wal import SAVED
from tuchanka.node.postgres.replicator import trust_file
from tuchanka.postgres.logical_slots import TIMEOUT_OVERRIDES, list_guard_state
from tuchanka.services import registry
from tuchanka.services.base import LAB_CA, list_admitted_networks
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.services.node_package import HOME, LINK
from tuchanka.topology.endpoint import list_callers
from tuchanka.topology.instance import Instance
from tuchanka.topology.remarks import instance_key
from tuchanka.topology.types import Cluster, Topology

SETTINGS = str(PurePosixPath(LAB_CA).parent)
ON_EVERY_MACHINE = (
    OwnedPath(str(PurePosixPath(RECORD).parent), "tuchanka's state"),
    OwnedPath("/var/lib/tuchanka-watchdog-report", "tuchanka's state"),
    OwnedPath(f"{HELPERS_RUN}*", "tuchanka's state"),
    OwnedPath(LINK.rstrip("/"), "tuchanka's package"),
    OwnedPath(f"{HOME}/versions", "tuchanka's package"),
    OwnedPath(HOME, "tuchanka's programs", "reserved"),
    OwnedPath(SETTINGS, "tuchanka's settings", "reserved"),
)
BESIDE_DATA = (
    *(
        ".old",
        ".old.half",
        ".copying",
        ".wal",
        ".rewinding",
        ".rewinder",
        ".pages",
        ".pages.new",
        ".wal-hole",
        ".own-files",
        f"{KEPT}*",
    ),
    *(".aside", ".aside.*", ".check", ".check.*", ".tablespaces", ".copy", ".upgrade"),
    *(OTHER_COLLATION, ACCEPTED_COLLATION),
)
"""The suffixes of what restores, upgrades and ``apply`` put beside a data or WAL directory."""


def list_ports(topology: Topology, machine: str) -> tuple[Port, ...]:
    """Return the ports of a machine: those of the system, the stacks, the instances, and then the services."""
    ports = [*list_system_ports(topology)]
    for cluster in _list_clusters(topology, machine):
        ports += configuration_of(cluster).list_ports(topology, cluster, machine)
    for instance in instances_on(topology, machine):
        callers, networks = list_callers(instance), list_admitted_networks(topology, instance)
        callers += tuple(replica.name for replica in topology.cluster_of(machine).replicas)
        key = f"{_find_key(topology, instance)}.port"
        ports.append(Port(instance.port, "PostgreSQL", callers, networks, key, instance.name))
    ports += (port for service in registry.used(topology, machine) for port in service.list_ports(topology, machine))
    return tuple(ports)


def list_paths(topology: Topology, machine: str) -> tuple[OwnedPath, ...]:
    """Return the paths that the topology uses on a machine, with their owners; ``requires.files`` comes last."""
    paths = [path for instance in instances_on(topology, machine) for path in _list_storage(topology, instance)]
    if not topology.adopted:
        paths += (*_list_installed(topology, machine), *ON_EVERY_MACHINE, *list_system_paths(topology))
    for cluster in _list_clusters(topology, machine):
        paths += configuration_of(cluster).list_paths(topology, cluster, machine)
    paths += (path for service in registry.used(topology, machine) for path in service.list_paths(topology, machine))
    paths += (OwnedPath(path, "", "required", key) for key, path, _ in list_required_files(topology, machine))
    return tuple(dict.fromkeys(paths))


def list_installed_files(topology: Topology, machine: str) -> list[str]:
    """Return the paths of the rendered files and of the secrets that ``apply`` gives a machine."""
    return [*dict.fromkeys(owned.path for owned in list_paths(topology, machine) if owned.kind == "installed")]


def list_drop_in_directories(files: Iterable[str]) -> list[str]:
    """Return the directories below systemd's units that hold these files, and that are removed with the last file."""
    return sorted({parent for parent in map(parent_of, files) if parent.startswith(f"{UNITS}/")})


def list_required_files(topology: Topology, machine: str) -> Iterator[tuple[str, str, str]]:
    """Yield the key, the path on the machine and the local file of each entry of ``requires.files``."""
    for instance in instances_on(topology, machine):
        for path, local in instance.requires.files.items() if instance.requires else ():
            yield f"{_find_key(topology, instance)}.requires.files", path.format(version=instance.postgresql), local


def _find_key(topology: Topology, instance: Instance) -> str:
    return instance_key(next(cluster for cluster in topology.clusters if instance in cluster.instances), instance)


def _list_clusters(topology: Topology, machine: str) -> list[Cluster]:
    """Return the clusters whose stack tuchanka installs on the machine, which is their node or their witness."""
    if topology.adopted or any(server.name == machine for server in topology.services):
        return []
    return [cluster for cluster in topology.clusters if machine in needed_by(topology, [cluster])]


def _list_installed(topology: Topology, machine: str) -> Iterator[OwnedPath]:
    """Yield the rendered files, and the secrets, which are rendered with empty passwords for their paths."""
    for path in machine_files(topology, machine):
        yield OwnedPath(path, "a file that tuchanka generates", "installed")
    passwords = defaultdict[str, str](str)
    secrets = [*registry.secret_files(topology, machine, passwords)]
    if topology.is_node(machine):
        cluster = topology.cluster_of(machine)
        secrets += blueprint_of(cluster.stack).fencing_files(cluster, machine, passwords)
        for path in (*(instance.paths.pgpass for instance in cluster.instances), SPARE_PGPASS):
            yield OwnedPath(path, "the file with the replication password", "installed")
        yield OwnedPath(PASSWORD_FILE, "the password file of moves and upgrades")
        yield OwnedPath(f"{open_changes.FILE}*", "the record of open changes")
        yield OwnedPath(SAVED, "the WAL that restores have saved")
    yield from (OwnedPath(path, "a file with tuchanka's secrets", "installed") for path in secrets)
    certificates = [LAB_CA] if needs_authority(topology, machine) else []
    certificates += list_certificate_paths(topology, machine) if machine in registry.certified(topology) else ()
    yield from (OwnedPath(path, "a certificate or key of the deployment", "installed") for path in certificates)


def _list_storage(topology: Topology, instance: Instance) -> Iterator[OwnedPath]:
    """Yield the directories of an instance, and the files that its server and its restores write."""
    paths, name = instance.paths, instance.name
    for key, words, path in zip(("data_directory", "wal_directory"), ("data", "WAL"), paths.storage, strict=False):
        chosen_by = f"{_find_key(topology, instance)}.{key}" if getattr(instance, key) else ""
        yield OwnedPath(path, f"the {words} directory of {name}", key=chosen_by)
        yield from (OwnedPath(path + suffix, f"a copy or a mark of {name}") for suffix in BESIDE_DATA)
    yield OwnedPath(trust_file(name), f"the CAs that the standbys of {name} trust")
    yield from (OwnedPath(path, f"the log of {name}") for path in (f"{paths.log}*", paths.log_files))
    yield from (OwnedPath(f"{path}*", f"the state of the slots of {name}") for path in list_guard_state(instance))
    timeouts = f"{TIMEOUT_OVERRIDES}{instance.port}.conf*"
    for path in (f"{paths.sockets}/{name}.*", f"{paths.sockets}/.s.PGSQL.{instance.port}*", timeouts):
        yield OwnedPath(path, f"the runtime files of {name}")
