"""Has the kernel lead PgBouncer's connections past HAProxy, straight to a confirmed primary.

PgBouncer always connects to HAProxy's ``POOLER_ADDRESS``, because a change of its configuration makes a login in
progress fail (see ``holding``). nftables translates only the first SYN of a connection. If the primary does not
accept it, TCP repeats it after a second, and that SYN reaches HAProxy. So does every SYN while there is no bypass.

Sources: nft(8), libnftables(3), ss(8).
"""

import ctypes
import math
import socket
import subprocess
import sys
import time
import zlib
from collections.abc import Collection

from tuchanka.node.proxy.haproxy import NO_NODE, POOLER, Worker, tell_haproxy
from tuchanka.node.proxy.names import NFT_S, POOLER_ADDRESS, ProxyNames, Settings

LEASE_S, RENEW_S = 3, 1.0
"""The kernel closes a bypass that the watch does not renew."""
RECYCLE_S = 60.0
"""For so long, PgBouncer replaces its connections early if some lead through HAProxy. A session may keep its own."""
TRANSLATE = "type nat hook output priority -100"


class BypassError(Exception):
    """The machine lacks something that the bypass needs."""


def render_table(settings: Settings) -> str:
    """Return the table's content, with ``PRIMARY`` in place of the name of the map that opens the bypass. Pure.

    A repeated SYN can go elsewhere because the kernel forgets the translation within a second, and because PgBouncer
    gets no refusal. A firewall on this machine that rejects the SYN leaves the translation in the state ``close``.
    """
    return f"""
        map PRIMARY {{ type ipv4_addr : ipv4_addr; flags timeout; }}
        set tried {{ type inet_service; size 65535; flags dynamic, timeout; timeout 8s; }}
        ct timeout one_syn {{ protocol tcp; l3proto ip; policy = {{ syn_sent: 1, close: 1 }}; }}
        chain first_syn {{
            ct count over {settings.budget - 1} tcp sport != @tried add @tried {{ tcp sport }} drop
            tcp sport @tried return
            add @tried {{ tcp sport }} ct timeout set "one_syn"
            meta l4proto tcp dnat to ip saddr map @PRIMARY : {settings.server_port}
        }}
        chain output {{
            {TRANSLATE}
            ip daddr {POOLER_ADDRESS} tcp dport {settings.port} tcp flags & (syn | ack) == syn jump first_syn
        }}
        chain refusal {{ ct original ip daddr {POOLER_ADDRESS} ct status & (dnat | assured) == dnat drop; }}
        chain input {{
            type filter hook input priority -20
            tcp flags & rst == rst jump refusal
            ip protocol icmp jump refusal
        }}
    """


class Nftables:
    """A connection to the kernel's nftables; a table with the flag ``owner`` lasts as long as this process."""

    def __init__(self) -> None:
        self._library = library = ctypes.CDLL("libnftables.so.1")
        library.nft_ctx_new.restype, library.nft_ctx_get_error_buffer.restype = ctypes.c_void_p, ctypes.c_char_p
        self._context = ctypes.c_void_p(library.nft_ctx_new(0))
        library.nft_ctx_buffer_error(self._context)

    def run(self, script: str) -> None:
        """Run a script as one transaction, or raise ``BypassError``."""
        if self._library.nft_run_cmd_from_buffer(self._context, script.encode()):
            said = self._library.nft_ctx_get_error_buffer(self._context).decode(errors="replace")
            raise BypassError("nft: " + said.partition("\n")[0])


def run_tool(*argv: str) -> str:
    """Return the output of ``ip`` or ``ss``, or raise ``BypassError``."""
    done = subprocess.run(argv, capture_output=True, encoding="utf-8", timeout=NFT_S, check=False)
    if done.returncode:
        raise BypassError(f"{argv[0]}: " + done.stderr.partition("\n")[0])
    return done.stdout


def kill_sockets(target: str, ports: Collection[str]) -> None:
    """Abort the connections from these local ports to ``target``, also if its machine is dead."""
    if ports:
        run_tool("ss", "--kill", "-Htn", f"dst {target} ( {' or '.join(f'sport = :{port}' for port in ports)} )")


def check_socket_kill() -> None:
    """Raise ``BypassError`` unless the kernel aborts sockets; ``ss`` reports no error for that."""
    with (
        socket.create_server((POOLER_ADDRESS, 0)) as server,
        socket.create_connection(server.getsockname()) as client,
    ):
        kill_sockets(f"{POOLER_ADDRESS}:{server.getsockname()[1]}", [str(client.getsockname()[1])])
        if not client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise BypassError("the kernel lacks CONFIG_INET_DIAG_DESTROY")


def set_source(source: str) -> None:
    """Give connections to ``POOLER_ADDRESS`` the source in pg_hba.conf; 127.0.0.1 can't leave the machine."""
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect((POOLER_ADDRESS, 1))  # sends nothing
        if probe.getsockname()[0] != source:
            run_tool("ip", "route", "replace", "local", POOLER_ADDRESS, "dev", "lo", "src", source)


