"""Identifies a server's operating system, and says which versions of its programs tuchanka can drive."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from tuchanka.base.runner import Runner
from tuchanka.base.system_paths import Family
from tuchanka.machines.systems import SYSTEMS
from tuchanka.machines.systems.system import System

MINIMUMS = {
    "python3": "3.11",
    "pacemaker": "2.1.5",
    "pcs": "0.11",
    "corosync": "3.1",
    "corosync-qdevice": "3.0",
    "corosync-qnetd": "3.0",
    "sbd": "1.5",
    "patroni": "4.0",  # earlier versions read "synchronous_mode: quorum" as "off"
    "etcd": "3.4",
    "vip-manager": "2.8",  # the first version that can ask Patroni
    "haproxy": "2.6",
}
"""The minimums of pgBackRest and PgBouncer depend on the topology."""
READ_S = 20.0
# Arguments: programs. Source: os-release(5).
IDENTIFY = """\
for file in /etc/os-release /usr/lib/os-release; do [ ! -e "$file" ] || { . "$file"; break; }; done
printf '%s\\n' "${ID:-linux}" "${VERSION_ID:-$VERSION_CODENAME}" "$ID_LIKE"
for program; do command -v "$program" > /dev/null || echo "$program"; done
"""


@dataclass(frozen=True, slots=True)
class Release:
    """A server's system, such as ``rocky 9``; ``lacking`` are the packages without which no check can run there."""

    name: str
    family: Family | None
    lacking: tuple[str, ...] = ()


def parse_release(text: str) -> Release:
    """Read the output of ``IDENTIFY``. The minor releases of Red Hat's family count as one release. Pure."""
    identifier, version, relatives, *absent = [*text.splitlines(), "", "", ""]
    for family, system in SYSTEMS.items():
        if not system.identifiers.isdisjoint((identifier, *relatives.split())):
            number = version.partition(".")[0] if family == "redhat" else version
            lacking = (package for program, package in system.packages.prerequisites.items() if program in absent)
            return Release(f"{identifier} {number}".strip(), family, (*lacking,))
    return Release(f"{identifier} {version}".strip(), None)


async def read_release(server: Runner) -> Release:
    """Identify a server, which may be bare."""
    programs = [program for system in SYSTEMS.values() for program in system.packages.prerequisites]
    return parse_release((await server.run(["sh", "-c", IDENTIFY, "os-release", *programs], timeout=READ_S)).stdout)


def list_minimums(system: System, packages: Iterable[str]) -> dict[str, str]:
    """Return package → its oldest usable version, for those that have such a version. Pure."""
    programs = {package: system.packages.programs.get(package, package) for package in packages}
    return {package: MINIMUMS[program] for package, program in programs.items() if program in MINIMUMS}


def with_minimums(system: System, packages: Sequence[str]) -> list[str]:
    """Return the packages as ``Installer.find_missing`` takes them with their oldest usable versions. Pure."""
    minimums = list_minimums(system, packages)
    return [f"{package}>={minimums[package]}" if package in minimums else package for package in packages]


def find_outdated(installed: Mapping[str, str], minimums: Mapping[str, str]) -> list[str]:
    """Return the installed packages that are older than their minimum. Pure."""

    def split(version: str) -> list[int]:
        return [*map(int, re.findall(r"\d+", re.sub(r"^\d+:|-.*", "", version)))]

    return [name for name, least in minimums.items() if name in installed and split(installed[name]) < split(least)]
