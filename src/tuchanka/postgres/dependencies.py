"""What an instance's databases and settings need outside the data directory, and which node lacks it.

All copies have the same catalogs, so each node checks itself with ``dependencies.pl``.

A file that no node has is not reported. If a database cannot be read, the standby's readiness is unknown, and
``switchover`` warns; if its files are damaged, ``switchover`` refuses.
"""

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import unquote

from tuchanka.base.connections import LIFT_TIMEOUTS, ON_STANDBY, format_environment
from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import printable
from tuchanka.base.findings import Finding
from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.psql import as_owner
from tuchanka.topology.inheritance import PRELOADED, split_list
from tuchanka.topology.instance import Instance

PROBE = Path(__file__).with_name("dependencies.pl").read_text(encoding="utf-8")
READ = ("env", format_environment(**ON_STANDBY), f"LIFT_TIMEOUTS={LIFT_TIMEOUTS}", "perl", "-", "read")
GLANCE_S, COMPLETE_S, ANSWER_S = 2, 150, 40
NOUNS = {"module": "library", "preload": "library", "dictionary": "text search file", "log": "directory"}
NEEDED_TO_START = frozenset({"preload", "certificate"})
"""The kinds whose lack is already reported as a server that would not start again."""
ESSENTIAL = frozenset({"locale", "extension", "module", "dictionary"})
"""The kinds whose lack is reported even if no node has them; a foreign table may well name a file that is gone."""
OF_VERSION = frozenset({"extension", "library", "preload", "dictionary"})
"""The kinds that another major version needs under the same name."""
SEARCH_PATHS = ("dynamic_library_path", "extension_control_path")


@dataclass(frozen=True, slots=True)
class Dependency:
    """Something that ``user`` needs: a database, a slot or a parameter. ``path`` is empty if the node lacks it.

    The ``name`` of an extension may end with ``--`` and its version.
    """

    kind: str
    name: str
    user: str = ""
    path: str = ""
    checksum: str = ""

    @property
    def description(self) -> str:
        """The dependency and its user, for messages."""
        name = self.name.replace("--", " ") if self.kind == "extension" else self.name.removeprefix("$libdir/")
        return printable(f"the {NOUNS.get(self.kind, self.kind)} {name}, which {self.user} needs")

    @property
    def remedy(self) -> str:
        """The advice on how to install the missing dependency on a node."""
        if self.kind == "locale":
            return "add it to requires.locales and apply that, or generate it on that node and restart the server"
        if self.kind in {"extension", "module", "library", "preload", "program"}:
            return "install it on that node, or add its package to requires.packages and apply that"
        return "put it on that node, readable for postgres, or add it to requires.files and apply that"


@dataclass(frozen=True, slots=True)
class Inventory:
    """The dependencies that a node has found; ``unknown`` says why there may be more.

    ``damaged`` names the databases whose files the server has failed to read.
    """

    dependencies: tuple[Dependency, ...] = ()
    unknown: str = ""
    damaged: tuple[str, ...] = ()

    def find(self, wanted: Dependency) -> Dependency | None:
        """Return this node's dependency of the same kind and name as ``wanted``, or ``None``."""
        return next(
            (entry for entry in self.dependencies if (entry.kind, entry.name) == (wanted.kind, wanted.name)), None
        )


def render_probe(instance: Instance, *, is_complete: bool = False) -> str:
    """Return root's shell command that prints what a copy's databases need; cached unless ``is_complete``."""
    paths, extent = instance.paths, (str(COMPLETE_S), "all") if is_complete else (str(GLANCE_S), "changed")
    argv = [*READ, f"{paths.programs}/psql", paths.sockets, str(instance.port), *extent]
    return f"{as_owner(paths)} {shlex.join(argv)} <<'PROBE'\n{PROBE}PROBE"


def parse_inventory(text: str) -> Inventory:
    """Parse the output of dependencies.pl into the extensions, libraries, locales and files that a server needs.

    Without the last line, which counts the unread databases, the inventory is marked as unknown.
    """
    *rows, last = ([*map(unquote, line.split(" "))] for line in text.splitlines() or [""])
    if last[0] != "unread" or not last[1:]:
        return Inventory(unknown="the server's catalogs could not be read")
    count, error = int(last[1]), printable("".join(last[2:]))
    unknown = f"{count} of the databases {f'could not be read ({error})' if error else 'have not been read yet'}"
    damaged = tuple(row[1] for row in rows if row[0] == "damaged")
    return Inventory(
        tuple(Dependency(*row) for row in rows if row[0] != "damaged"), unknown if count else "", damaged
    )


