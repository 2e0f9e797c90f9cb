"""The program on a proxy: ``INSTANCE PORT VERB``. It pauses PgBouncer, watches HAProxy and reports problems."""

import subprocess
import sys
import time

from tuchanka.node.proxy.haproxy import find_worker
from tuchanka.node.proxy.lease import Lease
from tuchanka.node.proxy.names import ProxyNames
from tuchanka.node.proxy.watch import watch_haproxy
from tuchanka.node.session import Session

LOOK_EVERY_S, UNIT_ENDS_S = 0.02, 86400.0
NO_PRIMARY_S = 30.0
"""After the lease has ended, clients wait this long for a primary; then they get errors, as after a failover."""


def tell_pgbouncer(console: Session, command: str) -> bool:
    """Run a command that waits for clients, and say whether it succeeded. The unit of the pause has the deadline."""
    return console.send(command) and console.receive(UNIT_ENDS_S) is not None


def is_answering(console: Session) -> bool:
    """Say whether PgBouncer's console answers."""
    return console.ask("SHOW VERSION") is not None


def hold_pause(names: ProxyNames) -> None:
    """Return when the primary is not the node that the lease names, or when the lease has ended and there is one."""
    lease = Lease(names.lease)
    while True:
        overdue_s, worker = -lease.measure_remaining(), find_worker(names.status_socket)
        primaries = worker.primaries if worker else []
        if overdue_s > NO_PRIMARY_S or (len(primaries) == 1 and (overdue_s > 0 or primaries != [lease.node])):
            return
        time.sleep(LOOK_EVERY_S)


def resume_clients(console: Session) -> bool:
    """End a pause, and say whether none is left. RESUME fails if PgBouncer is not paused."""
    return tell_pgbouncer(console, "RESUME") or is_answering(console)


def find_problems(names: ProxyNames, console: Session | None) -> list[str]:
    """Return what keeps clients from reaching the primary through this machine."""
    worker, problems = find_worker(names.status_socket), []
    is_watched = ["systemctl", "is-active", "--quiet", names.watch]
    if worker is None:
        problems.append(f"HAProxy does not answer: see 'systemctl status {names.haproxy}'")
    elif len(worker.primaries) != 1:
        problems.append(f"HAProxy finds {len(worker.primaries) or 'no'} primaries, and refuses clients")
    if worker and subprocess.run(is_watched, check=False).returncode:
        problems.append(f"sessions to a lost primary may stay open: run 'systemctl start {names.watch}'")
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
    elif verb == "watch":
        watch_haproxy(names)
    elif verb == "resume":
        is_done = resume_clients(console)
    else:
        for problem in find_problems(names, console if verb == "check-pooled" else None):
            sys.stdout.write(f"the proxy of {instance}: {problem}\n")
    if not is_done:
        sys.stderr.write(f"{verb}: PgBouncer did not do it: see 'journalctl -u {names.pgbouncer}'\n")
    return int(not is_done)
