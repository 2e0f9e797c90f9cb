"""Serves a VIP's new address beside its old address, and ends the sessions at an address that is given up.

A stack can't keep two addresses for one VIP. So a node gets the new address as an *interim address* until its stack
has it: with the prefix /32, which the stack takes for another address, and with a lifetime, after which the kernel
removes it even if ``apply`` is killed. The refusal of new connections expires in the same way.
"""

import re
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import Path

from tuchanka.base.quoting import literal
from tuchanka.base.waiting import paced, together, wait_until
from tuchanka.machines.base import Node
from tuchanka.manage.apply.transition import READY_S, SEE_STATUS
from tuchanka.node.postgres.psql import psql
from tuchanka.topology.instance import Instance

DRAIN_S, SWITCH_S = 30, 45
"""The time for transactions at an old address, and for the stack to change a VIP after that."""
GAP_S = 15
"""The time for the stack to start a new address after the interim address was removed."""
INTERIM_PREFIX = 32
ANNOUNCE = Path(__file__).with_name("announce_address.pl").read_text(encoding="utf-8")
OLD_TABLE, NEW_TABLE = "table inet tuchanka-old-vips", "table inet tuchanka-new-vips"
REFUSE = """\
{{
    set endpoints {{ type ipv4_addr . inet_service; flags timeout; elements = {{ {elements} }}; }}
    chain input {{
        type filter hook input priority filter - 1;
        ip daddr . tcp dport @endpoints tcp flags & (syn | ack) == syn reject with tcp reset
    }}
}}
"""
# This chain comes before the resets of vips.nft.
DELAY = """\
{{
    set addresses {{ type ipv4_addr; flags timeout; elements = {{ {elements} }}; }}
    chain prerouting {{
        type filter hook prerouting priority filter - 1;
        ip daddr @addresses fib daddr type != local drop
    }}
}}
"""
# Only Pacemaker's nodes are sure to have nft.
LOAD_RULES = "! command -v nft > /dev/null || nft --file -"
# A WAL sender is never idle.
END_SESSIONS = """\
select pg_terminate_backend(pid) from pg_stat_activity where host(client_addr) || ':' || client_port in ({peers})
 and ({at_once} or state = 'idle' or backend_type = 'walsender');
"""


@dataclass(frozen=True, slots=True)
class Placement:
    """An address on the ``interface`` of a ``node``, with the length of its ``prefix``."""

    node: str
    interface: str
    prefix: int

    @property
    def is_interim(self) -> bool:
        """Whether ``apply`` has put the address there, and not the stack."""
        return self.prefix == INTERIM_PREFIX


async def locate_address(nodes: Sequence[Node], address: IPv4Address) -> list[Placement]:
    """Return where these nodes have the address."""
    shown = await together(
        *(node.run(["ip", "-4", "-oneline", "address", "show", "to", str(address)]) for node in nodes)
    )
    return [
        Placement(node.name, interface, int(prefix))
        for node, done in zip(nodes, shown, strict=True)
        for interface, prefix in re.findall(r"^\d+: ([^\s@]+)\S*\s+inet [\d.]+/(\d+)", done.stdout, re.MULTILINE)
    ]


def choose_interim_place(old: Collection[Placement], new: Collection[Placement]) -> Placement | None:
    """Return where the interim address belongs, given the places of a VIP's ``old`` and ``new`` address. Pure.

    That is beside the old address. There is no place if the stack has the new address, or if two nodes have the old.
    """
    holders = [place for place in old if not place.is_interim]
    if len(holders) != 1 or not all(place.is_interim for place in new):
        return None
    return Placement(holders[0].node, holders[0].interface, INTERIM_PREFIX)


async def serve_interim_address(nodes: Sequence[Node], old: IPv4Address, new: IPv4Address, seconds: float) -> None:
    """Serve the address ``new`` for ``seconds`` on the node that has ``old``, unless the stack serves it already."""
    places = await locate_address(nodes, new)
    wanted = choose_interim_place(await locate_address(nodes, old), places)
    await _remove_address(nodes, new, [place for place in places if place.is_interim and place != wanted])
    if wanted:
        lifetime = f"{paced(seconds):.0f}"
        add = ["ip", "address", "replace", f"{new}/{wanted.prefix}", "dev", wanted.interface]
        holder = next(node for node in nodes if node.name == wanted.node)
        await holder.run([*add, "valid_lft", lifetime, "preferred_lft", lifetime])
        await holder.run(["perl", "-e", ANNOUNCE, wanted.interface, str(new)])


