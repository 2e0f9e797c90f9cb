"""How a node logs in at a primary to copy and follow it: the role ``replicator``, and the file with its password."""

import re

from tuchanka.base.connections import format_conninfo
from tuchanka.base.directories import parent_of
from tuchanka.base.errors import DeadlineExceeded, DeploymentError
from tuchanka.base.instance_paths import SPARE_PGPASS, InstancePaths
from tuchanka.base.runner import Completed, Runner
from tuchanka.node.postgres import storage
from tuchanka.node.postgres.complaints import said
from tuchanka.node.postgres.controldata import position_text
from tuchanka.node.postgres.psql import AS_POSTGRES
from tuchanka.node.postgres.wal import Segment, segment_name

ASK_S = 15.0
COMPARE_S = 30.0
GIVE_BACK = f"""\
umask 077
file=$1
own() {{ {AS_POSTGRES} cat "$file"; }}
if [ -n "$(own)" ]; then
    own | cmp -s - {SPARE_PGPASS} || {{ install -D -m 600 /dev/null {SPARE_PGPASS} && own > {SPARE_PGPASS}; }}
elif [ -s {SPARE_PGPASS} ]; then
    {AS_POSTGRES} sh -c 'rm -f "$0"; cat > "$0"' "$file" < {SPARE_PGPASS}
fi
"""
# The file has a line for replication alone, and the password is never an argument.
WIDEN = "sed 's/:replication:/:*:/'"
QUERY = f"""\
umask 077
file=$(mktemp) && trap 'rm -f "$file"' EXIT
[ ! -e "$2" ] || {WIDEN} "$2" > "$file"
PGPASSFILE=$file psql -XAtqw -d "$1" -c "$3"
"""
LOCATIONS = "select pg_tablespace_location(oid) from pg_tablespace"


# Arguments: the programs, the server, pg_wal, the segment, the last LSN, the offset, the length.
# pg_receivewal begins with the partial file that it finds.
COMPARE = """\
export LC_ALL=C
bytes=$(stat -Lc %s "$3/$4")
[ "$bytes" -ge $(($6 + $7)) ] || { echo truncated; exit; }
folder=$(mktemp -d); trap 'rm -rf "$folder"' EXIT
: > "$folder/$4.partial"
: > "$folder/$(printf %.8s "$4").history"  # a primary lacks the histories from before its base backup
"$1/pg_receivewal" -d "$2" -D "$folder" --no-loop --no-sync --no-password --endpos="$5"
own=$(od -v -tx8 -j "$6" -N "$7" "$3/$4")
received=$(od -v -tx8 -j "$6" -N "$7" "$folder/$4"*)
if [ "$own" = "$received" ]; then echo same; else echo different; fi
"""
COMPARED_BYTES = 8192
SLOWEST_RATE = 256 << 10
"""Bytes a second; the segment is received from its beginning."""


class NotCompared(DeploymentError):
    """The comparison of a copy's WAL with the primary's has failed."""

    code = "state-unknown"


async def has_password(machine: Runner, paths: InstancePaths) -> bool:
    """Say whether the node has its password; a new data disk gets it from root's copy, which is kept right here."""
    await storage.run_as_root(machine, "give", (parent_of(paths.pgpass),))
    await machine.run(["sh", "-c", GIVE_BACK, "pgpass", paths.pgpass], check=False)
    return (await machine.run(["test", "-s", paths.pgpass], check=False)).status == 0


def trust_file(instance: str) -> str:
    """Return the file with the authorities by which a node verifies the instance's other servers.

    It exists only once all servers of the instance offer TLS.
    """
    return f"/etc/tuchanka/replication-{instance}.pem"


def verifying(instance: str) -> str:
    """Return the words that a connection string ends with to verify a server of the instance.

    The host name is not checked: VIPs come and move, and a user's own certificate rarely has the nodes' addresses.
    """
    return f" sslmode=verify-ca sslrootcert={trust_file(instance)}"


