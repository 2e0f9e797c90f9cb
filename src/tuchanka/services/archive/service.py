"""The archive as a service: packages, parameters and files of the nodes, pgBackRest's configuration among them.

Source: pgBackRest 2.55, "Configuration Reference".
"""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial

from tuchanka.base.connections import format_patient_environment
from tuchanka.base.files import File
from tuchanka.base.instance_paths import FETCH, PG_SOCKETS
from tuchanka.node.archive.paths import (
    BOUNDED,
    CHECKER,
    CONF,
    FIRST,
    IS_DUE,
    KEEPER,
    KEPT,
    MARKER,
    PROBE,
    PUSH,
    REPOSITORY_CONF,
    SECOND,
    SECRETS,
    SETTINGS,
    SPOOL,
    STORE_CA,
    KeptInstance,
    Repository,
    keeper_json,
    keeper_unit,
    own_conf,
    pusher_conf,
)
from tuchanka.services.base import LAB_CA, TLS_CERTIFICATE, TLS_KEY, Service
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.services.node_package import read_node_file, render_program
from tuchanka.services.templating import fill, render_timer
from tuchanka.topology.instance import Instance
from tuchanka.topology.services import Archive
from tuchanka.topology.types import DAY_S, Cluster, Topology

BREAKER_S = 10
"""How long a store that failed isn't asked again."""


PUSH_S = 60
"""How long a push may take while more of the log waits than the limit allows."""


# A node that loses its power closes no connection, and its lock on the server would block the next backup.
# These options end an idle connection; lost-peer.conf ends a connection with data under way.
KEEP_ALIVE = ("tcp-keep-alive-idle=5", "tcp-keep-alive-interval=5", "tcp-keep-alive-count=3")


def archived_here(cluster: Cluster, node: str) -> tuple[Instance, ...]:
    """Return the instances of the node that are archived."""
    return tuple(instance for instance in cluster.instances if instance.archive and node in instance.nodes)


def archive_of(topology: Topology) -> Archive:
    """Return the archive of a topology that has one."""
    assert topology.archive is not None  # noqa: S101 - the service is used only with an archive
    return topology.archive


def _address_of(topology: Topology, machine: str) -> str:
    """Return the host name or address by which pgBackRest reaches a machine; only a lab resolves names."""
    return (
        f"{machine}.{topology.domain}"
        if topology.environment.owns_network
        else str(topology.machine(machine).address)
    )


def _client_options(prefix: str, address: str) -> list[str]:
    """Return the options for a connection to a pgBackRest server; both sides show their certificates."""
    return [
        f"{prefix}-host={address}",
        f"{prefix}-host-type=tls",
        f"{prefix}-host-cert-file={TLS_CERTIFICATE}",
        f"{prefix}-host-key-file={TLS_KEY}",
        f"{prefix}-host-ca-file={LAB_CA}",
    ]


def _repository_options(topology: Topology, repository: Repository) -> list[str]:
    """Return the options that say where the archive is."""
    archive, own_ca = archive_of(topology).repositories[repository], repository.locate(STORE_CA)
    path = f"repo1-path={archive.path}"
    if archive.host:
        return [
            path,
            *_client_options("repo1", _address_of(topology, archive.host)),
            f"repo1-host-port={archive.port}",
            f"repo1-host-config={REPOSITORY_CONF}",
            *KEEP_ALIVE,
        ]
    if archive.directory:
        return [path]
    return [
        "repo1-type=s3",
        path,
        f"repo1-s3-endpoint={archive.endpoint}",
        f"repo1-storage-port={archive.port}",
        f"repo1-s3-bucket={archive.bucket}",
        f"repo1-s3-region={archive.region}",
        "repo1-s3-uri-style=path",
        *([f"repo1-storage-ca-file={LAB_CA if archive.store else own_ca}"] if _has_ca(archive) else []),
    ]


