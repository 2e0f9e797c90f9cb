"""Would a server start with this node's configuration? A short-lived one beside the data answers that.

What keeps it from starting is no fault of the data, and no copy of the data cures it: a line that can't be read, a
library or a certificate that the node lacks.
"""

import re
import shlex
from pathlib import Path

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.base.sizes import size
from tuchanka.node.postgres.complaints import BEGINS_ANEW, last_complaint
from tuchanka.node.postgres.psql import as_owner

TRIAL_S = 60.0
TRIAL_SERVER = Path(__file__).with_name("trial_server.sh").read_text(encoding="utf-8")
SCRIPT = 'create_trial_server "$1" "$3" || exit 0; start_trial_server "$2" 30 2>&1'
# The server reads its settings, the libraries and the certificates, says how much memory it wants, and ends before it
# opens anything. It is started as the last time, so Patroni's options count, too. It gets the files beside the data,
# and locks a folder of its own, so it is harmless. Arguments: PostgreSQL's programs and the data directory.
# Before PostgreSQL 15 there is no shared_memory_size, and the server reads only its settings.
# Source: PostgreSQL, "postgres", the option -C; "Linux Huge Pages", of shared_memory_size.
GLANCE = """\
umask 077; folder=$(mktemp -d) || exit 0
trap 'rm -r "$folder"' EXIT; trap exit TERM
mkdir "$folder/global" && cp "$2/global/pg_control" "$folder/global" || exit 0
find "$2" -maxdepth 1 -type f ! -name "postmaster.*" -exec ln -s -t "$folder" {} +
asked=shared_memory_size; [ "$(cat "$2/PG_VERSION")" -ge 15 ] || asked=wal_level
sed "s/^[^ ]* //" "$2/postmaster.opts" | xargs --no-run-if-empty \\
  "$1/postgres" -c data_directory="$folder" -c log_destination=stderr -C $asked 2>&1
awk "/^(MemTotal|SwapTotal):/ { kib += \\$2 } END { print int(kib / 1024) }" /proc/meminfo
"""
# A certificate beside the data comes with the copy.
WITH_THE_DATA = re.compile(r'(certificate|key|list) file "[^/]')
NOT_THE_DATA = re.compile(
    r"insufficient parameter settings|could not (bind|create any|map anonymous|load|access file)|lock file|"
    r"configuration file|No space left on device|Disk quota exceeded"
)


def glance(paths: InstancePaths) -> str:
    """Return the shell command for root that shows whether the instance's server would start; it takes no second."""
    return f"{as_owner(paths)} {shlex.join(['sh', '-c', GLANCE, 'trial', paths.programs, paths.data])}"


def read_glance(text: str) -> str:
    """Return why the server would not start, in its own words; empty if it would, or couldn't be asked."""
    if said := last_complaint(text):
        return said
    wanted, there = (*text.splitlines(), "", "")[:2]
    if not (wanted.isdecimal() and there.isdecimal()):
        return wanted.partition("postgres: ")[2]
    if int(wanted) <= int(there):
        return ""
    return f"the server needs {size(int(wanted) << 20)} of shared memory, but the node has {size(int(there) << 20)}"


async def refusal(machine: Runner, paths: InstancePaths) -> str:
    """Return why a server wouldn't start with the instance's configuration; empty if it does, or can't be tried.

    Nothing of the instance is touched, whether or not its own server runs.
    """
    name = f"trial-{paths.version}-{paths.instance}"
    argv = ["sh", "-c", TRIAL_SERVER + SCRIPT, "trial", paths.programs, paths.config, name]
    try:
        done = await machine.run(argv, user="postgres", timeout=TRIAL_S, check=False)
    except DeadlineExceeded:
        return ""
    said = last_complaint(done.stdout) if done.status else ""
    return "" if WITH_THE_DATA.search(said) else said


async def last_words(machine: Runner, paths: InstancePaths, *, since_s: float) -> str:
    """Return the last fatal error of the instance's server, which may have been started again since; or nothing."""
    lines = ["journalctl", "-t", f"postgres-{paths.instance}", f"--since=-{since_s:.0f}s", "-n", "500", "-o", "cat"]
    runs = BEGINS_ANEW.split((await machine.run(lines, check=False)).stdout)
    return next(filter(None, map(last_complaint, reversed(runs))), "")
