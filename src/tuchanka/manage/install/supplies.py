"""Gives a node what its databases need: what the topology requires, and what the other copies are using."""

import hashlib
import os
import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from tuchanka.base.directories import belongs_to_postgres
from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.machines.providers.machine import Executor
from tuchanka.machines.systems import carry_packages, system_of
from tuchanka.machines.systems.system import PAF, PAF_PACKAGE
from tuchanka.manage.install.inventory import list_required_files
from tuchanka.manage.install.needs import find_hosting_needs, find_monitoring_needs, instances_on, needs_of
from tuchanka.manage.install.own_files import read_required_file
from tuchanka.manage.install.ownership import refuse_path_conflicts
from tuchanka.manage.install.snakeoil import share_snakeoil
from tuchanka.node.postgres import storage
from tuchanka.postgres.dependencies import Dependency, Inventory, find_lacking, read_inventory, refuse_lacking
from tuchanka.postgres.single_server import CERTIFICATE_FILES, find_packages
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

SUPPLY_S = 180.0
SUPPLIED = frozenset({"locale", "dictionary", "log"})
"""The kinds that a joining node gets without a package. A program or a mounted directory can't simply be copied."""
OF_DATA = frozenset({"extension", "module", "library", "preload", "locale", "dictionary"})
OF_SERVICES = frozenset({"archive_command", "krb_server_keyfile", *CERTIFICATE_FILES})
"""Unless the instance sets these parameters, their files come with the installation."""
# Arguments: the path, the mode and the size. The content is its input, and a cut connection leaves it short.
# Only the owner of a pipe may open it as /dev/stdin.
WRITE = """\
cat | install -D -m "$2" -g postgres /dev/stdin "$1.tuchanka-new"
[ "$(stat --format=%s "$1.tuchanka-new")" = "$3" ]
sync -d "$1.tuchanka-new"; mv -T "$1.tuchanka-new" "$1"; sync "${1%/*}/"
"""
# Arguments: the locale's source, its character set if its name has one, and its name.
# A running server would not see an addition to glibc's archive, and locale-gen would remove it.
GENERATE = """\
simple() { echo "$1" | tr -d - | tr A-Z a-z; }
charset=$(awk -v name="$1" '$1 == name { print $2 }' /usr/share/i18n/SUPPORTED || true)
[ -z "$2" ] || charset=$(locale -m |
    while read -r map; do [ "$(simple "$map")" != "$(simple "$2")" ] || echo "$map"; done)
umask 022; localedef --no-archive -i "$1" -f "${charset:-${2:-UTF-8}}" "$3"
sync --file-system /usr/lib/locale
"""
BUILT_IN_LOCALES = ("C", "POSIX", "C.UTF-8", "C.utf8")


@dataclass(frozen=True, slots=True)
class Supplies:
    """Packages, locales, and path → local file for one node."""

    packages: tuple[str, ...] = ()
    locales: tuple[str, ...] = ()
    files: Mapping[str, str] = field(default_factory=dict)


def list_required(topology: Topology, node: str) -> Supplies:
    """Return what the instances on a node require. Pure."""
    packages, locales = list[str](), list[str]()
    files = {path: local for _, path, local in list_required_files(topology, node)}
    for instance in instances_on(topology, node):
        version, known = instance.postgresql, system_of(topology).packages.extensions(instance.postgresql)
        packages += (known[name] for name in instance.extensions if name in known)
        for database in instance.databases:
            if database.locale and database.locale not in BUILT_IN_LOCALES:
                locales.append(database.locale)
        if required := instance.requires:
            packages += (name.format(version=version) for name in required.packages)
            locales += required.locales
    return Supplies((*dict.fromkeys(packages),), (*dict.fromkeys(locales),), files)


async def find_unmet(topology: Topology, machine: Node) -> Supplies:
    """Return the requirements that an installed machine does not meet."""
    required = list_required(topology, machine.name)
    if await _lacks_paf(topology, machine):
        required = replace(required, packages=(*required.packages, PAF_PACKAGE))
    if required == Supplies():
        return required
    locales = [Dependency("locale", name) for name in required.locales]
    lacking = await find_lacking(machine, instances_on(topology, machine.name)[0], locales)
    return Supplies(
        await _find_uninstalled(topology, machine, required.packages),
        tuple(locale.name for locale in lacking),
        {path: local for path, local in required.files.items() if not await _has_file(machine, path, Path(local))},
    )