async def remove_interim_address(nodes: Sequence[Node], new: IPv4Address) -> None:
    """Remove a VIP's ``new`` address from the nodes, except where the stack has put it."""
    await _remove_address(nodes, new, [place for place in await locate_address(nodes, new) if place.is_interim])


async def end_interim_address(nodes: Sequence[Node], new: IPv4Address) -> None:
    """Wait until the stack has put a VIP's ``new`` address on a node, and remove the interim address."""

    async def is_placed() -> bool:
        return not all(place.is_interim for place in await locate_address(nodes, new))

    await wait_until(
        is_placed, deadline_s=READY_S, interval_s=0.5, what=f"the start of the VIP {new}", hint=SEE_STATUS
    )
    await remove_interim_address(nodes, new)


async def release_address(nodes: Sequence[Node], instance: Instance, old: IPv4Address) -> None:
    """Remove an address that the stack has given up from the instance's nodes, and end the sessions that are left."""
    await _remove_address(nodes, old, await locate_address(nodes, old))
    for node in nodes:
        await _end_sessions(node, instance, await _list_peers(node, instance, old), at_once=True)


async def _remove_address(nodes: Sequence[Node], address: IPv4Address, places: Collection[Placement]) -> None:
    """Remove the address from these places on the nodes, unless it has expired or its stack has just removed it."""
    script = 'ip address del "$0" dev "$1" || ! ip -4 -oneline address show dev "$1" | grep -F " $0 "'
    for node in nodes:
        for place in (place for place in places if place.node == node.name):
            await node.run(["sh", "-c", script, f"{address}/{place.prefix}", place.interface])


async def refuse_connections(nodes: Sequence[Node], ports: Collection[tuple[IPv4Address, int]], seconds: int) -> None:
    """For ``seconds``, have the nodes reset new connections to these addresses and ports, and to no others."""
    await _load_table(nodes, OLD_TABLE, REFUSE, [f"{address} . {port}" for address, port in ports], seconds)


async def delay_packets(nodes: Sequence[Node], vips: Collection[IPv4Address]) -> None:
    """For ``GAP_S``, have each node drop the packets for those of these addresses that it lacks, and for no others.

    TCP repeats them, so connections outlast the time in which no node has their address.
    """
    await _load_table(nodes, NEW_TABLE, DELAY, [*map(str, vips)], GAP_S)


async def _load_table(nodes: Sequence[Node], table: str, body: str, elements: Sequence[str], seconds: int) -> None:
    """Replace a table of nftables, whose ``elements`` expire after ``seconds``; without any, delete the table."""
    rules = f"{table}\ndelete {table}\n"
    if elements:
        expiring = ", ".join(f"{element} timeout {paced(seconds):.0f}s" for element in elements)
        rules += f"{table} {body.format(elements=expiring)}"
    await together(*(node.run(["sh", "-ec", LOAD_RULES, "nft"], stdin=rules.encode()) for node in nodes))


async def drain_address(node: Node, instance: Instance, old: IPv4Address) -> None:
    """End each session that a server now has at the address ``old``: after its transaction, or after ``DRAIN_S``.

    The clients learn of that only while the node has the address. Later, they would wait for their own timeouts.
    """
    peers, end = await _list_peers(node, instance, old), time.monotonic() + DRAIN_S

    async def is_drained() -> bool:
        await _end_sessions(node, instance, peers, at_once=time.monotonic() > end)
        peers.intersection_update(await _list_peers(node, instance, old))
        return not peers

    what = f"the end of the sessions at {old} on {node.name}"
    await wait_until(is_drained, deadline_s=DRAIN_S + READY_S, interval_s=0.05, what=what, hint=SEE_STATUS)


async def _list_peers(node: Node, instance: Instance, address: IPv4Address) -> set[str]:
    """Return ADDRESS:PORT of each client that is connected to the instance's server on a node through the address."""
    done = await node.run(["ss", "-4Htn", "state", "established", "src", f"{address}:{instance.port}"])
    return {line.split()[-1] for line in done.stdout.splitlines()}


async def _end_sessions(node: Node, instance: Instance, peers: Collection[str], *, at_once: bool) -> None:
    """End the sessions of the clients at these ADDRESS:PORT that are outside a transaction, or ``at_once`` all."""
    if peers:
        query = END_SESSIONS.format(at_once=at_once, peers=", ".join(map(literal, sorted(peers))))
        await psql(node, instance.port, query, programs=instance.paths.programs)
