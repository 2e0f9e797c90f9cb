"""The program on a proxy: ``INSTANCE PORT VERB``. It pauses, drains, watches and checks the proxy."""

import json
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tuchanka.base.connections import FOR_TRANSACTION
from tuchanka.node.proxy.address import release_vip
from tuchanka.node.proxy.drain import drain_pooler, hold_connections
from tuchanka.node.proxy.haproxy import find_worker
from tuchanka.node.proxy.lease import Lease
from tuchanka.node.proxy.names import ProxyNames, Settings, format_check_login
from tuchanka.node.proxy.pools import let_pools_grow, send_pause
from tuchanka.node.proxy.watch import find_objection, prepare_route, watch_haproxy
from tuchanka.node.session import CONSOLE, Session
from tuchanka.node.systemd import notify_systemd

LOOK_EVERY_S, UNIT_ENDS_S = 0.02, 86400.0
LOGIN_S, CONFIRM_S = 5.0, 1.5
PAUSE_VERBS = ("pause-and-hold", "pause", "hold")
DRAIN_VERBS = ("drain", "stop", "release", "admit")
NONLOCAL_BIND = Path("/proc/sys/net/ipv4/ip_nonlocal_bind")
NO_PRIMARY_S = 30.0
"""After the lease has ended, clients wait this long for a primary; then they get errors, as after a failover."""


def tell_pgbouncer(console: Session, command: str) -> bool:
    """Send PAUSE or RESUME to PgBouncer's console, and say whether it succeeded; the systemd unit limits the wait."""
    return console.send(command) and console.receive(UNIT_ENDS_S) is not None


def pause_pgbouncer(console: Session, second_console: Session, settings: Settings) -> bool:
    """Pause PgBouncer, wait until its transactions have ended, and say whether that succeeded.

    PAUSE itself would also wait until every client with session pooling has disconnected. The systemd unit limits the
    wait.
    """
    if not send_pause(console, second_console, settings):
        return False
    while console.receive(LOOK_EVERY_S) is None:
        pools = second_console.ask_table("SHOW POOLS")
        if not any(int(pool["sv_active"]) for pool in pools if pool["pool_mode"] != "session"):
            console.close()
            return bool(pools)
    return True


def is_answering(console: Session) -> bool:
    """Say whether PgBouncer's console answers."""
    return console.ask("SHOW VERSION") is not None


def hold_pause(names: ProxyNames) -> None:
    """Block for as long as PgBouncer's clients should stay paused during a switchover.

    That ends when HAProxy routes to a new primary. If the pausing command stops renewing its lease file, it ends once
    there is any primary, or after ``NO_PRIMARY_S``.
    """
    lease = Lease(names.lease)
    while True:
        overdue_s, worker = -lease.measure_remaining(), find_worker(names)
        if overdue_s > NO_PRIMARY_S or (
            worker and worker.is_settled and (overdue_s > 0 or worker.route != lease.node)
        ):
            return
        time.sleep(LOOK_EVERY_S)


def resume_clients(console: Session) -> bool:
    """End a pause, and say whether none is left. RESUME fails if PgBouncer is not paused."""
    return tell_pgbouncer(console, "RESUME") or is_answering(console)


def run_pause_verb(names: ProxyNames, port: int, verb: str) -> bool:
    """Pause the clients, hold them until the primary has moved, and say whether PgBouncer has done its part.

    ``pause-and-hold`` tells systemd when the clients are paused. The unit of the previous release runs ``pause`` and
    ``hold`` as two programs.
    """
    console = open_console(names, port)
    if verb != "hold" and not pause_pgbouncer(console, open_console(names, port), read_settings(names)):
        return False
    if verb == "pause":
        return True
    notify_systemd(b"READY=1")
    hold_pause(names)
    return resume_clients(console)  # sooner than the unit's own command, which has to start first


def try_login(names: ProxyNames, settings: Settings, port: int) -> str:
    """Log in as a client does and run a query; return the error, or nothing.

    PgBouncer keeps the error of its last login for the next client, however late, and only then tries again.
    """
    error = _log_in(names, settings, port)
    if "server_login_retry" not in error:
        return error
    time.sleep(1)
    return _log_in(names, settings, port)


def _log_in(names: ProxyNames, settings: Settings, port: int) -> str:
    isolation = "set transaction isolation level read committed; "  # a standby refuses serializable
    query = f"{isolation}{FOR_TRANSACTION}select pg_is_in_recovery()"
    psql = ["psql", "-XAtqw", format_check_login(names, settings.address, port), "-c", query]
    try:
        done = subprocess.run(
            psql, capture_output=True, encoding="utf-8", errors="replace", timeout=LOGIN_S, check=False
        )
    except subprocess.TimeoutExpired:
        return f"no answer within {LOGIN_S:g} s"
    if done.returncode:
        return done.stderr.partition("\n")[0].split(" failed: ", 1)[-1] or f"psql ended with {done.returncode}"
    return "" if done.stdout.strip() == "f" or port == settings.read_port else "the server is a standby"