async def _lacks_paf(topology: Topology, machine: Node) -> bool:
    """Say whether a node that was installed for tuchanka's agent is to run PAF."""
    is_needed = any(name.startswith(PAF_PACKAGE) for name in needs_of(topology, machine.name).packages)
    return is_needed and bool((await machine.run(["test", "-e", PAF], check=False)).status)


async def _find_uninstalled(topology: Topology, machine: Node, packages: Collection[str]) -> tuple[str, ...]:
    if not packages:
        return ()
    command = system_of(topology).commands.find_uninstalled
    return tuple((await machine.run(["sh", "-c", command, "find", *packages])).stdout.split())


async def _has_file(machine: Node, path: str, local: Path) -> bool:
    """Say whether ``path`` on the machine equals the ``local`` file, and postgres can read or execute it as needed.

    The machine does the comparison, so that the hash of a secret is not logged.
    """
    line = f"{hashlib.sha256(read_required_file(local)).hexdigest()}  {path}\n"
    script = 'sha256sum --check --status && test "$1" "$2"'
    argv = ["sh", "-c", script, "compare", "-x" if os.access(local, os.X_OK) else "-r", path]
    return not (await machine.run(argv, stdin=line.encode(), user="postgres", check=False)).status


async def meet_requirements(deployment: Deployment, machine: Node) -> None:
    """Give a machine what the topology requires and it lacks. Nothing is restarted or removed."""
    unmet = await find_unmet(deployment.topology, machine)
    if unmet.files:  # an existing lab opens in spite of errors in its topology
        refuse_path_conflicts(deployment.topology)
    await _add_packages(deployment, machine, unmet.packages)
    await _generate_locales(deployment, machine, unmet.locales)
    for path, local in unmet.files.items():
        await _write_file(machine, path, read_required_file(Path(local)), is_program=os.access(local, os.X_OK))


async def carry_hosting_packages(deployment: Deployment, machine: Node) -> None:
    """Give a lab's machine the packages of a proxy, a repository or an observer, which its image may lack."""
    topology = deployment.topology
    if not topology.environment.has_mirror:
        needed = find_hosting_needs(topology, machine.name)
        if topology.machine(machine.name) in topology.services:
            needed = find_monitoring_needs(topology, machine.name)
        await _add_packages(deployment, machine, sorted({name.partition(">")[0] for name in needed}))


async def _add_packages(deployment: Deployment, machine: Node, packages: Collection[str]) -> None:
    """Install those of the packages that a machine lacks; without a package mirror, this host downloads them."""
    topology = deployment.topology
    if missing := await _find_uninstalled(topology, machine, packages):
        if topology.environment.has_mirror:
            await system_of(topology).installer.find_missing(machine, missing)
        else:
            await carry_packages(machine, missing, deployment.path / "packages" / machine.name)
        await system_of(topology).installer.install(machine, missing)


async def _generate_locales(deployment: Deployment, machine: Node, names: Sequence[str]) -> None:
    """Install the locale sources on a machine, and compile the named locales with localedef."""
    if names:
        await _add_packages(deployment, machine, [system_of(deployment.topology).packages.locales])
    for name in names:
        source, charset = re.sub(r"\.[^@]*", "", name), name.partition("@")[0].partition(".")[2]
        await machine.run(["sh", "-ec", GENERATE, "localedef", source, charset, name], timeout=SUPPLY_S)


async def _write_file(machine: Node, path: str, content: bytes, *, is_program: bool = False) -> None:
    """Write a file that only root and postgres can read, with a mode that PostgreSQL accepts for a private key."""
    user, mode = None, 0o750 if is_program else 0o640
    if belongs_to_postgres(path):
        user, mode = "postgres", mode & 0o700
    argv = ["sh", "-ec", WRITE, "write", path, f"{mode:o}", str(len(content))]
    await machine.run(argv, stdin=content, user=user, timeout=SUPPLY_S)


async def _copy_file(source: Node, target: Node, path: str) -> None:
    """Copy a file that postgres can read; its content bypasses the log."""
    assert isinstance(source, Executor)  # noqa: S101 - every machine is
    status, content, _ = await source.execute(["cat", "--", path], b"", "postgres", SUPPLY_S)
    if status:
        raise DeploymentError(f"postgres can't read {path}", where=source.name, hint="correct the file's mode")
    await _write_file(target, path, content)


# --- A node that joins


def _list_inherited_certificates(instance: Instance) -> list[Dependency]:
    """Return the TLS files that an instance kept from the server it took over, if outside its data directory."""
    settings = instance.inherited.settings if instance.inherited else {}
    paths = {settings.get(name, ""): name for name in CERTIFICATE_FILES}
    return [
        Dependency("certificate", path, name, path)
        for path, name in paths.items()
        if path.startswith("/") and not path.startswith(f"{instance.paths.data}/")
    ]


