"""Installs and upgrades packages with a server's own dnf."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tuchanka.base.errors import DeploymentError
from tuchanka.machines.base import Node
from tuchanka.machines.systems.lacking import FETCH_S, FLUSH, INSTALL_S, ask_lacking, name_source, read_script
from tuchanka.machines.systems.system import Change
from tuchanka.machines.unattended import run_to_its_end

DNF = ("dnf", "--quiet", "--assumeyes", "--setopt=allow_vendor_change=False")
OF_PGDG = {"": "psql", "-server": "postgres", "-contrib": "oid2name"}
VERSIONS = read_script("dnf_versions.sh")
# RPMs start no service, and restart only a service that runs: ``update`` has stopped a node's stack.
UPGRADE = f'{" ".join(DNF)} upgrade "$@"\n{FLUSH}'
# A new package may pull in the upgrade of a daemon that serves now. The variable keeps scriptlets from restarting it.
ADD = f'SYSTEMD_OFFLINE=1 {" ".join(DNF)} --setopt=install_weak_deps=False install "$@"\n{FLUSH}'
FORMAT = "--queryformat=%{name} %{version}-%{release}\n"


def insist_on_pgdg(package: str) -> str:
    """Return a program's path for a package of PostgreSQL: release 10 has other builds with PGDG's names. Pure."""
    found = re.fullmatch(r"postgresql(\d+)(|-server|-contrib)", package)
    return f"/usr/pgsql-{found[1]}/bin/{OF_PGDG[found[2]]}" if found else package


def parse_versions(text: str) -> dict[str, str]:
    """Read the lines in ``FORMAT``; rpm writes a sentence for a package that is not installed. Pure."""
    return dict(re.findall(r"^(\S+) (\S+)$", text, re.MULTILINE))


@dataclass(frozen=True, slots=True)
class Dnf:
    """The ``Installer`` of Red Hat's family."""

    sources: Mapping[str, str]
    name: str = "dnf"

    async def find_missing(self, server: Node, wanted: Sequence[str]) -> tuple[str, ...]:
        """Return the packages that a server has to install, if its repositories also have their dependencies."""
        if missing := await ask_lacking(server, VERSIONS, wanted, self.sources):
            command = ["env", "LC_ALL=C", "dnf", "--assumeno", "install", *map(insist_on_pgdg, missing)]
            tried = await server.run(command, timeout=FETCH_S, check=False)
            if lacking := re.search(r"Unable to find a match:.* (/usr/pgsql-\S+)", tried.stderr):
                hint = name_source(self.sources, "postgresql")
                what = f"no package has {lacking[1]}"
                raise DeploymentError(what, where=server.name, hint=hint, code="package-unavailable")
            if unmet := re.search(r"nothing provides .*", tried.stderr):
                hint = "enable the repositories EPEL and CRB (on RHEL, CodeReady Builder)"
                raise DeploymentError(unmet[0], where=server.name, hint=hint, code="package-unavailable")
        return missing

    async def install(self, server: Node, packages: Sequence[str]) -> None:
        """Install them, and restart no daemon."""
        if packages:
            await run_to_its_end(server, "dnf install", ADD, [*map(insist_on_pgdg, packages)], INSTALL_S)

    async def read_versions(self, machine: Node, packages: Sequence[str]) -> dict[str, str]:
        """Return package → version of those that are installed."""
        return parse_versions((await machine.run(["rpm", "--query", FORMAT, *packages], check=False)).stdout)

    async def find_changes(self, node: Node) -> tuple[Change, ...]:
        """Return what the packages can be upgraded to; only dnf's cache changes."""
        query = [*DNF, "--refresh", "repoquery", "--upgrades", "--latest-limit=1", FORMAT]
        newer = parse_versions((await node.run(query, timeout=FETCH_S)).stdout)
        installed = await self.read_versions(node, [*newer])
        return tuple(Change(package, installed.get(package, ""), version) for package, version in newer.items())

    async def fetch(self, node: Node) -> None:
        """Have the server download the packages."""
        await node.run([*DNF, "--downloadonly", "upgrade"], timeout=FETCH_S)

    def clean_up(self) -> None:
        """Do nothing: this host has kept no files."""

    async def upgrade(self, node: Node) -> None:
        """Upgrade all packages that ``find_changes`` has named; rpm keeps changed configuration files."""
        await self.upgrade_only(node, ["--setopt=*.metadata_expire=never"])

    async def upgrade_only(self, server: Node, packages: Sequence[str]) -> None:
        """Upgrade these packages."""
        await run_to_its_end(server, "dnf upgrade", UPGRADE, packages, INSTALL_S)