def pgbackrest_conf(topology: Topology, node: str, repository: Repository = FIRST) -> str:
    """Return the node's pgbackrest.conf, without the secrets. The stanza of an instance has the instance's name."""
    archive, cluster = archive_of(topology).repositories[repository], topology.cluster_of(node)
    lines = [
        "[global]",
        *_repository_options(topology, repository),
        *[f"lock-path={PG_SOCKETS}/{repository.name}.locks"] * (repository != FIRST),
        "repo1-cipher-type=aes-256-cbc",
        # Small files of a backup are stored together: each request to a store costs more than what it carries.
        "repo1-bundle=y",
        *["repo1-block=y"] * archive.block_incremental,
        "repo1-retention-full-type=time",
        f"repo1-retention-full={archive.keep_s // DAY_S}",
        "compress-type=zst",
        f"process-max={archive.processes}",
        "start-fast=y",
        # Only pgbackrest-push may turn it on, since it alone ends the detached processes and their spool.
        "archive-async=n",
        "io-timeout=10",
        # After a push that failed, PostgreSQL tries again within a minute: a backup waits longer for its log.
        "archive-timeout=150",
        "log-level-console=warn",
        "log-level-file=off",
    ]
    if serves(archive, cluster, node):
        lines += _server(cluster, node)
    # An answer comes when all of a file is there: a slow line still carries what the kernel has taken from a push.
    lines += ["", "[global:archive-push]", "io-timeout=30"]
    if archive.host:
        lines.append(f"repo1-host-config={pusher_conf(node)}")
    for instance in archived_here(cluster, node):
        data = instance.paths.data
        own = [f"pg1-path={data}", f"pg1-port={instance.port}", f"pg1-socket-path={PG_SOCKETS}"]
        lines += ["", f"[{instance.name}]", *own]
        if serves(archive, cluster, node):
            lines += _standbys(topology, instance, node)
    return "".join(f"{line}\n" for line in lines)


def serves(archive: Archive, cluster: Cluster, node: str) -> bool:
    """Say whether the node runs pgBackRest's TLS server, through which backups are read from a standby."""
    return archive.backup_from == "standby" and any(
        len(instance.nodes) > 1 for instance in archived_here(cluster, node)
    )


def _server(cluster: Cluster, node: str) -> list[str]:
    """Return the options of a node's pgBackRest TLS server, which admits its instances' peers by certificate."""
    others: dict[str, list[str]] = {}
    for instance in archived_here(cluster, node):
        for name in instance.nodes:
            if name != node:
                others.setdefault(name, []).append(instance.name)
    return [*server_options(others), *KEEP_ALIVE]


