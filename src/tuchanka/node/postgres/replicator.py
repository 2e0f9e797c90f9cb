"""How a node logs in at a primary to copy and follow it: the role ``replicator``, and the file with its password."""

import re

from tuchanka.base.connections import format_conninfo
from tuchanka.base.directories import parent_of
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.instance_paths import SPARE_PGPASS, InstancePaths
from tuchanka.base.runner import Runner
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


# It streams from the file after the newest one that it finds.
DIFFERS = """\
folder=$(mktemp -d) && trap 'rm -rf "$folder"' EXIT || exit 0
truncate -s "$3" "$folder/$4"
"$1/pg_receivewal" -d "$2" -D "$folder" --no-loop --no-sync --no-password --endpos="$5" 2>/dev/null || exit 0
for file in "$6/$7" "$folder/$7"*; do tail -c "+$(($8 + 1))" "$file" | head -c "$9" | sha256sum; done | uniq | wc -l
"""
COMPARED_BYTES = 8192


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
    """Return the connection string, without a database and a password, by which a node logs in at another node."""
    tls = await tls_options(machine, paths)
    return f"host={address} port={port} user={user or paths.replicator}{tls} {format_conninfo(**settings)}"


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
    done = await machine.run(
        ["sh", "-c", QUERY, "tablespaces", server, paths.pgpass, LOCATIONS],
        user="postgres",
        timeout=ASK_S,
        check=False,
    )
    return tuple(line for line in done.stdout.splitlines() if line.startswith("/"))


async def differs(
    machine: Runner, paths: InstancePaths, address: str, port: int, segment: Segment, end: int, size: int
) -> bool:
    """Whether the log before a position (in bytes) is another one than the primary's; false where it can't say.

    ``segment``: the file that has the position. ``size``: of a file, in bytes.
    """
    begin = max(end % size - COMPARED_BYTES, 0)
    before, file = (segment_name(Segment(segment.timeline, segment.number - back), size) for back in (1, 0))
    server = await locate_server(machine, paths, address, port)
    server += f" dbname=replication connect_timeout=5 passfile={paths.pgpass}"
    # pg_receivewal stops only beyond its end position, and an idle server sends nothing after ``end``.
    told = [paths.programs, server, str(size), before, position_text(max(end - 1, 0)), f"{paths.data}/pg_wal", file]
    argv = ["sh", "-c", DIFFERS, "compare", *told, str(begin), str(end % size - begin)]
    try:
        return (await machine.run(argv, user="postgres", timeout=COMPARE_S, check=False)).stdout.strip() == "2"
    except DeadlineExceeded:
        return False
