"""What people have set on an instance's nodes goes along when its files are made anew, as for its next version.

That is what differs from the files as they were rendered: lines of ``postgresql.conf`` and ``pg_hba.conf``, and what
``ALTER SYSTEM`` has written. A setting that the server doesn't know or take is left out, and named before.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from difflib import SequenceMatcher

from tuchanka.base.files import File
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.node.postgres.recover import is_standby
from tuchanka.topology.instance import Instance

SETTINGS = "postgresql.conf"
SYSTEM = "postgresql.auto.conf"
# The cluster itself says whom a server follows, and until when.
OF_CLUSTER = re.compile(r"\s*(primary_conninfo|primary_slot_name|restore_command|recovery_\w+)\b")
# Arguments: the server's program and a line. Says what is wrong with that.
TRY = """\
file=$(mktemp) && printf "%s = '/dev/null'\\n" data_directory hba_file ident_file > "$file" || exit 0
printf '%s\\n' "$1" >> "$file"
"$0" -C port --config-file="$file" 2>&1 > /dev/null; status=$?; rm -f "$file"; exit $status
"""


# --- Pure


def merged(rendered: str, found: str, now: str) -> str:
    """Merge three ways: apply to the text ``now`` the manual edits that turned ``rendered`` into ``found``."""
    base, edited, lines = (text.splitlines() for text in (rendered, found, now))
    for kind, begin, end, first, last in reversed(SequenceMatcher(None, base, edited, autojunk=False).get_opcodes()):
        if kind == "equal":
            continue
        gone = [line for line in base[begin:end] if line.strip() and line in lines]
        before = (lines.index(line) + 1 for line in reversed(base[:begin]) if line.strip() and line in lines)
        place = lines.index(gone[0]) if gone else next(before, 0)
        lines[place:place] = edited[first:last]
        for line in gone:
            lines.remove(line)
    return "".join(f"{line}\n" for line in lines)


def added(rendered: str, found: str) -> list[str]:
    """Return the lines of the file text ``found`` that the ``rendered`` text lacks, except comments and blanks."""
    known = {*map(str.strip, rendered.splitlines())}
    lines = [line.strip() for line in found.splitlines()]
    return [line for line in lines if line and not line.startswith("#") and line not in known]


# --- On the nodes


@dataclass(frozen=True, slots=True)
class ByHand:
    """What was set by hand, in words, and goes along; and what the new version doesn't take."""

    kept: tuple[str, ...]
    left: tuple[str, ...]


async def set_by_hand(deployment: Deployment, instance: Instance, new: InstancePaths) -> ByHand:
    """Return the manual configuration edits on an instance's nodes: those that an upgrade keeps, and those it drops.

    ``new`` has the paths of the new version. Of ``ALTER SYSTEM`` settings, only the primary's are kept.
    """

    async def one(name: str) -> ByHand:
        node, rendered, old = deployment.machine(name), machine_files(deployment.topology, name), instance.paths
        kept, dropped = list[str](), list[str]()
        for path, file in rendered.items():
            if not path.startswith(f"{old.config}/"):
                continue
            lines = added(file.content, await _read(node, path) or file.content)
            rejected = await _wrong(node, new, lines) if path.endswith(f"/{SETTINGS}") else {}
            kept += [f"{path.rpartition('/')[2]}: {line}" for line in lines if line not in rejected]
            dropped += [f"{line}: {why}" for line, why in rejected.items()]
        lines = _system(await _read(node, f"{old.data}/{SYSTEM}"))
        rejected = await _wrong(node, new, lines)
        standby = await is_standby(node, old)
        rejected |= {line: f"{name} is a standby" for line in lines if standby}
        kept += [f"ALTER SYSTEM: {line}" for line in lines if line not in rejected]
        dropped += [f"ALTER SYSTEM: {line}: {why}" for line, why in rejected.items()]
        return ByHand(tuple(kept), tuple(dropped))

    per_node = await together(*map(one, instance.nodes))
    kept = dict.fromkeys(line for edits in per_node for line in edits.kept)
    dropped = dict.fromkeys(line for edits in per_node for line in edits.left if line.rpartition(": ")[0] not in kept)
    return ByHand(tuple(kept), tuple(dropped))


async def with_changes(
    node: Node, old: Instance, new: Instance, before: Mapping[str, File], files: Mapping[str, File]
) -> dict[str, File]:
    """Return the ``new`` version's ``files``, merged with the manual edits of the ``old`` configuration on a node.

    ``before`` are the old files as tuchanka rendered them. Settings that the new version rejects are left out.
    """
    result = dict(files)
    for path, file in files.items():
        folder, _, name = path.rpartition("/")
        rendered = before.get(f"{old.paths.config}/{name}")
        if folder != new.paths.config or rendered is None:
            continue
        on_node = await _read(node, f"{old.paths.config}/{name}")
        if on_node is None or on_node == rendered.content:
            continue
        if name == SETTINGS:
            rejected = await _wrong(node, new.paths, added(rendered.content, on_node))
            on_node = "".join(f"{line}\n" for line in on_node.splitlines() if line.strip() not in rejected)
        result[path] = File(merged(rendered.content, on_node, file.content), file.mode, file.owner, file.group)
    return result


async def take_system_settings(machine: Node, old: InstancePaths, new: InstancePaths) -> None:
    """Let the empty data directory of the new version have what ``ALTER SYSTEM`` has set in the old one."""
    lines = _system(await _read(machine, f"{old.data}/{SYSTEM}"))
    wrong = await _wrong(machine, new, lines)
    text = "".join(f"{line}\n" for line in lines if line not in wrong)
    if text:
        await machine.run(
            ["sh", "-c", 'cat >> "$0" && sync "$0"', f"{new.data}/{SYSTEM}"], stdin=text.encode(), user="postgres"
        )


def _system(text: str | None) -> list[str]:
    """Return the settings in a postgresql.auto.conf text, except the replication and recovery ones of the cluster."""
    return [line for line in added("", text or "") if not OF_CLUSTER.match(line)]


async def _read(node: Runner, path: str) -> str | None:
    """Return the text of a file on the node, read as postgres; None if it can't be read."""
    done = await node.run(["cat", "--", path], user="postgres", check=False)
    return done.stdout if done.status == 0 else None


async def _wrong(node: Runner, paths: InstancePaths, lines: list[str]) -> dict[str, str]:
    """Return line → reason for the postgresql.conf ``lines`` that the PostgreSQL version of ``paths`` rejects."""
    rejected = {}
    for line in lines:
        trying = ["sh", "-c", TRY, f"{paths.programs}/postgres", line]
        done = await node.run(trying, user="postgres", check=False)
        if done.status != 0:
            logged = re.search(r"LOG:  (?!skipping)(.*?)(?: in file .*)?$", done.stdout, re.MULTILINE)
            rejected[line] = logged[1] if logged else "it is refused"
    return rejected
