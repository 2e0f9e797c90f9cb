"""The program of a proxy's machine: ``INSTANCE PORT VERB``. It pauses and resumes PgBouncer, and reports problems.

This module and all that it imports are installed on the machine, and run there with the standard library alone.
"""

import csv
import socket
import sys
import time
from pathlib import Path

from tuchanka.node_session import Session
from tuchanka.services.proxy.names import LEASE_S, ProxyNames

ANSWER_S, LOOK_EVERY_S, UNIT_ENDS_S = 2.0, 0.02, 86400.0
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


def tell_pgbouncer(console: Session, command: str) -> bool:
    """Run a command that waits for clients, and say whether it succeeded. The unit of the pause has the deadline."""
    return console.send(command) and console.receive(UNIT_ENDS_S) is not None


def is_answering(console: Session) -> bool:
    """Say whether PgBouncer's console answers."""
    return console.ask("SHOW VERSION") is not None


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


def resume_clients(console: Session) -> bool:
    """End a pause, and say whether none is left. RESUME fails if PgBouncer is not paused."""
    return tell_pgbouncer(console, "RESUME") or is_answering(console)


def find_problems(names: ProxyNames, console: Session | None) -> list[str]:
    """Return what keeps clients from reaching the primary through this machine."""
    primaries, problems = find_primaries(names), []
    if primaries is None:
        problems.append(f"HAProxy does not answer: see 'systemctl status {names.haproxy}'")
    elif len(primaries) != 1:
        problems.append(f"HAProxy finds {len(primaries) or 'no'} primaries, and refuses clients")
    if console and not is_answering(console):
        problems.append(f"PgBouncer does not answer: see 'systemctl status {names.pgbouncer}'")
    return problems


def main() -> int:
    """Run the program, and return its exit status."""
    instance, port, verb = sys.argv[1:]
    names, is_done = ProxyNames(instance), True
    console = Session(names.console, int(port), "proxy-control", "user=pgbouncer dbname=pgbouncer")
    if verb == "pause":
        is_done = tell_pgbouncer(console, "PAUSE")
    elif verb == "hold":
        hold_pause(names)
        is_done = resume_clients(console)  # sooner than the unit's own command, which has to start first
    elif verb == "resume":
        is_done = resume_clients(console)
    else:
        for problem in find_problems(names, console if verb == "check-pooled" else None):
            sys.stdout.write(f"the proxy of {instance}: {problem}\n")
    if not is_done:
        sys.stderr.write(f"{verb}: PgBouncer did not do it: see 'journalctl -u {names.pgbouncer}'\n")
    return int(not is_done)
