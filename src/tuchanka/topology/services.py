"""The tables of the topology for what is around the clusters: the archive, and central accounts."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Annotated, Literal

from tuchanka.topology.key import Key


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
        str, Key("instead of `store`, the address of an S3 service: host or host:port", "Endpoint", default=None)
    ]
    port: int
    bucket: Annotated[str, Key("the bucket there, which must exist; with `endpoint` only", "Bucket", default=None)]
    region: Annotated[str, Key("the region of the bucket", "Region", default="us-east-1")]
    store: Annotated[str | None, Key("the machine of `[services]` that runs the store", "HostName", default=None)]
    key_file: Annotated[
        str | None,
        Key(
            "a file with the access key and the secret key, a line each or with names; with `endpoint` only; a "
            "relative path begins at the topology file's folder",
            "FilePath",
            default=None,
            change="services",
        ),
    ]
    ca_file: Annotated[
        str | None,
        Key(
            "a PEM file with the certificates that vouch for the service, if no public authority does; with "
            "`endpoint` only",
            "FilePath",
            default=None,
            change="services",
        ),
    ]
    full_s: Annotated[
        int,
        Key(
            "how long after a full backup the next is due: a whole number with `s`, `m`, `h` or `d`",
            "Duration",
            called="full",
            default=86400,
            change="services",
        ),
    ]
    differential_s: Annotated[
        int,
        Key(
            "how long after the last backup of any kind a differential one is due; at most `full`",
            "Duration",
            called="differential",
            default=21600,
            change="services",
        ),
    ]
    keep_s: Annotated[
        int,
        Key(
            "how far back a restore can go, in whole days; older backups and WAL are deleted",
            "Duration",
            called="keep",
            default=14 * 86400,
            change="services",
        ),
    ]
    timeout_s: Annotated[
        int,
        Key(
            "PostgreSQL's `archive_timeout`: how long after a write its WAL is archived at the latest",
            "Duration",
            called="archive_timeout",
            default=60,
            change="services",
        ),
    ]
    limit: Annotated[
        str,
        Key(
            "how much WAL may wait for the store, as a share of the data disk or a size like `1GiB`",
            "Limit",
            default="25%",
            change="services",
        ),
    ]
    when_stuck: Annotated[
        Literal["drop", "wait"],
        Key(
            "what becomes of WAL above the limit: dropped (a gap, closed by a new backup), or kept (the disk may "
            "fill)",
            default="drop",
            change="services",
        ),
    ]
    backup_from: Annotated[
        Literal["standby", "primary"],
        Key(
            "whose disk is read for a backup; the primary's, where there is no standby, and always with `host`",
            default="standby",
        ),
    ]
    passphrase_file: Annotated[
        str | None,
        Key(
            "a file with the passphrase that encrypts the archive; not with `store`; servers need it",
            "FilePath",
            change="services",
        ),
    ] = None
    host: Annotated[
        str | None,
        Key(
            'instead of an S3 service, the repository host: a machine of `[services]` that runs `"repository"`, as '
            "name or name:port; the port is 8432 by default",
            "RepositoryHost",
        ),
    ] = None
    directory: Annotated[
        str | None,
        Key(
            "instead of an S3 service, a directory that all nodes have mounted; with `host`, the directory on the "
            "repository host, by default `/var/lib/postgresql/archive`",
            "ArchiveDirectory",
        ),
    ] = None
    processes: Annotated[
        int,
        Key(
            "parallel processes for a backup, a restore and asynchronous pushes", least=1, most=64, change="services"
        ),
    ] = 2
    asynchronous: Annotated[
        bool,
        Key("push all waiting WAL files in parallel, ahead of PostgreSQL's `archive_command`", change="services"),
    ] = False
    path: str = ""


LDAPS = 636


@dataclass(frozen=True, slots=True)
class Directory:
    """An LDAP directory: its address, and what the names in it end with (``base``).

    A person binds as ``login``, where ``{}`` stands for the name, and the nodes as ``reader``. One that isn't the
    lab's own has a ``password_file`` for that, and maybe a ``ca_file`` (both absolute).
    """

    uri: Annotated[str, Key("its address; it is asked by `ldaps`", "ServerAddress", called="host")]
    base: Annotated[str, Key("what all names in it end with: `dc=example,dc=com`", "DistinguishedName")]
    login: Annotated[
        str,
        Key(
            "as whom a person binds, with `{}` for the name: `{}@example.com` in Active Directory, "
            "`uid={},cn=users,cn=accounts,dc=example,dc=com` in FreeIPA",
            "LoginName",
        ),
    ]
    reader: Annotated[str, Key("as whom the nodes bind to read people and groups", "BindName")]
    password_file: Annotated[
        str | None,
        Key("a file with the reader's password; a relative path begins at the topology file's folder", "FilePath"),
    ]
    ca_file: Annotated[
        str | None, Key("a PEM file with the certificates that vouch for it, if no public authority does", "FilePath")
    ] = None

    @property
    def place(self) -> tuple[str, int]:
        """The host, and the port."""
        host, _, port = self.uri.removeprefix("ldaps://").partition(":")
        return host, int(port or LDAPS)


@dataclass(frozen=True, slots=True)
class Realm:
    """A Kerberos realm, and the addresses of its KDCs.

    One that isn't the lab's own has made a ``keytab_file`` (absolute) for the servers and the standbys.
    """

    name: Annotated[str, Key("the realm: `EXAMPLE.COM`", "RealmName", called="realm")]
    kdcs: Annotated[tuple[str, ...], Key("the addresses of its KDCs", "ServerAddress", least=1)]
    keytab_file: Annotated[
        str | None,
        Key(
            "a keytab with the keys of `postgres/HOST` for every node and VIP, and of `replicator`; a relative "
            "path begins at the topology file's folder",
            "FilePath",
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
            'persons that the lab\'s directory has, and their groups there: `alice = ["dba"]`',
            "DirectoryGroup",
            names="PersonName",
            default={},
        ),
    ] = field(default_factory=dict)
    groups: Annotated[
        Mapping[str, tuple[str, ...]],
        Key(
            "groups of the directory, and the roles of PostgreSQL that their members have in every instance: `dba"
            ' = ["pg_monitor"]`, `"Domain Admins" = ["pg_monitor"]`',
            "RoleName",
            names="DirectoryGroup",
            default={},
        ),
    ] = field(default_factory=dict)
    directory: Annotated[Directory | None, Key("your own directory, instead of a machine that runs one")] = None
    realm: Annotated[Realm | None, Key("your own KDCs, instead of machines that run one", called="kerberos")] = None
