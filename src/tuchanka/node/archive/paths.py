"""Where the files of the archive are on a node, and what its keeper is told there. Pure."""

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Literal

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.node.archive.schedule import Schedule

CONF = "/etc/pgbackrest/pgbackrest.conf"
# pgBackRest reads every .conf there besides (--config-include-path).
SECRETS = "/etc/pgbackrest/conf.d/secrets.conf"
PROGRAMS = "/usr/lib/tuchanka"
# pgBackRest demands its name in archive_command.
PUSH = f"{PROGRAMS}/pgbackrest-push"
BOUNDED = f"{PROGRAMS}/pgbackrest-bounded.pl"
"""What ``PUSH`` and ``FETCH`` share; they look for it beside themselves."""
SPOOL = f"{PROGRAMS}/pgbackrest-spool.pl"
PROBE = f"{PROGRAMS}/pgbackrest-probe"
"""Only the nodes of an archive in a directory, or on a repository host, have this program."""
MARKER = "tuchanka-archive"
"""The file that distinguishes such an archive from an empty mount point."""
REPOSITORY_CONF = "/etc/tuchanka/archive-repository.conf"
KEEPER = f"{PROGRAMS}/archive-keeper"
IS_DUE = f"{PROGRAMS}/archive-is-due"
CHECKER = f"{PROGRAMS}/archive-check"
VERIFY_S = 7 * 86400
SETTINGS = "/etc/tuchanka/archive.conf"
KEPT = "/etc/tuchanka/archive-keeper.json"
STORE_CA = "/etc/tuchanka/archive-ca.pem"
"""The user's own certificates for the S3 service."""
DEPLOYMENTS = "deployments"
"""The directory of the base path that has an archive for each ID."""


@dataclass(frozen=True, slots=True)
class Repository:
    """The first or the second repository, as a machine's commands reach it.

    ``path`` names another archive than the instance's own, which is only read. ``config`` is the configuration file
    of a machine outside the deployment.
    """

    name: str = "first"
    path: str = ""
    config: str = ""

    def __str__(self) -> str:
        return f"the {self.name} repository"

    @property
    def table(self) -> str:
        """The name of this repository's table in the topology file."""
        return "archive" if self.name == "first" else f"archive.{self.name}"

    def locate(self, path: str) -> str:
        """Return this repository's counterpart of ``path``, a configuration file of the first repository."""
        return path if self.name == "first" else f"/etc/pgbackrest/{self.name}/{path.split('/', 3)[3]}"

    def qualify(self, instance: str) -> str:
        """Return the name that the instance's units and reports have for this repository."""
        return instance if self.name == "first" else f"{self.name}.{instance}"

    @property
    def environment(self) -> list[str]:
        """The variables that direct pgBackRest, and the programs around it, to this repository."""
        variables = {"PGBACKREST_CONFIG": self.config, "PGBACKREST_REPO1_PATH": self.path}
        if self.name != "first" and not self.config:
            variables |= {
                "PGBACKREST_CONFIG": self.locate(CONF),
                "PGBACKREST_CONFIG_INCLUDE_PATH": self.locate(SECRETS).rpartition("/")[0],
                "ARCHIVE_CONF": self.locate(SETTINGS),
                "ARCHIVE_PREFIX": self.qualify(""),
            }
        return [f"{name}={value}" for name, value in variables.items() if value]

    def redirect(self, argv: Sequence[str]) -> list[str]:
        """Return the command with the environment variables that point pgBackRest at this repository."""
        return ["env", *self.environment, *argv] if self.environment else [*argv]


FIRST, SECOND = REPOSITORIES = Repository(), Repository("second")


def locate_archive(base: str, archive_id: str) -> str:
    """Return the path of the archive with this ID; an archive without an ID is at the base path."""
    return f"{base}/{DEPLOYMENTS}/{archive_id}" if archive_id else base


def own_conf(instance: str) -> str:
    """Return the path of the file that names an instance's archive, if the instance has begun another archive."""
    return f"/etc/pgbackrest/conf.d/own-{instance}.conf"


def pusher_conf(node: str) -> str:
    """Return the path of the repository host's configuration for the ``archive_command`` of a node."""
    return f"/etc/tuchanka/archive-from-{node}.conf"


def keeper_unit(instance: str) -> str:
    """Return the name of the systemd unit that maintains an instance's archive, without its suffix."""
    return f"archive-keeper-{instance}"


@dataclass(frozen=True, slots=True)
class KeptInstance:
    """What the keeper of an instance has to know of it; times are in seconds."""

    instance: str
    postgresql: int
    port: int
    full_s: int
    differential_s: int
    data_directory: str = ""
    verify_s: int = VERIFY_S
    test_restore_s: int = 0
    backup_at: str = ""
    verify_at: str = ""
    test_restore_at: str = ""
    timezone: str = "UTC"
    repository: str = FIRST.name

    @property
    def name(self) -> str:
        """The instance's name in systemd units and status files; the second repository adds a prefix."""
        return Repository(self.repository).qualify(self.instance)

    def find_schedule(self, work: Literal["backup", "verify", "restore"]) -> Schedule:
        """Return the time of day of the backups, or of a check."""
        times = {"backup": self.backup_at, "verify": self.verify_at, "restore": self.test_restore_at}
        return Schedule(times[work], self.timezone)

    @property
    def paths(self) -> InstancePaths:
        """The instance's directories on the node."""
        return InstancePaths(
            self.postgresql, self.instance, found={"data": self.data_directory} if self.data_directory else {}
        )


def keeper_json(kept: Sequence[KeptInstance]) -> str:
    """Return the JSON settings of the program archive-keeper: the entries ``kept``, by their unit names."""
    return json.dumps({instance.name: asdict(instance) for instance in kept}, indent=2) + "\n"