def server_options(stanzas: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the options of a pgBackRest server; ``stanzas`` maps each client's name to the stanzas it may use."""
    return [
        "tls-server-address=*",
        f"tls-server-cert-file={TLS_CERTIFICATE}",
        f"tls-server-key-file={TLS_KEY}",
        f"tls-server-ca-file={LAB_CA}",
        *(f"tls-server-auth={name}={','.join(instances)}" for name, instances in stanzas.items()),
    ]


def _standbys(topology: Topology, instance: Instance, node: str) -> list[str]:
    """Return the pgBackRest section that lets backups read from the other nodes; no other command waits for them."""
    lines = ["", f"[{instance.name}:backup]", "backup-standby=prefer"]
    data = instance.paths.data
    for number, name in enumerate((peer for peer in instance.nodes if peer != node), 2):
        lines += [
            *_client_options(f"pg{number}", _address_of(topology, name)),
            f"pg{number}-path={data}",
            f"pg{number}-port={instance.port}",
            f"pg{number}-socket-path={PG_SOCKETS}",
        ]
    return lines


def _has_ca(archive: Archive) -> bool:
    """Say whether the S3 store is verified by a particular CA: the deployment's for its own store, or the user's."""
    return bool(archive.store or archive.ca_file)


def programs_conf(
    archive: Archive, *, push_s: int, fetch_s: int, gives_permits: bool = False, is_delayed: bool = False
) -> str:
    """Return the settings file of the node's ``archive_command`` and ``restore_command``, with their timeouts.

    With ``gives_permits``, only a primary that the failover manager has promoted may archive; all managers but stock
    PAF support that. ``is_delayed`` is for a delayed replica.
    """
    optional = {
        "LIMIT": archive.limit,
        "CHOSEN_ONLY": gives_permits and "yes",
        "DELAYED": is_delayed and "yes",
        "ASYNC": archive.asynchronous and archive.processes,
        "MARKER": archive.directory and f"{archive.path}/{MARKER}",
        "HOST": archive.host,
        "SECOND": archive.second and " ".join(SECOND.environment),
    }
    return (
        "# Settings of pgbackrest-push and pgbackrest-fetch, NAME=value: see docs/backup.md.\n"
        f"PUSH_TIMEOUT_S={push_s}\nFETCH_TIMEOUT_S={fetch_s}\nBREAKER_S={BREAKER_S}\n"
        f"WHEN_STUCK={archive.when_stuck}\n"
    ) + "".join(f"{name}={value}\n" for name, value in optional.items() if value)


READERS = ("archive-get", "info", "repo-get", "repo-ls", "restore", "verify")
WRITERS = (
    *("annotate", "archive-push", "backup", "check", "expire", "repo-put", "repo-rm"),
    *("stanza-create", "stanza-delete", "stanza-upgrade"),
)
"""With ``READERS``, all commands of pgBackRest that use an archive."""


def _render_paths(sections: Iterable[str], path: str) -> str:
    """Return sections that replace the base path of pgbackrest.conf; a second value in ``[global]`` is an error.

    pgBackRest prefers ``[STANZA:COMMAND]``, then ``[STANZA]``, then ``[global:COMMAND]``.
    """
    return "".join(f"[{section}]\nrepo1-path={path}\n" for section in sections)


def render_own_conf(instance: str, path: str, repository: Repository = FIRST) -> dict[str, File]:
    """Return path → file that gives the instance another archive than that of its deployment."""
    return {repository.locate(own_conf(instance)): File(_render_paths([instance], path))}


def secrets_conf(*, passphrase: str, key: str = "", key_secret: str = "", own_path: str = "") -> dict[str, File]:
    """Return path → pgBackRest's include file with the archive's ``passphrase``, and for S3 the access key.

    ``own_path``, if any, replaces ``repo1-path`` with this deployment's directory. It is in the same file, so that no
    node has the passphrase without it.
    """
    keys = f"repo1-s3-key={key}\nrepo1-s3-key-secret={key_secret}\n" if key else ""
    text = f"[global]\n{keys}repo1-cipher-pass={passphrase}\n"
    if own_path:
        text += _render_paths((f"global:{command}" for command in (*READERS, *WRITERS)), own_path)
    return {SECRETS: File(text, mode=0o600, owner="postgres", group="postgres")}


PACKAGE = "tuchanka.services.archive"
PASSPHRASE = "archive"  # noqa: S105 - the name of a secret
"""The name of the secret with which everything in the store is encrypted."""
SERVER, SERVER_PORT = "pgbackrest.service", 8432
"""What lets other nodes read this one's disk for their backups."""
LEAST_VERSION = "2.54"
"""Of pgBackRest: the first that takes a backup from the primary when no standby is there."""
LEAST_VERSION_WITH_HOST = "2.55"
"""The first pgBackRest that makes a backup on a node when the repository is on another host."""
UNITS = "/etc/systemd/system"


def with_version(topology: Topology, package: str) -> str:
    """Return the package's name; for pgBackRest, with ``>=`` and the oldest version that the archive supports."""
    if package != "pgbackrest":
        return package
    return f"{package}>={LEAST_VERSION_WITH_HOST if archive_of(topology).host else LEAST_VERSION}"


class ArchiveService(Service):
    """WAL and backups in an S3 store, in a shared directory or on a repository host, by pgBackRest."""

    name = "archive"
    removable = True
    # What happens to the store happens with or without an archive; these are about what the archive has.
    faults = ("store-corrupted", "store-then-primary", "standby-away", "accident", "total-loss")

    def used(self, topology: Topology) -> bool:
        """Say whether the topology has an archive."""
        return topology.archive is not None

    def is_on(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine is a node."""
        return topology.is_node(machine)

    def packages(self) -> tuple[str, ...]:
        """Return the package that the nodes need for the archive."""
        return ("pgbackrest",)

    def secrets(self, topology: Topology) -> tuple[str, ...]:
        """Return the name of the secret to generate: the passphrase that encrypts the pgBackRest archive."""
        return (PASSPHRASE,)

    def settings(self, topology: Topology, cluster: Cluster, instance: Instance, node: str) -> Mapping[str, str]:
        """Return PostgreSQL's parameters for archiving and restoring WAL; none for an unarchived instance."""
        if topology.archive is None or not instance.archive:
            return {}
        return {
            "archive_mode": "on",
            "archive_command": f"{PUSH} {instance.name} %p",
            "archive_timeout": f"{topology.archive.timeout_s}s",
            "restore_command": f'{FETCH} {instance.name} %f "%p"',
        }

    def files(self, topology: Topology, machine: str) -> Mapping[str, File]:
        """Return path → file of a node: pgBackRest's settings, the WAL programs, and backup and check timers."""
        archive = topology.archive
        if archive is None:
            return {}
        cluster = topology.cluster_of(machine)
        instances = archived_here(cluster, machine)
        if not instances:
            return {}
        times = archive.backup_at or "", archive.verify_at or "", archive.test_restore_at or ""
        schedules = [
            KeptInstance(
                entry.name,
                entry.postgresql,
                entry.port,
                archive.full_s,
                archive.differential_s,
                entry.paths.found.get("data", ""),
                archive.verify_s,
                archive.test_restore_s or 0,
                *times,
                topology.timezone if any(times) else "UTC",
                repository.name,
            )
            for entry in instances
            for repository in archive.repositories
        ]
        files = {
            place.locate(CONF): File(pgbackrest_conf(topology, machine, place)) for place in archive.repositories
        }
        if archive.second:
            marker = f"MARKER={archive.second.path}/{MARKER}\n" if archive.second.directory else ""
            files[SECOND.locate(SETTINGS)] = File(f"# What differs from {SETTINGS}.\n{marker}")
        files[PUSH] = File(read_resource("push.pl"), mode=0o755)
        files[FETCH] = File(read_resource("fetch.pl"), mode=0o755)
        files |= {BOUNDED: File(read_resource("bounded.pl")), SPOOL: File(read_resource("spool.pl"))}
        if any(place.directory for place in archive.repositories.values()):
            files |= {PROBE: File(read_resource("probe.pl"), mode=0o755)}
        files |= {KEPT: File(keeper_json(schedules)), IS_DUE: File(read_resource("is_due.sh"), mode=0o755)}
        if self.certified(topology, machine):
            files |= {f"{UNITS}/{SERVER}.d/lost-peer.conf": File(read_resource("lost-peer.conf"))}
            options = format_patient_environment(min(entry.postgresql for entry in schedules))
            files[f"{UNITS}/{SERVER}.d/sessions.conf"] = File(f"[Service]\nEnvironment={json.dumps(options)}\n")
        files |= render_program("archive-keeper") | render_program("archive-check", CHECKER)
        for entry in schedules:
            files |= render_timer(PACKAGE, "checker", f"archive-check-{entry.name}", kept=entry, program=CHECKER)
            place = Repository(entry.repository)
            settings = (place.locate(CONF), place.locate(SECRETS), KEPT, place.locate(own_conf(entry.instance)))
            condition = " ".join(place.redirect((IS_DUE, entry.instance, entry.paths.data, PG_SOCKETS, *settings)))
            unit = keeper_unit(entry.name)
            files |= render_timer(PACKAGE, "keeper", unit, kept=entry, program=KEEPER, condition=condition)
        return files

    def list_ports(self, topology: Topology, machine: str) -> Iterator[Port]:
        """Yield the port of the server for backups from a standby."""
        if self.certified(topology, machine):
            nodes = tuple(node.name for node in topology.cluster_of(machine).nodes)
            yield Port(SERVER_PORT, "pgBackRest", nodes)

    def list_paths(self, topology: Topology, machine: str) -> Iterator[OwnedPath]:
        """Yield a node's secrets and state for the archive, and the archive itself if it is in a shared directory."""
        archive = topology.archive
        if not (archive and archived_here(topology.cluster_of(machine), machine)):
            return
        yield OwnedPath("/run/archive-check-*.lock", "a lock of the archive")
        for repository, place in archive.repositories.items():
            yield OwnedPath(repository.locate(SECRETS), "the file with the archive's passphrase", "installed")
            yield OwnedPath(repository.locate(own_conf("*")), "the path of an archive")
            if place.ca_file:
                yield OwnedPath(repository.locate(STORE_CA), f"the copy of {repository.table}.ca_file", "installed")
            if place.directory and not place.host:
                yield OwnedPath(place.path, "the archive", key=f"{repository.table}.directory")

    def prepare(self, topology: Topology, machine: str) -> str:
        """Return a node's script that disables pgBackRest's server, which the package enables even if unwanted."""
        return f"systemctl disable --quiet {SERVER}\n"

    def units(self, topology: Topology, machine: str) -> tuple[str, ...]:
        """Return a node's units to start on boot: the backup and check timers, and pgBackRest's server if needed."""
        here = archived_here(topology.cluster_of(machine), machine)
        names = [place.qualify(instance.name) for instance in here for place in archive_of(topology).repositories]
        timers = [f"{unit}.timer" for name in names for unit in (keeper_unit(name), f"archive-check-{name}")]
        return (*timers, *((SERVER,) if self.certified(topology, machine) else ()))

    def certified(self, topology: Topology, machine: str) -> bool:
        """Say whether the machine needs a certificate, as a node does that serves backups from a standby."""
        return serves(archive_of(topology), topology.cluster_of(machine), machine)

    def recertify(self, topology: Topology, machine: str) -> str:
        """Return the command that restarts pgBackRest's server with a new certificate; a running backup fails."""
        return f"systemctl try-restart {SERVER}"

    def promises(self, topology: Topology, cluster: Cluster, instance: Instance) -> Mapping[str, str]:
        """Return check name → what the archive guarantees in a fault test: no unrecorded gap, and a limited backlog.

        The backlog is limited only if WAL may be dropped. Nothing is guaranteed unless all instances are archived.
        """
        if topology.archive is None or not all(other.archive for other in cluster.instances):
            return {}
        whole = {"archive": f"the archive of {instance.name} is complete, or its gap is recorded"}
        limit = topology.archive.limit
        if limit is None or topology.archive.when_stuck != "drop":
            return whole
        bound = f"{limit} of the data disk" if limit.endswith("%") else f"{int(limit) >> 20} MiB"
        return {"waiting log": f"the unarchived WAL stays below {bound}", **whole}

    def check(self, topology: Topology, machine: str) -> str:
        """Return a script that prints the problems of each repository on a node."""
        here = archived_here(topology.cluster_of(machine), machine)
        render = partial(fill, PACKAGE, "check.sh.j2", instances=here, unit=keeper_unit, run=PG_SOCKETS)
        return "".join(
            render(probe=PROBE if place.directory else "", repository=repository)
            for repository, place in archive_of(topology).repositories.items()
        )


def read_resource(name: str) -> str:
    """Return the text of a script or unit file that is shipped in the package's directory ``node/archive``."""
    return read_node_file(f"archive/{name}")
