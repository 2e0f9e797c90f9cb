"""What ``apply`` does on one machine: writes files, and has a server read them."""

import shlex
from collections.abc import Collection, Iterable, Mapping

from tuchanka.deploy.server import SYSTEM
from tuchanka.deploy.wanted import usage_of, wanted_on
from tuchanka.files import File
from tuchanka.lab.record import RECORD, digest
from tuchanka.postgres.psql import psql
from tuchanka.providers.base import Node
from tuchanka.quoting import identifier
from tuchanka.stages.renewal import NEW
from tuchanka.topology.types import Instance, Topology

REPLACED = "/var/lib/tuchanka/replaced"
"""Keeps every file that was replaced, for root alone."""
ACTIVATE_S = 120.0


async def write_files(
    machine: Node, topology: Topology, paths: Collection[str], secrets: Mapping[str, File] | None = None
) -> None:
    """Replace each file in one step that outlives a loss of power, and record it; one that isn't wanted goes.

    Of the ``secrets``, which paths may name, nothing is recorded.
    """
    secrets = secrets or {}
    wanted = {**wanted_on(machine.name, topology, (), {}).files, **secrets}
    files, lines = {path: wanted[path] for path in paths if path in wanted}, [f"install -d -m 700 {REPLACED}"]
    for path in paths:
        new, place = shlex.quote(path + NEW), shlex.quote(usage_of(topology, machine.name, path).new_path or path)
        lines.append(f"test ! -e {place} || cp -p --parents --backup=numbered {place} {REPLACED}")
        if path in files:
            entry = shlex.quote(f"{digest(files[path].content)}  {path}")
            lines += [f"touch {new}", f"sync {new}", f"mv -T {new} {place}", f'sync "$(dirname {place})"']
            lines += [] if path in secrets else [f"test ! -e {RECORD} || echo {entry} >> {RECORD}"]
        else:
            lines.append(f"rm -f {shlex.quote(path)} {place}")
    if len(files) < len(paths):  # the folder of one that goes may never have been there
        lines.append("sync --file-system /etc")
    if files:
        await machine.put({path + NEW: file for path, file in files.items()})
    if paths:
        await machine.run(["sh", "-ec", "\n".join(lines), "write"])


async def activate(machine: Node, topology: Topology, paths: Iterable[str], *, together: bool = False) -> None:
    """Put files in force, or do what has to come before that on all nodes ``together``."""
    usages = [usage_of(topology, machine.name, path) for path in paths]
    for script in filter(None, dict.fromkeys(usage.together if together else usage.activation for usage in usages)):
        await machine.run(["sh", "-ec", script, "activate"], timeout=ACTIVATE_S)


async def reset_and_reload(machine: Node, instance: Instance, resets: Iterable[tuple[str, str]]) -> None:
    """Take parameters (file, name) out of the server's own files, and have it read all anew.

    A file that somebody has included stays as it is: ours doesn't include it any more.
    """
    statements = []
    for file, name in resets:
        if file.endswith(SYSTEM):
            statements.append(f"alter system reset {identifier(name)};\n")
        elif file == f"{instance.paths.config}/postgresql.conf":
            await machine.run(["sed", "-i", rf"/^\s*{name}\b/Id", file])
    statements.append("select pg_reload_conf();\n")
    await psql(machine, instance.port, "".join(statements), programs=instance.paths.programs)
