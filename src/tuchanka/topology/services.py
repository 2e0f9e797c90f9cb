"""The tables of the topology for what is around the clusters: the archive, accounts, jobs, the heartbeat."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from ipaddress import IPv4Address
from typing import Annotated, Literal

from tuchanka.node.archive.estimate import Retention
from tuchanka.node.archive.paths import FIRST, SECOND, VERIFY_S, Repository
from tuchanka.topology.key import Key

NEW_ARCHIVE = "add the new place as [archive.second] with one apply, then move its keys to [archive] with a second"


@dataclass(frozen=True, slots=True)
class SecondRepository:
    """The place of a second repository; see ``Archive`` for the fields."""

    endpoint: Annotated[str, Key("the address of an S3 service, as host or host:port", "Endpoint", default=None)]
    port: int
    bucket: Annotated[str, Key("the name of an existing S3 bucket; only with `endpoint`", "Bucket", default=None)]
    region: Annotated[str, Key("the region of the S3 bucket", "Region", default="us-east-1")]
    path: str
    store: Annotated[str | None, Key("the machine of `[services]` that runs a lab's S3 store", "HostName")] = None
    directory: Annotated[
        str | None, Key("a directory that all nodes have mounted, as an alternative to S3", "ArchiveDirectory")
    ] = None
    key_file: Annotated[str | None, Key("a file with the S3 access key and secret key", "FileOrVariable")] = None
    ca_file: Annotated[str | None, Key("a PEM file with the CA certificates of the S3 service", "FileOrVariable")] = (
        None
    )
    passphrase_file: Annotated[
        str | None, Key("a file with this repository's passphrase; by default that of `[archive]`", "FileOrVariable")
    ] = None


@dataclass(frozen=True, slots=True)
class Archive:
    """Where WAL and backups go, how often, and for how long.

    With a ``directory``, the archive is there: on the machine ``host``, whose server listens on ``port``, or else on
    every node. Otherwise it is in an S3 service at ``endpoint`` (a host) and ``port``; ``store`` is the machine of
    the lab that runs that service. ``path`` is the archive's own path in the file system or the bucket.

    The user's files have absolute paths. Times are in seconds. ``limit`` is a share of the data disk, like ``25%``,
    or a number of bytes.
    """

    endpoint: Annotated[
        str,
        Key(
            "the address of an external S3 service, as host or host:port; an alternative to `store`",
            "Endpoint",
            change="never",
            hint=NEW_ARCHIVE,
            default=None,
        ),
    ]
    port: int
    bucket: Annotated[
        str,
        Key(
            "the name of an existing S3 bucket; only with `endpoint`",
            "Bucket",
            default=None,
            change="never",
            hint=NEW_ARCHIVE,
        ),
    ]
    region: Annotated[str, Key("the region of the S3 bucket", "Region", default="us-east-1")]
    store: Annotated[
        str | None,
        Key(
            "the machine of `[services]` that runs a lab's S3 store",
            "HostName",
            default=None,
            change="never",
            hint=NEW_ARCHIVE,
        ),
    ]
    key_file: Annotated[
        str | None,
        Key(
            "a file with the S3 access key and secret key, each on a line, optionally with names; only with "
            "`endpoint`. A relative path starts at the topology file's directory",
            "FileOrVariable",
            default=None,
        ),
    ]
    ca_file: Annotated[
        str | None,
        Key(
            "a PEM file with the CA certificates of the S3 service, if its CA isn't public; only with `endpoint`",
            "FileOrVariable",
            default=None,
        ),
    ]
    full_s: Annotated[
        int,
        Key(
            "the interval between full backups; by default `7d`, or `keep` if that is shorter",
            "Duration",
            called="full",
            default=None,
        ),
    ]
    differential_s: Annotated[
        int,
        Key(
            "the time from the last backup of any kind to the next differential backup; at most `full`, "
            "by default `1d`",
            "Duration",
            called="differential",
            default=None,
        ),
    ]
    keep_s: Annotated[
        int,
        Key(
            "the retention period for PITR, in whole days; backups and WAL that it does not need are deleted",
            "Duration",
            called="keep",
            default=14 * 86400,
        ),
    ]
    timeout_s: Annotated[
        int,
        Key(
            "PostgreSQL's `archive_timeout`: the longest time from a write to the archiving of its WAL",
            "Duration",
            called="archive_timeout",
            default=60,
        ),
    ]
    when_stuck: Annotated[
        Literal["drop", "wait"],
        Key(
            "what happens to unarchived WAL that would fill the disk or exceed `limit`: `drop` leaves a gap in the "
            "archive until the next backup; `wait` keeps the WAL",
            default="drop",
        ),
    ]
    backup_from: Annotated[
        Literal["standby", "primary"],
        Key(
            "the copy from which backups are read; the primary is used if there is no standby, and always with "
            "`host`",
            default="standby",
        ),
    ]
    limit: Annotated[
        str | None,
        Key(
            "how much WAL may wait for archiving, as a percentage of the data disk or a size such as `1GiB`; by "
            "default, as much as the disk can hold",
            "Limit",
        ),
    ] = None
    passphrase_file: Annotated[
        str | None,
        Key(
            "a file with the passphrase that encrypts the archive; required for servers, and not allowed with "
            "`store`",
            "FileOrVariable",
        ),
    ] = None
    host: Annotated[
        str | None,
        Key(
            "the repository host, as name or name:port (8432 by default): the witness, or a machine of `[services]` "
            'that runs `"repository"`; an alternative to S3',
            "RepositoryHost",
            change="repository",
        ),
    ] = None
    directory: Annotated[
        str | None,
        Key(
            "a directory that all nodes have mounted, as an alternative to S3; with `host`, the directory on the "
            "repository host, by default `/var/lib/postgresql/archive`",
            "ArchiveDirectory",
            change="repository",
        ),
    ] = None
    processes: Annotated[
        int,
        Key("the number of parallel processes for backups, restores and asynchronous archiving", least=1, most=64),
    ] = 2
    asynchronous: Annotated[
        bool, Key("archive all waiting WAL files in parallel, ahead of PostgreSQL's `archive_command`")
    ] = False
    verify_s: Annotated[int, Key("the interval between verifications of all files", "Duration", called="verify")] = (
        VERIFY_S
    )
    test_restore_s: Annotated[
        int | None,
        Key(
            "the interval between test restores on a standby, which needs disk space for a second copy",
            "Duration",
            called="test_restore",
        ),
    ] = None
    backup_at: Annotated[
        str | None,
        Key(
            "the time of day of backups with an interval of a day or more, in the topology's `timezone`", "TimeOfDay"
        ),
    ] = None
    verify_at: Annotated[
        str | None, Key("the time of day of verifications, in the topology's `timezone`", "TimeOfDay")
    ] = None
    test_restore_at: Annotated[
        str | None, Key("the time of day of test restores, in the topology's `timezone`", "TimeOfDay")
    ] = None
    path: str = ""
    block_incremental: Annotated[
        bool, Key("store only the changed blocks of a file in a differential backup, from the next full backup on")
    ] = True
    second: Annotated[
        SecondRepository | None,
        Key("a second repository, which gets all WAL and has backups of its own", all_keys="services"),
    ] = None

    @property
    def repositories(self) -> Mapping[Repository, "Archive"]:
        """The first and any second repository, each as an ``Archive`` with only that repository."""
        first = replace(self, second=None)
        if self.second is None:
            return {FIRST: first}
        inherited = None if self.second.store else self.passphrase_file
        overrides = asdict(replace(self.second, passphrase_file=self.second.passphrase_file or inherited))
        return {FIRST: first, SECOND: replace(first, host=None, backup_from="primary", **overrides)}

    @property
    def place(self) -> str:
        """Where the first repository is; two repositories at the same place are the same."""
        if self.directory:
            return f"{self.host}:{self.path}" if self.host else self.path
        return f"{self.endpoint}:{self.port}/{self.bucket}"

    @property
    def retention(self) -> Retention:
        """The intervals of full and differential backups, and the retention period."""
        return Retention(self.full_s, self.differential_s, self.keep_s)

    def describe_space(self) -> str:
        """Return a sentence on the disk space that each repository needs."""
        return self.retention.describe(is_block_incremental=self.block_incremental)


LDAPS = 636


@dataclass(frozen=True, slots=True)
class Directory:
    """An LDAP directory: its address, and what the names in it end with (``base``).

    A person binds as ``login``, where ``{}`` stands for the name, and the nodes as ``reader``. One that isn't the
    lab's own has a ``password_file`` for that, and maybe a ``ca_file`` (both absolute).
    """

    uri: Annotated[
        str, Key("the address of the LDAP server, which must support `ldaps`", "ServerAddress", called="host")
    ]
    base: Annotated[str, Key("the base DN, such as `dc=example,dc=com`", "DistinguishedName")]
    login: Annotated[
        str,
        Key(
            "the bind name of a user, in which `{}` stands for the user name: `{}@example.com` in Active "
            "Directory, `uid={},cn=users,cn=accounts,dc=example,dc=com` in FreeIPA",
            "LoginName",
        ),
    ]
    reader: Annotated[str, Key("the bind name with which the nodes read users and groups", "BindName")]
    password_file: Annotated[
        str | None,
        Key(
            "a file with the password of `reader`; a relative path starts at the topology file's directory",
            "FileOrVariable",
        ),
    ]
    ca_file: Annotated[
        str | None,
        Key("a PEM file with the CA certificates of the LDAP server, if its CA isn't public", "FileOrVariable"),
    ] = None

    @property
    def place(self) -> tuple[str, int]:
        """The LDAP server's host and port."""
        host, _, port = self.uri.removeprefix("ldaps://").partition(":")
        return host, int(port or LDAPS)


