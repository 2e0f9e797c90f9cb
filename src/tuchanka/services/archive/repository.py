"""The repository host: a machine beside the clusters that keeps the archive, and runs pgBackRest's TLS server.

The nodes compress and encrypt, and run the backups; the host never has the passphrase. Its configuration and its unit
are separate from the package's, so a pgBackRest server that the owner runs there is left alone.
"""

import shlex
from collections.abc import Iterator, Mapping

from tuchanka.base import directories
from tuchanka.base.files import File
from tuchanka.base.system_paths import OPENSSL_POLICIES
from tuchanka.node.archive.paths import CONF, MARKER, REPOSITORY_CONF, pusher_conf
from tuchanka.services.archive.service import (
    KEEP_ALIVE,
    PACKAGE,
    SERVER,
    UNITS,
    archive_of,
    archived_here,
    read_resource,
    server_options,
)
from tuchanka.services.base import LAB_CA, TLS_CERTIFICATE, TLS_KEY, Service
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.services.templating import fill
from tuchanka.topology.services import Archive
from tuchanka.topology.types import REPOSITORY, Topology

UNIT = "archive-repository.service"
RESTART = f"systemctl try-restart {UNIT}"
LOCKS = "/tmp/pgbackrest"  # noqa: S108 - the unit has a private /tmp
FULL_PERCENT = 90
"""``status`` reports a repository host's disk that is this full."""


def is_repository_host(topology: Topology, machine: str) -> bool:
    """Say whether the machine is the repository host of the topology's archive."""
    return topology.archive is not None and topology.archive.host == machine


def mark_command(archive: Archive) -> list[str]:
    """Return root's command that closes the archive's directory to other users, and creates a marker file in it.

    The marker distinguishes the archive from an empty mount point.
    """
    script = '[ ! -O "$0" ] || chmod o= "$0"; touch "$0/$1" && sync "$0/$1" "$0"'
    return directories.as_user(directories.OWNER, ["sh", "-ec", script, archive.path, MARKER])


def repository_confs(topology: Topology) -> dict[str, str]:
    """Return path → text of the repository host's pgBackRest configurations: its TLS server's, and one for each node.

    The server admits each node, by its certificate, for the node's own instances. Every archive-push takes a lock
    here. Each node has its own lock path, so that a new primary waits neither for the lock of a lost primary, nor for
    its own backup job.
    """
    stanzas = {
        node.name: [instance.name for instance in instances]
        for cluster in topology.clusters
        for node in cluster.nodes
        if (instances := archived_here(cluster, node.name))
    }
    for cluster in topology.clusters:
        if archived := [instance.name for instance in cluster.instances if instance.archive]:
            stanzas |= {replica.name: archived for replica in cluster.replicas}
    archive = archive_of(topology)
    common = ["[global]", f"repo1-path={archive.path}", "log-level-console=warn", "log-level-file=off"]
    server = [f"lock-path={LOCKS}", f"tls-server-port={archive.port}", *server_options(stanzas), *KEEP_ALIVE]
    confs = {REPOSITORY_CONF: server} | {pusher_conf(node): [f"lock-path={LOCKS}-{node}"] for node in stanzas}
    return {path: "".join(f"{line}\n" for line in (*common, *lines)) for path, lines in confs.items()}


class RepositoryService(Service):
    """The server on the repository host."""

    name = REPOSITORY
    on_machines = True
    removable = True
    faults = ("store-off", "store-hung", "store-full", "store-then-primary")

    def used(self, topology: Topology) -> bool:
        """Say whether the archive has a repository host, which may be the witness."""
        return bool(topology.archive and topology.archive.host)

    def is_on(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine is the repository host."""
        return is_repository_host(topology, machine)

    def machine_packages(self) -> tuple[str, ...]:
        """Return pgBackRest, and the package with sysctl."""
        return ("pgbackrest", "sysctl")

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of the repository host: the server's configuration and unit."""
        return {
            **{path: File(text) for path, text in repository_confs(topology).items()},
            f"{UNITS}/{UNIT}": File(_fill(topology, "repository.service.j2")),
            f"{UNITS}/{UNIT}.d/lost-peer.conf": File(read_resource("lost-peer.conf")),
        }

    def list_ports(self, topology: Topology, machine: str) -> Iterator[Port]:
        """Yield the server's port, which the nodes of all clusters use."""
        nodes = tuple(node.name for cluster in topology.clusters for node in cluster.nodes)
        nodes += tuple(replica.name for replica in topology.replicas)
        yield Port(archive_of(topology).port, "the repository", nodes, key="archive.host")

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield the archive's directory."""
        yield OwnedPath(archive_of(topology).path, "the archive", key="archive.directory")

    def prepare(self, topology: Topology, machine: str) -> str:
        """Return the script that creates the archive's directory and marker file, unless its disk is not mounted."""
        archive = archive_of(topology)
        lines = [
            "set -e",
            # The package enables a server of its own, which fails every second without a configuration.
            f"grep -rqs ^tls-server {CONF.rpartition('/')[0]} || systemctl disable --quiet {SERVER}",
            directories.script_lines("data", [archive.path]),
            shlex.join(mark_command(archive)),
        ]
        return "".join(f"{line}\n" for line in lines)

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return the systemd unit of pgBackRest's TLS server on the repository host, which starts on boot."""
        return (UNIT,)

    def certified(self, topology: Topology, machine: str) -> bool:
        """Say that the machine needs a certificate: the nodes verify the repository host by one."""
        return True

    def recertify(self, topology: Topology, machine: str) -> str:
        """Return the command that restarts the server; a backup that is under way fails, and is repeated."""
        return RESTART

    def check(self, topology: Topology, machine: str) -> str:
        """Return a script that reports a missing mount, a stopped server and a full disk."""
        return _fill(topology, "repository-check.sh.j2")


def _fill(topology: Topology, template: str) -> str:
    """Render a Jinja template for the pgBackRest repository host, with the archive's paths and the server's files."""
    path = archive_of(topology).path
    values = {"path": path, "marker": f"{path}/{MARKER}", "config": REPOSITORY_CONF, "full_percent": FULL_PERCENT}
    files = (*repository_confs(topology), TLS_CERTIFICATE, LAB_CA)
    return fill(
        PACKAGE,
        template,
        name=topology.name,
        unit=UNIT,
        key=TLS_KEY,
        files=files,
        policies=OPENSSL_POLICIES,
        **values,
    )
