"""Where a machine has PostgreSQL, and the files of the operating system that tuchanka uses. Pure.

This is a part of ``machines.systems``. It stands here because the topology, the services and the nodes' own programs
cannot import ``machines``.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal, TypeAlias

Family: TypeAlias = Literal["debian", "redhat"]


@dataclass(frozen=True, slots=True)
class Layout:
    """The paths that are the same on every system, so that a command can read a node without knowing its system.

    They are Debian's (pg_createcluster(1), "FILES"). Another family's ``Commands.adapt`` creates them.
    """

    programs: str = "/usr/lib/postgresql/{version}/bin"
    config: str = "/etc/postgresql"
    """Has a directory VERSION/INSTANCE with each instance's configuration."""
    home: str = "/var/lib/postgresql"
    """Has the cluster's password files, and a data directory VERSION/INSTANCE for each instance."""
    logs: str = "/var/log/postgresql"
    sockets: str = "/run/postgresql"
    etcd_config: str = "/etc/default/etcd"
    etcd_data: str = "/var/lib/etcd/default"


@dataclass(frozen=True, slots=True, kw_only=True)
class SystemPaths:
    """The paths that differ between the families."""

    account_home: str
    """The home of the user postgres, where libpq looks for its files."""
    environments: str
    """Has the files with the environment of sbd and of the quorum device."""
    pacemaker_daemons: str
    pgbouncer: str
    public_authorities: str
    ldap_config: str
    relabel: str = ""
    """The program that gives a new file its SELinux label."""


PATHS = Layout()
FAMILY_PATHS: Mapping[Family, SystemPaths] = {
    "debian": SystemPaths(
        account_home=PATHS.home,
        environments="/etc/default",
        pacemaker_daemons="/usr/lib/pacemaker",
        pgbouncer="/usr/sbin/pgbouncer",
        public_authorities="/etc/ssl/certs/ca-certificates.crt",
        ldap_config="/etc/ldap/ldap.conf",
    ),
    "redhat": SystemPaths(
        account_home="/var/lib/pgsql",
        environments="/etc/sysconfig",
        pacemaker_daemons="/usr/libexec/pacemaker",
        pgbouncer="/usr/bin/pgbouncer",
        public_authorities="/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
        ldap_config="/etc/openldap/ldap.conf",
        relabel="/usr/sbin/restorecon",
    ),
}


def locate_environment(family: Family, service: str) -> str:
    """Return the file with a service's environment."""
    return f"{FAMILY_PATHS[family].environments}/{service}"


def list_environments(service: str) -> tuple[str, ...]:
    """Return that file's path on every family."""
    return tuple(locate_environment(family, service) for family in FAMILY_PATHS)


OPENSSL_POLICIES = ("/etc/ssl/openssl.cnf", "/etc/pki/tls/openssl.cnf", "/etc/crypto-policies")
"""Where any family has the system's rules for TLS."""