@dataclass(frozen=True, slots=True)
class Realm:
    """A Kerberos realm, and the addresses of its KDCs.

    One that isn't the lab's own has made a ``keytab_file`` (absolute) for the servers and the standbys.
    """

    name: Annotated[str, Key("the Kerberos realm, such as `EXAMPLE.COM`", "RealmName", called="realm")]
    kdcs: Annotated[tuple[str, ...], Key("the addresses of the realm's KDCs", "ServerAddress", least=1)]
    keytab_file: Annotated[
        str | None,
        Key(
            "a keytab with the keys of `postgres/HOST` for every node and VIP, and of `replicator`; a relative "
            "path starts at the topology file's directory",
            "FileOrVariable",
        ),
    ]


@dataclass(frozen=True, slots=True)
class Accounts:
    """Who may log in, and what they may do in every database.

    ``people`` maps a person of the lab's directory to groups there, ``groups`` a group of whatever directory there is
    to roles of PostgreSQL.
    """

    people: Annotated[
        Mapping[str, tuple[str, ...]],
        Key(
            'the users of a lab\'s LDAP directory, with their groups: `alice = ["dba"]`',
            "DirectoryGroup",
            names="PersonName",
            default={},
        ),
    ] = field(default_factory=dict)
    groups: Annotated[
        Mapping[str, tuple[str, ...]],
        Key(
            "LDAP groups, with the PostgreSQL roles that their members get in every instance: `dba = "
            '["pg_monitor"]`, `"Domain Admins" = ["pg_monitor"]`',
            "RoleName",
            names="DirectoryGroup",
            default={},
        ),
    ] = field(default_factory=dict)
    directory: Annotated[
        Directory | None, Key("an external LDAP directory, instead of a machine that runs the service `directory`")
    ] = None
    realm: Annotated[
        Realm | None,
        Key("an external Kerberos realm, instead of machines that run the service `kdc`", called="kerberos"),
    ] = None