async def _find_source(deployment: Deployment, instance: Instance, nodes: Iterable[str]) -> tuple[str, Inventory]:
    """Return the node that has most of the dependencies, and its inventory."""

    async def read(node: str) -> tuple[str, Inventory]:
        return node, await read_inventory(deployment.machine(node), instance)

    answers, _ = await apart(*map(read, nodes))
    return max(
        answers,
        key=lambda answer: sum(bool(dependency.path) for dependency in answer[1].dependencies),
        default=("", Inventory(unknown="no other node answers")),
    )


def _list_wanted(instance: Instance, inventory: Inventory) -> list[Dependency]:
    """Return the dependencies in another node's ``inventory`` that a joining node needs, too.

    The files of parameters such as archive_command are left out unless the instance sets them, because the
    installation brings them.
    """
    return [
        dependency
        for dependency in inventory.dependencies
        if dependency.path
        and (dependency.user not in OF_SERVICES or dependency.name in instance.settings.get(dependency.user, ""))
    ]


async def check_joining_node(deployment: Deployment, instance: Instance, node: str, others: Sequence[str]) -> None:
    """Raise if a joining node lacks an extension, library or file that can't be installed or copied for it.

    The instance's servers on the nodes ``others`` show what is needed. The node may have nothing installed yet.
    """
    topology, machine = deployment.topology, deployment.machine(node)
    source, inventory = await _find_source(deployment, instance, others)
    coming = {*list_required(topology, node).files, *(file.path for file in _list_inherited_certificates(instance))}
    wanted = [dependency for dependency in _list_wanted(instance, inventory) if dependency.path not in coming]
    if lacking := await find_lacking(machine, instance, wanted, user=None):
        packages = await find_packages(system_of(deployment.topology), deployment.machine(source), lacking)
        unpackaged = (dependency for dependency in lacking if not packages.get(dependency.path))
        refuse_lacking(node, (dependency for dependency in unpackaged if dependency.kind not in SUPPLIED))
        if topology.environment.has_mirror:
            await system_of(topology).installer.find_missing(machine, sorted({*packages.values()} - {""}))


async def supply_joining_node(deployment: Deployment, instance: Instance, node: str, others: Sequence[str]) -> str:
    """Give a joining node the extensions, locales and files that the instance uses on the nodes ``others``.

    Returns why the list of those dependencies may be incomplete, or "".

    Raises:
        DeploymentError: the node still lacks something.
    """
    machine, certificates = deployment.machine(node), _list_inherited_certificates(instance)
    await meet_requirements(deployment, machine)
    name, inventory = await _find_source(deployment, instance, others)
    wanted = [*dict.fromkeys((*certificates, *_list_wanted(instance, inventory)))]
    await _supply_from(deployment, instance, name, machine, wanted)
    if name:
        await share_snakeoil(instance, deployment.machine(name), machine)
    return inventory.unknown


async def supply_outside_server(deployment: Deployment, instance: Instance, machine: Node) -> None:
    """Give a server outside the deployment the instance's extensions, locales and dictionaries; no other files."""
    required = list_required(deployment.topology, instance.home)
    await _add_packages(deployment, machine, required.packages)
    name, inventory = await _find_source(deployment, instance, instance.nodes)
    wanted = [dependency for dependency in inventory.dependencies if dependency.path and dependency.kind in OF_DATA]
    wanted += (Dependency("locale", locale, instance.name) for locale in required.locales)
    await _supply_from(deployment, instance, name, machine, wanted)


async def _supply_from(
    deployment: Deployment, instance: Instance, name: str, machine: Node, wanted: Sequence[Dependency]
) -> None:
    """Give a machine the ``wanted`` dependencies of the node ``name``, or raise ``DeploymentError``."""
    lacking, certificates = await find_lacking(machine, instance, wanted), _list_inherited_certificates(instance)
    if lacking and name:
        source = deployment.machine(name)
        packages = await find_packages(system_of(deployment.topology), source, lacking)
        await _add_packages(deployment, machine, sorted({*packages.values()} - {""}))
        for dependency in await find_lacking(machine, instance, lacking):
            if dependency.kind == "locale":
                await _generate_locales(deployment, machine, [dependency.name])
            elif dependency.kind == "log":
                await storage.run_as_root(machine, "give", (dependency.path,))
            elif dependency.kind == "dictionary" or dependency in certificates:
                await _copy_file(source, machine, dependency.path)
    refuse_lacking(machine.name, await find_lacking(machine, instance, lacking))
