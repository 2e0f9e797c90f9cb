"""What a host needs for a lab, what of it is there, and the command that installs the rest."""

import glob
import os
import platform
import shutil
import sys
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path

from tuchanka.base.errors import HostError
from tuchanka.machines.providers import registry
from tuchanka.machines.providers.host import HostCheck, nearest, read, search_path
from tuchanka.machines.systems.debian import DEBIAN

WHEN = ("run", "test", *registry.NAMES)
"""For every lab, for the project's own tests only, or for labs of one provider."""
LISTS = ("tuchanka.machines.doctor", *(f"tuchanka.machines.providers.{name}" for name in registry.NAMES))
"""The packages that have a ``packages.txt``."""


@dataclass(frozen=True)
class Requirement:
    """One line of ``packages.txt``.

    ``choices`` are alternatives, any of which will do: names of programs, or absolute paths that may hold ``*``.
    """

    when: str
    package: str
    choices: tuple[str, ...]
    needed_for: str

    @property
    def name(self) -> str:
        """How people call it: the program, or the package that a file comes from."""
        return self.package if self.choices[0].startswith("/") else self.choices[0]

    @property
    def is_python(self) -> bool:
        """Whether it asks for a Python, which is there where this module runs."""
        return self.choices[0].startswith("python:")


def parse_packages(text: str) -> tuple[Requirement, ...]:
    """Read the text of a ``packages.txt``.

    Raises:
        ValueError: a line hasn't got four columns, or its first one is unknown.
    """
    found = []
    for number, line in enumerate(text.splitlines(), start=1):
        if not line.strip() or line.startswith("#"):
            continue
        columns = line.split(maxsplit=3)
        if len(columns) != 4 or columns[0] not in WHEN:
            raise ValueError(
                f"packages.txt, line {number}: expected four fields: condition, package, requirement and purpose"
            )
        when, package, what, needed_for = columns
        found.append(Requirement(when, package, tuple(what.split("|")), needed_for.strip()))
    return tuple(found)


def requirements(*when: str) -> tuple[Requirement, ...]:
    """What is needed at any of these times (see ``WHEN``), in the lists' order; without Python itself."""
    texts = (files(package).joinpath("packages.txt").read_text(encoding="utf-8") for package in LISTS)
    return tuple(item for text in texts for item in parse_packages(text) if item.when in when and not item.is_python)


# --- Looking for programs, files and room on the host


def find_program(choices: tuple[str, ...]) -> str | None:
    """The path of the first of ``choices`` that is there: names of programs, or absolute paths with ``*``."""
    path = search_path()
    for choice in choices:
        if choice.startswith("/"):
            matches = sorted(glob.glob(choice))  # noqa: PTH207 - the pattern is absolute
            if matches:
                return matches[-1]
        elif found := shutil.which(choice, path=path):
            return found
    return None


def free_bytes(folder: Path) -> int:
    """Room on the file system that ``folder`` is, or will be, on."""
    return shutil.disk_usage(nearest(folder)).free


# --- What was seen on a host, turned into checks and words. Pure: nothing here looks at the host

PYTHON_WANTED = (3, 15)
MACHINES_WANTED = ("x86_64", "aarch64")
DISK_WANTED_BYTES = 4 * 10**9
MEMORY_WANTED_BYTES = 2 * 2**30


def install_command(packages: Iterable[str], *, debian_like: bool) -> str:
    """The command that installs ``packages`` (names as in Debian), each named once."""
    names = " ".join(dict.fromkeys(packages))
    if debian_like:
        return f"{DEBIAN.commands.install_by_hand} --no-install-recommends {names}"
    return f"install this system's equivalent of {names}"


def of_program(requirement: Requirement, found: str | None, *, debian_like: bool) -> HostCheck:
    """A program or file from the shared list; ``found`` is the path it was seen at."""
    return HostCheck(
        name=requirement.name,
        ok=found is not None,
        found=found or "missing",
        needed_for=requirement.needed_for,
        remedy="" if found else install_command([requirement.package], debian_like=debian_like),
        package=requirement.package,
    )


def of_user(user_id: int) -> HostCheck:
    """Whether the effective user may make machines."""
    ok = user_id == 0
    found = "root" if ok else f"user ID {user_id}; checks that need root were skipped"
    return HostCheck("root", ok, found, "creating machines and networks", "" if ok else "run it through sudo")


def of_system(system: str, release: str) -> HostCheck:
    """``system`` as in ``uname -s``, ``release`` as in ``uname -r``."""
    ok = system == "Linux"
    return HostCheck("Linux", ok, f"{system} {release}".strip(), "namespaces", "" if ok else "use a Linux host")