@dataclass(frozen=True, slots=True)
class Job:
    """A statement that pg_cron runs at the primary; ``schedule`` in the words of crontab(5), or ``N seconds``."""

    name: Annotated[str, Key("the job's name: letters, digits, spaces and `_.-`", "JobName")]
    schedule: Annotated[
        str,
        Key(
            "the job's schedule: five fields as in crontab(5), a macro such as `@hourly`, or `30 seconds`", "Schedule"
        ),
    ]
    database: Annotated[
        str, Key("the database in which the job runs; it is created if it is missing", "DatabaseName")
    ]
    command: Annotated[str, Key("the job's SQL statement, on one line", "Statement")]


@dataclass(frozen=True, slots=True)
class Heartbeat:
    """The test writes that measure outages; ``rate`` is in writes per second."""

    rate: Annotated[
        float,
        Key(
            "test writes per second to each instance during a trial; reads and role checks have the same rate, and "
            "planned operations use twice the rate. Use 2 for emulated machines",
            default=10.0,
            least=2,
            most=50,
        ),
    ]


@dataclass(frozen=True, slots=True)
class ServiceMachine:
    """A machine beside the clusters that runs optional services (``services``), by their names."""

    name: str
    address: Annotated[IPv4Address, Key("the machine's IPv4 address", "Address", change="machine")]
    site: Annotated[str, Key("the machine's site", "GroupName", change="in place")]
    runs: Annotated[
        tuple[str, ...], Key("the services that run on the machine", "ServiceName", default=[], change="services")
    ]
