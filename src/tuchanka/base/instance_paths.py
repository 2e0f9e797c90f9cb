"""Where an instance is on a node, and what is put beside its data while it is restored."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from tuchanka.base.system_paths import PATHS

PGPASS = f"{PATHS.home}/.pgpass"
SPARE_PGPASS = "/etc/tuchanka/pgpass"
"""The same for root, on another disk than the data: a new data disk gets it from there."""
REPLICATOR, REWINDER, HEARTBEAT = "replicator", "rewinder", "heartbeat"
ROLE_PREFIX = "tuchanka_"
"""Precedes these names in a cluster that was made of a single server, whose owner may use the plain names."""
PG_SOCKETS = PATHS.sockets
HELPERS_RUN = "/run/tuchanka"
"""What the helpers on a node tell each other, until it reboots."""
FOLLOWING = "/run/tuchanka-{}.primary.conf"
"""The file in which follow_primary.pl names an instance's primary."""
START_AGREED = f"{HELPERS_RUN}/start-agreed"
"""Newer than corosync where the copies were compared before the start (``scores.pl``)."""
FETCH = "/usr/lib/tuchanka/pgbackrest-fetch"
"""The program of ``restore_command``."""
RUN_SERVER = "/usr/lib/ocf/resource.d/tuchanka/run-server"
"""The part of the resource agent that gives a server its identity, limits and environment."""


def locate_pgpass(role_prefix: str) -> str:
    """Return the password file of a cluster whose roles have this prefix."""
    return f"{PATHS.home}/.{role_prefix}pgpass"


ARCHIVE_PERMIT, STANDBY_MARK = "tuchanka.archive-permit", "tuchanka.standby"
"""In a data directory: the timeline that may be archived, and the mark that suspends this permit on a standby."""
OTHER_COLLATION, ACCEPTED_COLLATION = ".other-collation", ".accepted-collation"
"""After a data directory's path: the mark that forbids its promotion, and the name that accepts the collations."""


def for_version(directory: str | Mapping[str, str], version: int) -> str:
    """Return the path that ``data_directory`` or ``wal_directory`` gives a major version.

    A table without the version gives its last path, so an upgrade finds that directory in use.
    """
    if not isinstance(directory, str):
        directory = directory.get(str(version)) or [*directory.values()][-1]
    return directory.replace("{version}", str(version))


def overlap(first: str, second: str) -> bool:
    """Say whether two directories are equal, nested, or named like ``DIR`` and its copy ``DIR.SUFFIX``."""
    shorter, longer = sorted((first, second), key=len)
    return f"{longer}/".startswith((f"{shorter}/", f"{shorter}."))


@dataclass(frozen=True, slots=True)
class InstancePaths:
    """The folders of one instance; ``found`` has those that the topology puts elsewhere."""

    version: int
    instance: str
    found: Mapping[str, str] = field(default_factory=dict, hash=False, kw_only=True)

    @property
    def user(self) -> str:
        """The system account that owns the folders."""
        return self.found.get("user", "postgres")

    @property
    def role_prefix(self) -> str:
        """The prefix of the cluster's role names and password file; empty unless the instance overrides it."""
        return self.found.get("role_prefix", "")

    @property
    def replicator(self) -> str:
        """The name of the PostgreSQL role for base backups and streaming replication."""
        return self.role_prefix + REPLICATOR

    @property
    def rewind_role(self) -> str:
        """The role by which a stack runs pg_rewind itself."""
        return self.role_prefix + REWINDER

    @property
    def heartbeat(self) -> str:
        """The name of the PostgreSQL role that measures outages, and of its database."""
        return self.role_prefix + HEARTBEAT

    @property
    def pgpass(self) -> str:
        """The file with the password of ``replicator``; all instances of a cluster share it."""
        return locate_pgpass(self.role_prefix)

    @property
    def sockets(self) -> str:
        """The directory of the server's Unix socket: the topology's, or else the default."""
        return self.found.get("sockets", PG_SOCKETS)

    @property
    def programs(self) -> str:
        """The directory of PostgreSQL's binaries: the topology's, or else the packaged one for this version."""
        return self.found.get("programs", PATHS.programs.format(version=self.version))

    @property
    def config(self) -> str:
        """The directory of the instance's configuration files, which a base backup doesn't touch."""
        return self.found.get("config", f"{PATHS.config}/{self.version}/{self.instance}")

    @property
    def data(self) -> str:
        """The data directory."""
        return self.found.get("data", f"{PATHS.home}/{self.version}/{self.instance}")

    @property
    def wal(self) -> str:
        """The directory that ``pg_wal`` is a link to; empty where the topology names none."""
        return self.found.get("wal", "")

    @property
    def storage(self) -> tuple[str, ...]:
        """The data directory, then the WAL directory if there is one."""
        return (self.data, self.wal) if self.wal else (self.data,)

    def beside(self, suffix: str) -> "InstancePaths":
        """Return the paths of a temporary server: this data directory plus ``suffix``, with its WAL inside."""
        found = {"data": f"{self.data}{suffix}"} if "data" in self.found else {}
        return InstancePaths(self.version, f"{self.instance}{suffix}", found=found)

    @property
    def log(self) -> str:
        """The log file for the server's output before its logging collector has started."""
        return f"{PATHS.logs}/postgresql-{self.version}-{self.instance}.log"

    @property
    def log_files(self) -> str:
        """The directory of the logging collector, which Debian's logrotate leaves alone."""
        return f"{PATHS.logs}/{self.version}-{self.instance}"

    @property
    def old(self) -> str:
        """The directory to which a restore moves the old data, until the new standby streams."""
        return f"{self.data}.old"

    @property
    def copying(self) -> str:
        """The directory that receives a base backup before it becomes the data directory."""
        return f"{self.data}.copying"

    @property
    def rewinding(self) -> str:
        """The file that is there while pg_rewind works, and afterwards if it didn't come to its end."""
        return f"{self.data}.rewinding"

    @property
    def stray(self) -> str:
        """The file that marks a copy as promoted by hand beside the primary; a new copy or a rewind removes it.

        ``server.pl`` uses this file.
        """
        return f"{self.data}/tuchanka.promoted-by-hand"

    @property
    def rewinder(self) -> str:
        """The password file of a run of pg_rewind."""
        return f"{self.data}.rewinder"
