"""What tuchanka has to know about an operating system. Another family of systems is one more ``System``."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal, Protocol

from tuchanka.base.files import File
from tuchanka.machines.base import Node
from tuchanka.topology.failover import IPMI_AGENTS
from tuchanka.topology.traits import StackName
from tuchanka.topology.types import Topology

UNITS = "/etc/systemd/system"
PAF_PACKAGE = "resource-agents-paf"
PAF = "/usr/lib/ocf/resource.d/heartbeat/pgsqlms"
OF_SERVERS = ("postgresql", "pgbackrest")
OF_CLUSTERS = (
    *("corosync", "pacemaker", "pcs", "sbd", "resource-agents", "patroni", "etcd", "vip-manager"),
    *OF_SERVERS,
    *("libpacemaker", "libcib", "libcrm", "liblrmd", "libpe-rules", "libpe-status", "libstonithd"),
    *("libcorosync", "libcfg", "libcmap", "libcpg", "libquorum", "libvotequorum", "libknet", "libnozzle"),
)
"""How the names of the packages begin that only ``update`` may upgrade."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StackPackages:
    """The packages of a stack."""

    node: tuple[str, ...]
    witness: tuple[str, ...]
    image: tuple[str, ...] = ()
    """For a lab's image, which serves nodes and the witness."""
    measured: tuple[str, ...]
    """Those whose versions a report names."""
    not_on_boot: tuple[str, ...]
    """The units that the packages enable, and that must not start by themselves."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Packages:
    """Package names by purpose. ``{}`` stands for PostgreSQL's major version, and ``a|b`` for either package."""

    stacks: Mapping[StackName, StackPackages]
    server: str
    extensions: Callable[[int], Mapping[str, str]]
    """Returns extension → package for a major version."""
    prerequisites: Mapping[str, str] = field(default_factory=dict)
    """Program → package, of what a minimal installation may lack, and the checks of a bare server need."""
    everywhere: tuple[str, ...] = ()
    programs: Mapping[str, str]
    """Package → its program in ``releases.MINIMUMS``, where the names differ."""
    node_tools: tuple[str, ...]
    """What tuchanka's own programs on a node need."""
    services: Mapping[str, tuple[str, ...]]
    """By the purposes that ``Service.packages`` names."""
    certificate_authorities: str
    locales: str
    ipmi: tuple[str, ...]
    fence_agent: Callable[[str], str]
    """Returns the package of a fence agent."""

    def for_services(self, purposes: Sequence[str]) -> tuple[str, ...]:
        """Return the packages that services need; a purpose without an entry is a package's name on every system."""
        return tuple(name for purpose in purposes for name in self.services.get(purpose, (purpose,)))

    def for_fencing(self, topology: Topology) -> tuple[str, ...]:
        """Return the packages of the fence agents that the topology names, and those for the BMCs of a lab."""
        agents = {device.agent for cluster in topology.clusters for device in cluster.fencing.devices} - IPMI_AGENTS
        return (*self.ipmi, *sorted(map(self.fence_agent, agents)))


@dataclass(frozen=True, slots=True, kw_only=True)
class Commands:
    """Shell scripts, and commands that messages recommend."""

    find_unpackaged: str
    """Prints the arguments that no package has brought."""
    find_uninstalled: str
    """Prints the arguments that are not installed packages."""
    find_modified: str
    """Prints the arguments that exist, and are not as a package has brought them."""
    find_version: str
    """Prints the upstream version of the package ``$1`` that is installed, or else that would be installed."""
    find_package: str
    """Prints the package that has brought the file ``$path``, if any."""
    find_icu: str
    """Prints the version of the ICU library that the package ``$1`` uses, or would use."""
    list_files: str
    """Prints the files of the package that follows."""
    find_dependents: str = ""
    """Prints the jobs that use the distribution's name for a server, given a root directory, version and name."""
    find_server_unit: str = ""
    """Prints the name of the server with the data directory ``$1``, if its configuration's path has no name."""
    register_server: str = ""
    """Makes a single server's unit depend on the file that ``exchange.sh`` renames."""
    add_service: str = ""
    """Makes a data directory a service that starts at boot; see ``plain_server.sh``."""
    adapt: str = ""
    """Creates the common ``Layout``, and labels tuchanka's files."""
    has_firewall: str = ""
    open_ports: str = ""
    """For bash; see ``manage.install.firewall``."""
    find_security_updates: str
    """Prints the packages that have a security update, by the lists that the machine has already fetched."""
    package_state: str
    """Patterns of the files that change with those lists, and with the installed packages."""
    needs_reboot: str
    install_by_hand: str
    make_locale: str


@dataclass(frozen=True, slots=True)
class Change:
    """A package that gets another version; ``old`` is empty for a new package."""

    package: str
    old: str
    new: str

    @property
    def is_of_stack(self) -> bool:
        """Whether the package belongs to the cluster software, which must not run during its upgrade."""
        return self.package.startswith(OF_CLUSTERS) and not self.package.startswith(OF_SERVERS)


class Upgrades(Protocol):
    """The source of a machine's newer packages."""

    async def find_changes(self, node: Node) -> tuple[Change, ...]:
        """Return what the node's packages can be upgraded to; nothing is installed."""

    async def fetch(self, node: Node) -> None:
        """Put the packages that ``find_changes`` has just named on the node."""

    def clean_up(self) -> None:
        """Remove what was kept on this host."""


class Installer(Upgrades, Protocol):
    """The package manager. It starts and restarts none of the cluster's services."""

    @property
    def name(self) -> str:
        """The name for messages."""

    @property
    def sources(self) -> Mapping[str, str]:
        """A pattern for the beginning of a package's name → how to get the package, or a newer version."""

    async def find_missing(self, server: Node, wanted: Sequence[str]) -> tuple[str, ...]:
        """Return the packages to install: of ``a|b`` the first that is offered; ``a>=2`` sets a minimum version.

        Raises:
            DeploymentError: the server's package sources lack a package.
        """

    async def install(self, server: Node, packages: Sequence[str]) -> None:
        """Install packages that ``find_missing`` has returned."""

    async def read_versions(self, machine: Node, packages: Sequence[str]) -> dict[str, str]:
        """Return package → version of those that are installed."""

    async def upgrade(self, node: Node) -> None:
        """Install the packages that were fetched, and keep the node's configuration files."""

    async def upgrade_only(self, server: Node, packages: Sequence[str]) -> None:
        """Upgrade these packages from the server's own sources."""


@dataclass(frozen=True, slots=True, kw_only=True)
class System:
    """A family of operating systems."""

    identifiers: frozenset[str]
    """The values of ``ID`` or ``ID_LIKE`` in os-release(5) that belong to the family."""
    releases: Mapping[str, Literal["tested", "simulated"]]
    own_postgresql: Mapping[str, int] = field(default_factory=dict)
    """Release → the major version that needs no further repository."""
    packages: Packages
    commands: Commands
    installer: Installer
    server_unit: str
    """The unit of a single server with a ``version`` and a ``name``."""
    unmanaged_server: str
    """What to do with a single server that has no such unit."""
    has_config_in_data: bool = False
    """Whether a single server has its configuration in its data directory."""
    files: Mapping[str, File]
    """What keeps automatic updates away from the cluster, on every server."""
    has_old_python: bool = False
    """``python3`` may be 3.9. A script that does not begin with ``CHOOSE_PYTHON`` has to work with that version."""
    companions: Mapping[str, Mapping[str, File]] = field(default_factory=dict)
    """A rendered file's path → the files that the family needs with it."""