def of_machine(machine: str) -> HostCheck:
    """``machine`` as in ``uname -m``."""
    ok = machine in MACHINES_WANTED
    remedy = "" if ok else "use a host with an amd64 or arm64 processor"
    return HostCheck("architecture", ok, machine, "the machines' image", remedy)


def of_python(version: tuple[int, ...]) -> HostCheck:
    """``version`` as in ``sys.version_info[:3]``."""
    ok = version[:2] >= PYTHON_WANTED
    wanted = ".".join(map(str, PYTHON_WANTED))
    remedy = "" if ok else f"install Python {wanted} or newer"
    return HostCheck("Python", ok, ".".join(map(str, version)), "this program", remedy)


def of_disk(folder: Path, free_bytes: int) -> HostCheck:
    """Room on the file system that ``folder`` is, or will be, on."""
    ok = free_bytes >= DISK_WANTED_BYTES
    found = f"{free_bytes / 10**9:.1f} GB free, {DISK_WANTED_BYTES / 10**9:g} needed"
    remedy = "" if ok else f"free disk space, or mount a larger file system at {folder}"
    return HostCheck(f"room at {folder}", ok, found, "the image and the machines' layers", remedy)


def of_memory(meminfo: str) -> HostCheck:
    """``meminfo`` is the text of ``/proc/meminfo``."""
    fields = dict(line.split(":", 1) for line in meminfo.splitlines() if ":" in line)
    free_bytes = int(fields.get("MemAvailable", "0 kB").split()[0]) * 1024
    ok = free_bytes >= MEMORY_WANTED_BYTES
    found = f"{free_bytes / 2**30:.1f} GiB free, {MEMORY_WANTED_BYTES / 2**30:g} needed"
    remedy = "" if ok else "stop other programs, or give the host more memory"
    return HostCheck("memory", ok, found, "three machines with PostgreSQL", remedy)


CACHE_FOLDER = Path("/var/cache/tuchanka")
STATE_FOLDER = Path("/var/lib/tuchanka")


def is_debian_like() -> bool:
    """Whether packages are installed and named as in Debian."""
    for line in read("/etc/os-release").splitlines():
        key, _, value = line.partition("=")
        if key in {"ID", "ID_LIKE"} and not {"debian", "ubuntu"}.isdisjoint(value.strip("\"'").split()):
            return True
    return False


def examine(provider: str, *, cache: Path = CACHE_FOLDER, state: Path = STATE_FOLDER) -> tuple[HostCheck, ...]:
    """Look at everything a lab of the provider needs, in the order in which it should be put right.

    ``cache`` is where the image will be kept and ``state`` where the labs' machines will be. What needs root is
    left out for other users: the check called "root" says so.
    """
    debian_like = is_debian_like()
    system, _, release, _, machine, _ = platform.uname()
    checks = [
        *([of_user(os.geteuid())] if registry.needs_root(provider) else []),
        of_system(system, release),
        of_machine(machine),
        of_python(sys.version_info[:3]),
    ]
    checks += [
        of_program(wanted, find_program(wanted.choices), debian_like=debian_like)
        for wanted in requirements("run", provider)
    ]
    checks += registry.kind(provider).checks(state)
    checks += [of_disk(folder, free_bytes(folder)) for folder in (cache, state)]
    checks.append(of_memory(read("/proc/meminfo")))
    return tuple(checks)


def require_host(provider: str, *, state: Path = STATE_FOLDER) -> None:
    """Go on only where the provider can build a lab whose machines are kept in ``state``.

    Raises:
        TopologyError: there is no such provider.
        HostError: names everything that is missing and the commands that put it right.
    """
    complain(examine(provider, state=state), debian_like=is_debian_like())


def complain(checks: Sequence[HostCheck], *, debian_like: bool) -> None:
    """Raise what ``checks`` found; pure. All missing packages go into one command.

    Raises:
        HostError: at least one check isn't ok.
    """
    lacking = [check for check in checks if not check.ok]
    if not lacking:
        return
    if any(check.name == "root" for check in lacking):
        hint = "run the command again through sudo"
        raise HostError("only root can create machines and networks", hint=hint, code="needs-root")
    named = [check.name if check.found == "missing" else f"{check.name} ({check.found})" for check in lacking]
    packages = [check.package for check in lacking if check.package]
    steps = [install_command(packages, debian_like=debian_like)] if packages else []
    steps += [check.remedy for check in lacking if not check.package]
    hint = "; ".join(dict.fromkeys(steps))
    raise HostError(f"this host lacks {', '.join(named)}", hint=hint, code="host-incomplete")
