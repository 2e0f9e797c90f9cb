"""Looks at a machine with one script: its files by their hashes, and its servers. Only what differs is fetched."""

import shlex
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.files import LARGEST_BYTES, File
from tuchanka.base.sections import MARK_TIMEOUT, TIMED_OUT, limited, read_sections, side_by_side
from tuchanka.cluster.deployment.asking import collect_reports, run_probes
from tuchanka.cluster.deployment.record import RECORD, STAMP, digest, read_digests
from tuchanka.cluster.deployment.revision import Stamp, parse_stamp
from tuchanka.machines.base import Node
from tuchanka.manage.apply.planning.server import QUERY, SYSTEM, Server, read_server
from tuchanka.manage.apply.planning.wanted import PROGRAMS, Wanted
from tuchanka.migrations.servers.old_files import OLD_BUNDLES
from tuchanka.node.postgres.psql import as_owner, command
from tuchanka.topology.instance import Instance

LOOK_S, SQL_S = 20, 6
REMOVABLE = "|".join((*PROGRAMS, "/etc/systemd/system/"))
"""Where a file goes when this version renders it no more."""


@dataclass(frozen=True, slots=True)
class ObservedFile:
    """A file on a machine. ``rights`` read ``644 root:root``; ``text`` is there where it was fetched.

    The ``digest`` of a secret is that of its wanted or former content, or empty.
    """

    path: str
    rights: str
    digest: str
    changed: float = 0
    size: int = 0
    text: str | None = None


@dataclass(frozen=True, slots=True)
class Observed:
    """A machine's ``files`` by their rendered paths, its ``record``, and instance → the server that answered.

    ``leftovers`` are programs and units that are as tuchanka has written them, and that no topology renders.
    The instances ``without_data`` have no data directory on the machine.
    """

    files: Mapping[str, ObservedFile]
    record: Mapping[str, str] = field(default_factory=dict)
    servers: Mapping[str, Server] = field(default_factory=dict)
    leftovers: tuple[str, ...] = ()
    without_data: tuple[str, ...] = ()

    @property
    def stamp(self) -> Stamp:
        """The version and file revision of the tuchanka that has last written files on the machine."""
        return parse_stamp(self.record.get(STAMP, ""))


async def observe_machine(machine: Node, wanted: Wanted, instances: Sequence[Instance]) -> Observed:
    """Read a machine's files and server settings; raise ``MachineError`` or ``DeadlineExceeded`` on no answer."""
    shown = await _read_machine(
        machine, lambda: _list_file_probes(wanted) | _list_server_probes(instances, wanted.hidden)
    )
    files = _parse_files(wanted, shown)
    going = {path: File("") for path, usage in wanted.usages.items() if usage.own_lines}
    for path, file in {**going, **wanted.files}.items():
        actual = files.get(path)
        is_shown = not path.startswith(PROGRAMS) and path not in wanted.secrets
        if actual and is_shown and actual.digest not in {"", digest(file.content)} and actual.size <= LARGEST_BYTES:
            lines = (await machine.get(actual.path)).decode(errors="replace").splitlines(keepends=True)
            text = "".join(line for line in lines if not line.startswith(wanted.usages[path].own_lines))
            files[path] = replace(actual, text=text, digest=digest(text))
    names = [instance.name for instance in instances]
    servers = {name: read_server(shown[f"server {name}"], shown[f"raised {name}"]) for name in names}
    record, present = read_digests(shown["record"]), read_digests(shown["recorded programs"])
    leftovers = (path for path in present if path not in wanted.usages and present[path] == record.get(path))
    # A machine without instances may be the witness of other deployments, too.
    own_leftovers = tuple(path for path in leftovers if not path.startswith(OLD_BUNDLES)) if instances else ()
    empty = tuple(name for name in names if shown[f"empty {name}"])
    return Observed(files, record, {name: server for name, server in servers.items() if server}, own_leftovers, empty)


