"""What ``apply`` does on one machine: it writes files, and makes a server reload them."""

import shlex
from collections.abc import Collection, Iterable, Mapping

from tuchanka.base.directories import line_for
from tuchanka.base.files import File
from tuchanka.base.quoting import identifier
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.record import RECORD, REPLACED, digest, stamp_line
from tuchanka.machines.base import Node
from tuchanka.machines.unattended import run_to_its_end
from tuchanka.manage.apply.planning.server import SYSTEM
from tuchanka.manage.apply.planning.wanted import find_impact, render_wanted
from tuchanka.manage.install.package import stage_package
from tuchanka.manage.install.renewal import NEW
from tuchanka.node.postgres.psql import psql
from tuchanka.services.node_package import LAUNCHER, LINK, render_package
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

ACTIVATE_S = 120.0
RELOAD_UNITS = "systemctl daemon-reload"


async def write_files(
    machine: Node, topology: Topology, paths: Collection[str], secrets: Mapping[str, File] | None = None
) -> None:
    """Replace each file atomically and durably, and record it; a file that is no longer wanted is deleted.

    Of the ``secrets``, which paths may name, nothing is recorded.
    """
    if paths:
        await machine.run(["sh", "-e"], stdin=(await _stage(machine, topology, paths, secrets or {})).encode())


async def replace_in_force(machine: Node, topology: Topology, paths: Collection[str]) -> None:
    """Update files that the running Pacemaker or Patroni uses, all at once, and record this tuchanka version.

    Each file's guard script keeps the stack from using it meanwhile. The machine finishes even if the caller is
    killed.
    """
    guards = dict.fromkeys(find_impact(topology, machine.name, path).guard for path in paths)
    script = "".join((*guards, await _stage(machine, topology, paths, {})))
    script += f"test ! -e {RECORD} || echo {shlex.quote(stamp_line())} >> {RECORD}\n"
    await run_to_its_end(machine, "update", script, [machine.name], ACTIVATE_S)


async def _stage(machine: Node, topology: Topology, paths: Collection[str], secrets: Mapping[str, File]) -> str:
    """Upload the new versions of ``paths`` beside the old files; return the script that swaps them in.

    The script backs up the old files, and deletes those that are neither rendered nor among the ``secrets``. All are
    flushed first and then renamed, so that a power loss is unlikely to leave a mixture.
    """
    wanted = {**render_wanted(machine.name, topology, (), {}).files, **secrets}
    files = {path: wanted[path] for path in paths if path in wanted}
    prepare, exchange, finish = [f"install -d -m 700 {REPLACED}"], [], []
    packaged = {path for path in paths if path.startswith(LINK) and wanted.keys() >= render_package().keys()}
    has_launcher = any(file.content.startswith(LAUNCHER) for file in files.values())
    # A launcher needs the package first, also when a migration writes that launcher before the node's update.
    if packaged or (has_launcher and (await machine.run(["test", "-e", LINK], check=False)).status):
        exchange.append(await stage_package(machine))
    for path in paths:
        new, place = path + NEW, find_impact(topology, machine.name, path).new_path or path
        quoted = shlex.quote(place)
        prepare.append(f"test ! -e {quoted} || cp -p --parents --backup=numbered {quoted} {REPLACED}")
        if path in files and path not in packaged:
            prepare += [line_for(path, "touch", new), line_for(path, "sync", "-d", new)]
            exchange.append(line_for(path, "mv", "-T", new, place))
            finish.append(f"sync {shlex.quote(path.rpartition('/')[0])}")
        elif path not in packaged:
            exchange.append(line_for(path, "rm", "-f", path, place))
            finish.append("sync --file-system /etc")  # its folder may never have been there
        if path in files and path not in secrets:
            entry = shlex.quote(f"{digest(files[path].content)}  {path}")
            exchange.append(f"test ! -e {RECORD} || echo {entry} >> {RECORD}")
    if staged := {path + NEW: file for path, file in files.items() if path not in packaged}:
        await machine.put(staged)
    return "".join(f"{line}\n" for line in (*prepare, *exchange, *dict.fromkeys(finish)))


async def activate_files(
    machine: Node, topology: Topology, paths: Collection[str], *, together: bool = False
) -> None:
    """Run the commands, such as reloads, that make the newly written ``paths`` take effect on a machine.

    With ``together``, run instead the preceding commands, which need the files on all nodes, as Corosync's reload
    does.
    """
    if any(path.startswith(LINK) for path in paths):  # every program has changed
        files = machine_files(topology, machine.name)
        paths = [*paths, *(path for path, file in files.items() if file.content.startswith(LAUNCHER))]
    usages = [find_impact(topology, machine.name, path) for path in paths]
    for script in filter(None, dict.fromkeys(usage.together if together else usage.activation for usage in usages)):
        await machine.run(["sh", "-ec", script, "activate"], timeout=ACTIVATE_S)


async def reset_and_reload(machine: Node, instance: Instance, resets: Iterable[tuple[str, str]]) -> None:
    """Remove parameters, given as (file, name), from the server's own files, and reload the server.

    A file that an administrator has included stays as it is: ours doesn't include it any more.
    """
    statements = []
    for file, name in resets:
        if file.endswith(SYSTEM):
            statements.append(f"alter system reset {identifier(name)};\n")
        elif file == f"{instance.paths.config}/postgresql.conf":
            await machine.run(["sed", "-i", rf"/^\s*{name}\b/Id", file], user="postgres")
    statements.append("select pg_reload_conf();\n")
    await psql(machine, instance.port, "".join(statements), programs=instance.paths.programs)
