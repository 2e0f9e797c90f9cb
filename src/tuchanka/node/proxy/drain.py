"""Frees a proxy of its clients before it stops, without breaking a transaction.

New connections are held back by the kernel, which admits them again by itself when this program has ended.
"""

import subprocess
import time
from collections.abc import Collection, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from tuchanka.node.proxy.names import NFT_S, ProxyNames, Settings
from tuchanka.node.proxy.pools import send_pause
from tuchanka.node.session import CONSOLE, Session

HOLD_S, RENEW_S, LOOK_EVERY_S = 5, 1.0, 0.02
ACCEPT_S = 0.1
"""For a handshake that has begun before the connections were held back."""
LEAVE_S = 0.4
"""A client that has just connected gets this long to begin its transaction."""
IDLE_S = 0.7
"""Then clients are closed while they are idle, which pools notice without an error. PgBouncer looks every 0.33 s."""
AT_ONCE = "0.001"
"""A value for PgBouncer's timeouts; 0 would turn them off."""


def render_hold(names: ProxyNames, settings: Settings, ports: Collection[int]) -> str:
    """Return the script for nft that holds back new connections to ``ports`` for ``HOLD_S``. Pure.

    At the machine's address they are refused, so that clients try the next proxy. At the VIP they get no answer, so
    that TCP repeats them until the VIP has moved; that chain comes before the resets of ``vips.nft``.
    """
    table = f"table ip {names.drain_table}"
    script = f"{table}\ndelete {table}\n"
    if not ports:
        return script
    elements = ", ".join(f"{port} timeout {HOLD_S}s" for port in ports)
    is_new = "tcp dport @held tcp flags & (syn | ack) == syn"
    refuse = f"ip daddr {settings.address} {is_new} reject with tcp reset"
    parts = [
        f"set held {{ type inet_service; flags timeout; elements = {{ {elements} }}; }}",
        f"chain input {{ type filter hook input priority -10; {refuse}; }}",
    ]
    if settings.vips:
        drop = f"ip daddr {{ {', '.join(settings.vips)} }} {is_new} drop"
        parts.append(f"chain prerouting {{ type filter hook prerouting priority -10; {drop}; }}")
    return f"{script}{table} {{ {'; '.join(parts)}; }}\n"


def hold_connections(names: ProxyNames, settings: Settings, ports: Collection[int]) -> None:
    """Hold back new connections to these ports for ``HOLD_S``, and admit those to the proxy's other ports."""
    script = render_hold(names, settings, ports)
    subprocess.run(["/usr/sbin/nft", "-f", "-"], input=script, encoding="utf-8", timeout=NFT_S, check=True)


def find_pooler_port(names: ProxyNames) -> int | None:
    """Return the port of the running PgBouncer, which may be older than the settings; ``None`` if none runs."""
    ports = (path.suffix[1:] for path in Path(names.console).glob(".s.PGSQL.*"))
    return next((int(port) for port in ports if port.isdecimal()), None)


def count_clients(console: Session) -> int:
    """Return the number of PgBouncer's clients, except those of its console; 0 if it does not answer."""
    return sum(client["database"] != "pgbouncer" for client in console.ask_table("SHOW CLIENTS"))


@contextmanager
def set_parameter(console: Session, name: str, value: str) -> Iterator[None]:
    """Give a parameter of PgBouncer a value during the block, unless PgBouncer does not answer."""
    before = next((row["value"] for row in console.ask_table("SHOW CONFIG") if row["key"] == name), "")
    try:
        if before:
            console.ask(f"SET {name} = '{value}'")
        yield
    finally:
        if before:
            console.ask(f"SET {name} = '{before}'")


def expire_sessions(console: Session) -> None:
    """Mark the server connections of session pools, so that ``server_fast_close`` closes each while it is idle."""
    pools = console.ask_table("SHOW POOLS")
    for database in {pool["database"] for pool in pools if pool["pool_mode"] == "session"}:
        console.ask(f'RECONNECT "{database}"')


def drain_pooler(names: ProxyNames, settings: Settings, other_ports: Collection[int] = ()) -> bool:
    """Close PgBouncer's clients between their transactions, and say whether all were gone within ``pause_s``.

    New connections to PgBouncer and to the ``other_ports`` are held back meanwhile, and for ``HOLD_S`` afterwards.
    """
    port = find_pooler_port(names)
    ports = {*other_ports, port} if port else {*other_ports}
    hold_connections(names, settings, ports)
    if not port:
        return True
    console, renewed_at = Session(names.console, port, "proxy-drain", CONSOLE), time.monotonic()

    def wait_for_clients(seconds: float) -> bool:
        nonlocal renewed_at
        end = time.monotonic() + seconds
        while (clients := count_clients(console)) and time.monotonic() < end:
            time.sleep(LOOK_EVERY_S)
            if time.monotonic() > renewed_at + RENEW_S:
                hold_connections(names, settings, ports)
                renewed_at = time.monotonic()
        return not clients

    with closing(console):
        time.sleep(ACCEPT_S)
        if wait_for_clients(LEAVE_S):
            return True
        with set_parameter(console, "client_idle_timeout", AT_ONCE):
            if wait_for_clients(IDLE_S):
                return True
            # The others have a session or are never idle. A pause makes each wait before its next transaction.
            pausing = Session(names.console, port, "proxy-drain", CONSOLE)
            with (
                closing(pausing),
                set_parameter(console, "query_wait_timeout", AT_ONCE),
                set_parameter(console, "server_fast_close", "1"),
            ):
                try:
                    if not send_pause(pausing, console, settings):
                        return False
                    expire_sessions(console)
                    return wait_for_clients(settings.pause_s)
                finally:
                    console.ask("RESUME")
