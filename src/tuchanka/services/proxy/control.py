"""The program of a proxy's machine: ``INSTANCE PORT VERB``. It pauses and resumes PgBouncer, and reports problems.

This module and all that it imports are installed on the machine, and run there with the standard library alone.
"""

import csv
import socket
import subprocess
import sys
import time
from pathlib import Path

from tuchanka.services.proxy.names import LEASE_S, ProxyNames

ANSWER_S, LOOK_EVERY_S = 2.0, 0.02
NO_PRIMARY_S = 30.0
"""After the lease has ended, clients wait this long for a primary; then they get errors, as after a failover."""


def find_primaries(names: ProxyNames) -> list[str] | None:
    """Return the nodes that HAProxy uses, but none while it is dropping a node; ``None`` if it does not answer."""
    try:
        with socket.socket(socket.AF_UNIX) as status:
            status.settimeout(ANSWER_S)
            status.connect(names.status_socket)
            status.sendall(b"show stat -1 4 -1\n")
            with status.makefile() as table:
                rows = list(csv.DictReader(table))
    except OSError:
        return None
    used = [row for row in rows if row["status"].startswith("UP")]
    return [row["svname"] for row in used] if all(row["check_code"] != "503" for row in used) else []


def tell_pgbouncer(names: ProxyNames, port: str, command: str, seconds: float | None = ANSWER_S) -> str:
    """Run a command in PgBouncer's console, and return its error, if any."""
    psql = ["psql", "-XAtqw", "-h", names.console, "-p", port, "-U", "pgbouncer", "-d", "pgbouncer", "-c", command]
    try:
        done = subprocess.run(
            psql, user="postgres", cwd="/", capture_output=True, text=True, timeout=seconds, check=False
        )
    except subprocess.TimeoutExpired:
        return "no answer"
    return " ".join(done.stderr.split()) if done.returncode else ""


def hold_pause(names: ProxyNames) -> None:
    """Return when the primary is not the node that the lease names, or when the lease has ended and there is one."""
    before, renewal, renewed = Path(names.lease).read_text(encoding="utf-8").split(), 0, time.monotonic()
    while True:
        try:
            if (stamp := Path(names.lease).stat().st_mtime_ns) != renewal:
                renewal, renewed = stamp, time.monotonic()
        except FileNotFoundError:  # the command has ended the lease
            renewed = min(renewed, time.monotonic() - LEASE_S)
        overdue_s, primaries = time.monotonic() - renewed - LEASE_S, find_primaries(names) or []
        if overdue_s > NO_PRIMARY_S or (len(primaries) == 1 and (overdue_s > 0 or primaries != before)):
            return
        time.sleep(LOOK_EVERY_S)


def resume_clients(names: ProxyNames, port: str) -> str:
    """End a pause if there is one, and return PgBouncer's error, if any."""
    error = tell_pgbouncer(names, port, "RESUME", None)
    return "" if "is not paused" in error else error


def find_problems(names: ProxyNames, port: str, *, is_pooled: bool) -> list[str]:
    """Return what keeps clients from reaching the primary through this machine."""
    primaries, problems = find_primaries(names), []
    if primaries is None:
        problems.append(f"HAProxy does not answer: see 'systemctl status {names.haproxy}'")
    elif len(primaries) != 1:
        problems.append(f"HAProxy finds {len(primaries) or 'no'} primaries, and refuses clients")
    if is_pooled and tell_pgbouncer(names, port, "SHOW VERSION"):
        problems.append(f"PgBouncer does not answer: see 'systemctl status {names.pgbouncer}'")
    return problems


def main() -> int:
    """Run the program, and return its exit status."""
    instance, port, verb = sys.argv[1:]
    names, error = ProxyNames(instance), ""
    if verb == "pause":  # its unit has the deadline
        error = tell_pgbouncer(names, port, "PAUSE", None)
    elif verb == "hold":
        hold_pause(names)
        error = resume_clients(names, port)  # sooner than the unit's own command, which has to start first
    elif verb == "resume":
        error = resume_clients(names, port)
    else:
        for problem in find_problems(names, port, is_pooled=verb == "check-pooled"):
            sys.stdout.write(f"the proxy of {instance}: {problem}\n")
    sys.stderr.write(error and f"{verb}: {error}\n")
    return int(bool(error))