def list_bypassing(target: str) -> dict[str, str]:
    """Return local port → TCP state for the connections to ``target`` whose other end is not HAProxy's socket."""
    listed = run_tool("ss", "-Htn", "state", "connected", "exclude", "time-wait", f"dst {target} or src {target}")
    sockets = [(fields[0], fields[3], fields[4]) for fields in map(str.split, listed.splitlines())]
    relayed = {peer for _, local, peer in sockets if local == target}
    return {
        local.rpartition(":")[2]: state for state, local, peer in sockets if peer == target and local not in relayed
    }


class Bypass:
    """Keeps the bypass open while one node passes the role check, and ends the connections to a former primary.

    ``last`` is the node in the route's file, to which the connections of an earlier watch lead.
    """

    def __init__(self, names: ProxyNames, settings: Settings, last: str) -> None:
        self._names, self._settings, self._route = names, settings, last
        self._target, self._table = f"{POOLER_ADDRESS}:{settings.port}", f"ip {names.bypass_table}"
        self._nftables: Nftables | None = None
        self._address, self._problem, self._is_limit_due = "", "", True
        self._weighted: tuple[tuple[str, str], ...] = ()
        self._renewed_at = self._relayed_at = -math.inf
        self._relayed, self._connecting = 0, set[str]()
        try:
            check_socket_kill()
            nftables = Nftables()
            # Open connections are translated only while some table has a NAT rule. No reload of the firewall deletes
            # this table, and the other table outlasts the watch.
            rule = "tcp dport 0 dnat to 127.0.0.1"
            nftables.run(f"table {self._table}-owned {{ flags owner; chain output {{ {TRANSLATE}; {rule}; }}; }}")
            self._nftables = nftables
        except (BypassError, OSError) as error:
            self._report(str(error))

    @property
    def should_recycle(self) -> bool:
        """Whether PgBouncer should replace its connections, because some still lead through HAProxy."""
        is_open = bool(self._address) and not self._problem
        return is_open and self._relayed > 0 and time.monotonic() < self._relayed_at + RECYCLE_S

    def steer(self, worker: Worker, route: str) -> None:
        """Lead new connections to the node ``route`` if it is confirmed, and end those that lead to another node."""
        if not self._nftables:
            return
        if self._route not in {route, NO_NODE}:
            self._lead_to(self._nftables, "")
            self._end_connections(list_bypassing(self._target))
        elif self._connecting:
            states = list_bypassing(self._target)
            self._end_connections({port: states[port] for port in self._connecting & states.keys()})
        if worker.relayed > self._relayed or not self._address:
            self._relayed_at = time.monotonic()
        if worker.weighted != self._weighted:  # a new limit makes a server take HAProxy's queue; a weight does not
            self._is_limit_due = True
        self._route, self._relayed, self._weighted = route, worker.relayed, worker.weighted
        address = self._settings.nodes[route] if worker.primaries == [route] else ""
        if address != self._address or time.monotonic() > self._renewed_at + RENEW_S:
            self._lead_to(self._nftables, address)

    def share_budget(self, wanted: int) -> None:
        """While PgBouncer wants its whole budget, let HAProxy pass on only what the bypass leaves of it.

        The kernel drops the first SYN of such a connection, which gives the watch a second to do this. The limit is
        that of the servers, because HAProxy 2.6.12 can abort at ``set maxconn frontend``.
        """
        budget = self._settings.budget
        is_crowded = wanted >= budget
        was_due, self._is_limit_due = self._is_limit_due, is_crowded
        if self._nftables and (was_due or is_crowded):
            used = [*list_bypassing(self._target).values()].count("ESTAB") if is_crowded else 0
            left = max(budget - used, 1)  # 0 would mean no limit
            commands = (f"set maxconn server {POOLER}/{node} {left}" for node in self._settings.nodes)
            tell_haproxy(self._names.status_socket, "; ".join(commands))

    def _end_connections(self, states: dict[str, str]) -> None:
        """End these connections. An unanswered SYN is only watched, because its repetition goes to HAProxy."""
        if states:  # a list is no snapshot, so the first may lack HAProxy's end of a new connection
            states = {port: states[port] for port in states.keys() & list_bypassing(self._target).keys()}
        self._connecting = {port for port, state in states.items() if state == "SYN-SENT"}
        kill_sockets(self._target, states.keys() - self._connecting)

    def _lead_to(self, nftables: Nftables, address: str) -> None:
        """Open the bypass to ``address`` for ``LEASE_S``, or close it if that is empty."""
        table, content, source = self._table, render_table(self._settings), self._settings.source
        name = f"primary_{zlib.crc32(content.encode()):x}"  # so that a table with other rules is replaced
        change = f"flush map {table} {name}\n"
        if address:
            change += f"add element {table} {name} {{ {source} timeout {LEASE_S}s : {address} }}\n"
        self._address, self._renewed_at = address, time.monotonic()
        try:
            try:
                nftables.run(change)
            except BypassError:  # only then, because a new table has not counted the open connections
                content = content.replace("PRIMARY", name)
                nftables.run(f"table {table}\ndelete table {table}\ntable {table} {{{content}}}\n")
                nftables.run(change)
            set_source(source)
        except BypassError as error:
            self._report(str(error))
        else:
            self._report("")

    def _report(self, problem: str) -> None:
        if problem != self._problem:
            slower = f"pass through HAProxy, which is slower: {problem}"
            sys.stderr.write(f"pooled connections {slower if problem else 'bypass HAProxy again'}\n")
        self._problem = problem
