"""Starts a short-lived PostgreSQL server with new configuration files, to find out whether they work."""

from collections.abc import Mapping

from tuchanka.deploy.wanted import SERVER_FILES
from tuchanka.errors import InputError
from tuchanka.files import File
from tuchanka.postgres.complaints import last_complaint
from tuchanka.postgres.trial_start import read_glance
from tuchanka.providers.base import Node
from tuchanka.providers.machine import as_tar
from tuchanka.topology.types import Instance

TRIAL_S = 120.0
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
