"""The directories of the operating system's packages. Pure.

They are a part of ``machines.systems.System``, and stand here because the topology and the nodes' own programs, which
cannot import ``machines``, need them too. Source: Debian's postgresql-common (pg_createcluster(1), "FILES").
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class SystemPaths:
    """Where the packages put their files."""

    programs: str
    """PostgreSQL's programs; ``{version}`` stands for the major version."""
    config: str
    """Has a directory VERSION/INSTANCE with each instance's configuration."""
    home: str
    """The home of the user postgres, which has a data directory VERSION/INSTANCE for each instance."""
    logs: str
    sockets: str
    environments: str
    """Has the files with the environment of services such as sbd and etcd."""
    chrony: str
    """The configuration file of chrony."""


DEBIAN_PATHS = SystemPaths(
    programs="/usr/lib/postgresql/{version}/bin",
    config="/etc/postgresql",
    home="/var/lib/postgresql",
    logs="/var/log/postgresql",
    sockets="/run/postgresql",
    environments="/etc/default",
    chrony="/etc/chrony/chrony.conf",
)
PATHS = DEBIAN_PATHS
"""The paths of the system that the machines run."""