async def _read_machine(machine: Node, list_sections: Callable[[], dict[str, str]]) -> dict[str, str]:
    """Run each section's shell command, with more time for a slow machine; return section → output."""

    async def read(_: Node, stretch: int) -> dict[str, str] | DeadlineExceeded:
        try:
            done = await run_probes(
                machine, lambda: side_by_side(list_sections()), stretch, timeout=LOOK_S, check=True
            )
        except DeadlineExceeded as error:
            return error
        return read_sections(done.stdout)

    def find_incomplete(reports: Mapping[str, dict[str, str] | DeadlineExceeded]) -> Iterator[str]:
        for name, report in reports.items():
            if isinstance(report, DeadlineExceeded) or any(text.endswith(TIMED_OUT) for text in report.values()):
                yield name

    (shown,) = (
        await collect_reports([machine], read, find_incomplete, timeout=LOOK_S, subject="its settings")
    ).values()
    if isinstance(shown, DeadlineExceeded):
        raise shown
    if shown.keys() != list_sections().keys():
        raise MachineError("can't be inspected", where=machine.name, hint="check the free disk space in its /tmp")
    return {section: "" if text.endswith(TIMED_OUT) else text for section, text in shown.items()}


def _render_check(secrets: Mapping[str, File]) -> str:
    """Return a command that checks secrets on the machine, so that no hash of a password is printed and logged."""
    lines = "".join(f"{digest(file.content)}  {path}\n" for path, file in secrets.items())
    return f"sha256sum --check <<'END'\n{lines}END"


def _list_file_probes(wanted: Wanted) -> dict[str, str]:
    """Return section → shell command that reads the permissions and hashes of a machine's managed files."""
    paths = [*wanted.usages, *(usage.new_path for usage in wanted.usages.values() if usage.new_path)]
    public = [path for path in paths if path not in wanted.secrets]
    return {
        "rights": f"stat --dereference --format='%a %U:%G|%.6Y|%s|%n' -- {shlex.join(paths)}",
        "digests": f"sha256sum -- /dev/null {shlex.join(public)}",
        "secrets": _render_check(wanted.secrets),
        "former secrets": _render_check(wanted.former_secrets),
        "record": f"cat {RECORD}",
        "recorded programs": f"grep -oE ' ({REMOVABLE}).*' {RECORD} | sort -u | xargs -r sha256sum",
    }


def _list_server_probes(instances: Iterable[Instance], hidden: str) -> dict[str, str]:
    """Return section → shell command that reads each server's settings, except names that match ``hidden``."""
    sections, query = {}, QUERY.format(hidden=hidden)
    for instance in instances:
        psql = shlex.join(command(instance.port, programs=instance.paths.programs, sockets=instance.paths.sockets))
        sections[f"server {instance.name}"] = limited(
            SQL_S, f"{as_owner(instance.paths)} {psql} <<'END'{query}END\n{MARK_TIMEOUT}"
        )
        version = shlex.quote(f"{instance.paths.data}/PG_VERSION")
        sections[f"empty {instance.name}"] = f"{limited(SQL_S, f'test ! -e {version}')} && echo empty"
        # ALTER SYSTEM puts every value in quotes, first aid none.
        system = shlex.quote(f"{instance.paths.data}/{SYSTEM}")
        sections[f"raised {instance.name}"] = limited(SQL_S, rf"sed -n 's/^\(max_[a-z_]*\) = [0-9]*$/\1/p' {system}")
    return sections


def _parse_files(wanted: Wanted, shown: Mapping[str, str]) -> dict[str, ObservedFile]:
    """Parse the output of ``_list_file_probes`` into path → observed file; missing files are left out."""
    digests = read_digests(shown["digests"])
    for section, secrets in (("secrets", wanted.secrets), ("former secrets", wanted.former_secrets)):
        verdicts = shown[section].splitlines()
        digests |= {path: digest(file.content) for path, file in secrets.items() if f"{path}: OK" in verdicts}
    existing = {
        path: ObservedFile(path, rights, digests.get(path, ""), float(changed), int(size))
        for rights, changed, size, path in (line.split("|", 3) for line in shown["rights"].splitlines())
    }
    files = {path: existing.get(usage.new_path) or existing.get(path) for path, usage in wanted.usages.items()}
    return {path: actual for path, actual in files.items() if actual}
