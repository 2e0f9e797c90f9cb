"""Where the files of the archive are on a node, and what its keeper is told there. Pure."""

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, fields
from typing import Literal

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.node.archive.schedule import Schedule

CONF = "/etc/pgbackrest/pgbackrest.conf"
# pgBackRest reads every .conf there besides (--config-include-path).
SECRETS = "/etc/pgbackrest/conf.d/secrets.conf"
PROGRAMS = "/usr/lib/tuchanka"
# pgBackRest demands its name in archive_command.
PUSH = f"{PROGRAMS}/pgbackrest-push"
FETCH = f"{PROGRAMS}/pgbackrest-fetch"
BOUNDED = f"{PROGRAMS}/pgbackrest-bounded.pl"
"""What both share; they look for it beside themselves."""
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


def locate_archive(base: str, archive_id: str) -> str:
    """Return the path of the archive with this ID; an archive without an ID is at the base path."""
    return f"{base}/{DEPLOYMENTS}/{archive_id}" if archive_id else base


def own_conf(instance: str) -> str:
    """Return the path of the file that names an instance's archive, if the instance has begun another archive."""
    return f"/etc/pgbackrest/conf.d/own-{instance}.conf"


def source_conf(instance: str) -> str:
    """Return the path of the file that exists while an instance is restored from another deployment's archive."""
    return f"/etc/pgbackrest/conf.d/source-{instance}.conf"


def pusher_conf(node: str) -> str:
    """Return the path of the repository host's configuration for the ``archive_command`` of a node."""
    return f"/etc/tuchanka/archive-from-{node}.conf"


def keeper_unit(instance: str) -> str:
    """Return the name of the unit of an instance's keeper, without its ending."""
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

    def find_schedule(self, work: Literal["backup", "verify", "restore"]) -> Schedule:
        """Return the time of day of the backups, or of a check."""
        times = {"backup": self.backup_at, "verify": self.verify_at, "restore": self.test_restore_at}
        return Schedule(times[work], self.timezone)

    @property
    def paths(self) -> InstancePaths:
        """Its folders."""
        return InstancePaths(
            self.postgresql, self.instance, found={"data": self.data_directory} if self.data_directory else {}
        )


def keeper_json(kept: Sequence[KeptInstance]) -> str:
    """Return what the keeper reads: instance → what it has to know."""
    # The keeper of an earlier version takes no key that it doesn't know.
    defaults = {field.name: field.default for field in fields(KeptInstance)}
    told = {
        one.instance: {key: value for key, value in asdict(one).items() if value != defaults[key]} for one in kept
    }
    return json.dumps(told, indent=2) + "\n"
