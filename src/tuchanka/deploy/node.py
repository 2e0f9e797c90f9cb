"""What ``apply`` does on one machine: tries a configuration, writes files, has a server read them."""

import shlex
from collections.abc import Collection, Iterable, Mapping

from tuchanka.deploy.server import SYSTEM
from tuchanka.deploy.wanted import SERVER_FILES, usage_of, wanted_on
from tuchanka.errors import InputError
from tuchanka.files import File
from tuchanka.lab.record import RECORD, digest
from tuchanka.postgres.complaints import last_complaint
from tuchanka.postgres.psql import psql
from tuchanka.postgres.trial_start import read_glance
from tuchanka.providers.base import Node
from tuchanka.providers.machine import as_tar
from tuchanka.quoting import identifier
from tuchanka.stages.renewal import NEW
from tuchanka.topology.types import Instance, Topology

REPLACED = "/var/lib/tuchanka/replaced"
"""Keeps every file that was replaced, for root alone."""
TRIAL_S, ACTIVATE_S = 120.0, 120.0
# A server on an empty data directory, which nobody reaches and which archives nothing. It says how much memory it
# would want, and starts with little. Files beside the real data, such as certificates, are there for it, too.
# Arguments: PostgreSQL's programs, the real data directory, the trial's. The files come as an archive.
TRIAL = """\
clean() { "$1/pg_ctl" stop -D "$3" -m immediate -s 2>/dev/null || :; rm -rf "$3"; }
clean "$@"
trap 'clean "$@"' EXIT
nice "$1/initdb" -D "$3" -A peer --no-sync --no-instructions > /dev/null
tar --extract --touch --directory="$3"
find "$2" -maxdepth 1 -type f '(' -name '*.crt' -o -name '*.key' -o -name '*.pem' -o -name '*.crl' ')' \\
    -exec ln -s -t "$3" {} +
options="-c data_directory=$3 -c hba_file=$3/pg_hba.conf -c ident_file=$3/pg_ident.conf -c external_pid_file=$3/pid
 -c unix_socket_directories=$3 -c listen_addresses= -c log_destination=stderr -c logging_collector=off
 -c log_line_prefix= -c lc_messages=C -c archive_mode=off"
"$1/postgres" -D "$3" $options -C shared_memory_size
awk '/^(MemTotal|SwapTotal):/ { kib += $2 } END { print int(kib / 1024) }' /proc/meminfo
"$1/pg_ctl" start -s -w -D "$3" -l "$3/log" -o "$(echo $options) -c shared_buffers=16MB" 2>/dev/null ||
    { cat "$3/log" >&2; exit 1; }
"""


async def try_configuration(machine: Node, instance: Instance, files: Mapping[str, File]) -> None:
    """Start a short-lived server with the instance's new files; nothing of the instance is touched.

    Raises:
        InputError: it doesn't start, in its own words.
    """
    paths = instance.paths
    folder = f"/var/tmp/apply-{instance.name}"  # noqa: S108 - of PostgreSQL's user, mode 700
    done = await machine.run(
        ["sh", "-ec", TRIAL, "trial", paths.programs, paths.data, folder],
        stdin=as_tar({name: files[f"{paths.config}/{name}"] for name in SERVER_FILES}),
        user="postgres",
        timeout=TRIAL_S,
        check=False,
    )
    if why := _cause(done.stderr).replace(f"{folder}/", "") if done.status else read_glance(done.stdout):
        what = f"{instance.name} would not start with the new configuration: {why}"
        raise InputError(what, where=machine.name, hint="correct the topology; nothing was changed")


def _cause(log: str) -> str:
    return last_complaint(log) or log.strip() or "it ends without a word"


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