async def tls_options(machine: Runner, paths: InstancePaths) -> str:
    """Return the connection options that verify a server; empty while the instance has no TLS."""
    missing = (await machine.run(["test", "-e", trust_file(paths.instance)], check=False)).status
    return "" if missing else verifying(paths.instance)


async def locate_server(
    machine: Runner, paths: InstancePaths, address: str, port: int, user: str = "", **settings: str
) -> str:
    """Return the connection string, without a database and a password, by which a node logs in at another node.

    In such a session, only a standby shows ``transaction_read_only = on``.
    """
    tls, options = await tls_options(machine, paths), format_conninfo(**settings, default_transaction_read_only="off")
    return f"host={address} port={port} user={user or paths.replicator}{tls} {options}"


async def refusal(machine: Runner, address: str, port: int, paths: InstancePaths) -> str:
    """Log in at the primary at this address, as a standby does; return its words if it refuses."""
    server = f"{await locate_server(machine, paths, address, port)} dbname=replication replication=true"
    argv = ["psql", "-XAtqw", "-d", f"{server} passfile={paths.pgpass} connect_timeout=5", "-c", "IDENTIFY_SYSTEM"]
    try:
        done = await machine.run(argv, user="postgres", timeout=ASK_S, check=False)
    except DeadlineExceeded:
        return "the server does not respond"
    if done.status == 0:
        return ""
    return why_not_in(done.stderr) or "no reason was given"


def why_not_in(stderr: str) -> str:
    """Return why psql got no connection: the server's own words, or else psql's; empty where it got one."""
    if fatal := [words for level, words in said(stderr) if level == "FATAL"]:
        return fatal[0]
    of_client = re.search(r"(?:failed|error): (?!.*failed: )(.+)", stderr)
    return of_client[1].strip() if of_client else ""


async def tablespaces(
    machine: Runner, paths: InstancePaths, address: str, port: int, *, user: str = ""
) -> tuple[str, ...]:
    """Return the primary's tablespace directories; none if it refuses. A timeout raises ``DeadlineExceeded``."""
    server = f"{await locate_server(machine, paths, address, port, user)} dbname=postgres connect_timeout=5"
    argv = ["sh", "-c", QUERY, "tablespaces", server, paths.pgpass, LOCATIONS]
    done = await machine.run(argv, user="postgres", timeout=ASK_S, check=False)
    return tuple(line for line in done.stdout.splitlines() if line.startswith("/"))


async def differs(
    machine: Runner, paths: InstancePaths, address: str, port: int, segment: Segment, end: int, size: int
) -> bool | None:
    """Say whether a segment's WAL before the LSN ``end`` differs from the primary's; ``None`` if either has lost it.

    Raises:
        NotCompared: there is no such answer.
    """
    file, offset = segment_name(segment, size), end - segment.number * size
    length = min(offset, COMPARED_BYTES)
    server = await locate_server(machine, paths, address, port, wal_sender_timeout="60s")
    server += f" dbname=replication connect_timeout=5 passfile={paths.pgpass}"
    # pg_receivewal stops only beyond its end position, and an idle server sends nothing after ``end``.
    argv = ["sh", "-ec", COMPARE, "compare", paths.programs, server, f"{paths.data}/pg_wal", file]
    argv += [position_text(end - 1), str(offset - length), str(length)]
    try:
        done = await machine.run(argv, user="postgres", timeout=COMPARE_S + offset / SLOWEST_RATE, check=False)
    except DeadlineExceeded:
        done = Completed(1, "", "the server does not respond")
    if done.stdout in {"same\n", "different\n"}:
        return done.stdout == "different\n"
    if done.stdout == "truncated\n":
        return None
    # The server's message may be in any language, and names the segment on the timeline that has continued it.
    if re.search(rf"termination of replication stream: .*\b[0-9A-F]{{8}}{file[8:]}\b", done.stderr):
        return None
    why = done.stderr.strip().partition("\n")[0] or f"status {done.status}"
    what = f"{paths.instance}: its WAL can't be compared with the WAL at {address}: {why}"
    raise NotCompared(what, where=machine.name, hint="correct the cause, then repeat the command")