def is_confirmed_soon(names: ProxyNames) -> bool:
    """Say whether HAProxy's role checks confirm the primary within ``CONFIRM_S``; one late check is no problem."""
    end = time.monotonic() + CONFIRM_S
    while not ((worker := find_worker(names)) and worker.is_settled):
        if time.monotonic() > end:
            return False
        time.sleep(LOOK_EVERY_S)
    return True


def find_problems(names: ProxyNames, settings: Settings, console: Session) -> list[str]:
    """Return what keeps clients from reaching the primary through this machine."""
    worker, problems = find_worker(names), []
    if worker is None:
        problems.append(f"HAProxy does not answer: see 'systemctl status {names.haproxy}'")
    elif objection := find_objection(worker, worker.route):
        problems.append(f"{objection}, so clients are refused")
    if settings.budget and not is_answering(console):
        problems.append(f"PgBouncer does not answer: see 'systemctl status {names.pgbouncer}'")
    if problems or Path(names.pause_mark).exists():
        return problems
    with ThreadPoolExecutor() as pool:
        errors = zip(settings.ports, pool.map(partial(try_login, names, settings), settings.ports), strict=True)
    problems = [f"a login and a query on port {port} fail: {error}" for port, error in errors if error]
    if not is_confirmed_soon(names):
        problems.append("no role check confirms the primary, so clients are sent to the last primary")
    return problems


def report_problems(names: ProxyNames, settings: Settings, console: Session) -> None:
    """Print a line for each problem."""
    problems = find_problems(names, settings, console)
    if subprocess.run(["systemctl", "is-active", "--quiet", names.watch], check=False).returncode:
        problems.append(f"it would not follow a failover: run 'systemctl start {names.watch}'")
    sys.stdout.writelines(f"the proxy of {names.instance}: {problem}\n" for problem in problems)


def read_settings(names: ProxyNames) -> Settings:
    """Return the settings of the instance's proxy."""
    return Settings(**json.loads(Path(names.find_config("settings.json")).read_text(encoding="utf-8")))


def open_console(names: ProxyNames, port: int) -> Session:
    """Return a session with PgBouncer's console, which connects when it is first used."""
    return Session(names.console, port, "proxy-control", CONSOLE)


def prepare_start(names: ProxyNames, settings: Settings) -> None:
    """Prepare the machine for a start or a reload of HAProxy, which also precedes PgBouncer's start."""
    prepare_route(names, settings)
    hold_connections(names, settings, ())  # HAProxy may take over the port of a stopped PgBouncer
    if settings.vips:  # both listen on the VIP while another node has it
        NONLOCAL_BIND.write_text("1\n", encoding="utf-8")


def run_drain_verb(names: ProxyNames, settings: Settings, verb: str) -> str:
    """Run a step of a drain, and return the error, or nothing.

    ``drain`` is for all ports, and ``stop`` for PgBouncer's port. ``release`` then moves the VIP to another node, and
    ``admit`` ends the drain.
    """
    ports = settings.ports
    if verb == "admit":
        Path(names.release_mark).unlink(missing_ok=True)
        hold_connections(names, settings, ())
        return ""
    if verb == "release":
        hold_connections(names, settings, ports)
        has_left = release_vip(names, settings.vips)
        hold_connections(names, settings, ports)  # until the clients know the VIP's new node
        return "" if has_left else f"no other proxy has taken {' or '.join(settings.vips)}"
    if verb == "stop" and not os.environ.get("MAINPID"):  # systemd also calls this after PgBouncer has exited
        return ""
    is_drained = drain_pooler(names, settings, ports if verb == "drain" else ())
    return "" if is_drained else f"a transaction outlasted {settings.pause_s} s"


def main() -> int:
    """Run ``INSTANCE PORT VERB`` on a proxy machine, and return the exit status.

    ``PAUSE_VERBS`` and ``resume`` control PgBouncer. ``prepare`` and ``watch``
    route HAProxy to the primary. ``DRAIN_VERBS`` free the proxy of its clients. Any other verb prints its problems.
    """
    instance, port, verb = sys.argv[1:]
    names, is_done = ProxyNames(instance), True
    if verb in DRAIN_VERBS:
        problem = run_drain_verb(names, read_settings(names), verb)
        sys.stderr.write(problem and f"{problem}\n")
        return int(bool(problem))
    console = open_console(names, int(port))
    if verb in PAUSE_VERBS:
        is_done = run_pause_verb(names, int(port), verb)
    elif verb == "watch":
        watch_haproxy(names, read_settings(names), console)
    elif verb == "prepare":
        prepare_start(names, read_settings(names))
    elif verb == "resume":
        let_pools_grow(console, read_settings(names))  # ``pause`` may have been killed
        is_done = resume_clients(console)
    else:
        report_problems(names, read_settings(names), console)
    if not is_done:
        sys.stderr.write(f"{verb}: PgBouncer did not do it: see 'journalctl -u {names.pgbouncer}'\n")
    return int(not is_done)