def report_lack(dependency: Dependency) -> Finding:
    """Return the finding for a node that lacks a dependency, such as an extension or a locale."""
    return Finding("dependency", f"lacks {dependency.description}", dependency.remedy)


def compare_inventories(node: str, primary: str | None, inventories: Mapping[str, Inventory]) -> Iterator[Finding]:
    """Yield what a node lacks. What the primary lacks too is not held against a standby, which would do no worse."""
    inventory, of_primary = (inventories.get(name or "", Inventory()) for name in (node, primary))
    if damaged := [name for name in inventory.damaged if name not in of_primary.damaged]:
        more = f" (and {len(damaged) - 1} more)" if damaged[1:] else ""
        says = printable(f"can't read the database {damaged[0]}{more}, whose files are damaged or were not restored")
        yield Finding("dependency", says, "give that standby a new copy; see docs/emergencies.md#other-symptoms")
    for need in inventory.dependencies:
        if need.kind in NEEDED_TO_START or (need.path and not need.checksum):
            continue
        others = {name: entry for name in inventories if name != node and (entry := inventories[name].find(need))}
        on_primary = others.get(primary or "")
        if on_primary and not on_primary.path:
            continue
        if need.path:
            if on_primary and on_primary.checksum != need.checksum:
                yield Finding("dependency", f"differs from the primary in {need.description}", need.remedy)
        elif need.kind in ESSENTIAL or any(entry.path for entry in others.values()):
            yield report_lack(need)


async def read_inventory(machine: Runner, instance: Instance) -> Inventory:
    """Return the extensions, libraries, locales and files that all databases of a machine's copy need."""
    script = render_probe(instance, is_complete=True).encode()
    done = await machine.run(["sh"], stdin=script, timeout=COMPLETE_S + ANSWER_S, check=False)
    return parse_inventory(done.stdout)


async def read_port_inventory(machine: Runner, port: int, programs: str) -> Inventory:
    """Return the extensions, libraries, locales and files needed by a server outside the topology."""
    argv = [*READ, f"{programs}/psql", PG_SOCKETS, str(port), str(COMPLETE_S), "all"]
    done = await machine.run(argv, stdin=PROBE.encode(), user="postgres", timeout=COMPLETE_S + ANSWER_S)
    return parse_inventory(done.stdout)


async def find_lacking(
    machine: Runner, instance: Instance, wanted: Sequence[Dependency], *, user: str | None = "postgres"
) -> list[Dependency]:
    """Return the dependencies that a machine lacks; it needs no server. One that has a path is looked for there."""
    if not wanted:
        return []
    argv = ["perl", "-", "find", f"{instance.paths.programs}/pg_config"]
    for name in SEARCH_PATHS:
        argv += ("place", f"{name}={instance.settings.get(name, '')}")
    keys = {need: ("file", need.path) if need.path.startswith("/") else (need.kind, need.name) for need in wanted}
    argv += (word for key in keys.values() for word in key)
    probed = parse_inventory((await machine.run(argv, stdin=PROBE.encode(), user=user)).stdout).dependencies
    missing = {(need.kind, need.name) for need in probed if not need.path}
    return [dependency for dependency, key in keys.items() if key in missing]


def refuse_lacking(node: str, lacking: Iterable[Dependency]) -> None:
    """Raise ``DeploymentError`` if a node lacks anything."""
    if listed := list(lacking):
        what = f"lacks {', and '.join(dependency.description for dependency in listed)}"
        raise DeploymentError(what, where=node, hint=listed[0].remedy, code="dependency-missing")


async def check_named_extensions(machine: Runner, instance: Instance) -> None:
    """Refuse a machine that lacks an extension or a preloaded library that the topology names."""
    wanted = [Dependency("extension", name, instance.name) for name in instance.extensions]
    for database in instance.databases:
        wanted += (Dependency("extension", name, database.name) for name in database.extensions)
    for parameter in (PRELOADED, "session_preload_libraries", "local_preload_libraries"):
        for name in split_list(instance.settings.get(parameter, "")):
            is_plugin = parameter.startswith("local") and "/" not in name
            wanted.append(Dependency("library", f"$libdir/plugins/{name}" if is_plugin else name, parameter))
    refuse_lacking(machine.name, await find_lacking(machine, instance, wanted))


def list_for_version(inventory: Inventory, version: int) -> list[Dependency]:
    """Return the extensions, libraries and dictionaries that a major ``version`` needs for the same databases."""
    return [
        Dependency(
            need.kind,
            need.name.partition("--")[0] if need.kind == "extension" else need.name,
            f"{need.user} on PostgreSQL {version}",
        )
        for need in inventory.dependencies
        if need.kind in OF_VERSION and need.path
    ]
