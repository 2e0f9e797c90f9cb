"""The routes by which TCP reaches a machine's replication address over the client network. Pure.

Connections between nodes keep their addresses, and so survive. Pings and Corosync stay on their own network.
Sources: ip-rule(8), ip-route(8), ss(8).
"""

import shlex
from collections.abc import Collection, Iterator, Mapping

from tuchanka.node.links.decision import Device
from tuchanka.node.links.settings import LinkSettings, NetworkName

TABLE = PRIORITY = 5432
PROTOCOL, LABEL = 154, "lo:tuchanka"
"""Mark tuchanka's own routes and rules, and its address on the loopback interface."""
RETURN_ADDRESS = f"ip -4 address flush dev lo label {LABEL}"
REMOVE_DETOURS = f"ip -4 rule flush protocol {PROTOCOL}; ip -4 route flush table all protocol {PROTOCOL}"


def render_routes(settings: LinkSettings, devices: Mapping[NetworkName, Device], detours: Collection[str]) -> str:
    """Return the script for ``sh -e`` that puts exactly these detours in force; it is safe to repeat."""
    lines = [RETURN_ADDRESS]
    if "replication" not in devices:  # a network manager removes the address together with the carrier
        lines = [f"ip address replace {settings.addresses['replication']}/32 dev lo label {LABEL}"]
    client = devices.get("client")
    if not (detours and client and client.has_carrier):
        return "\n".join((*lines, REMOVE_DETOURS))
    lines += (*_list_rules(settings), *_list_routes(settings, client, detours), *_list_resets(settings, detours))
    return "\n".join(lines)


def render_vip_route(settings: LinkSettings, device: str, *, is_up: bool) -> str:
    """Return the script that keeps a route to the client subnet on the client interface, or else removes the VIPs.

    IPaddr2 finds the interface by that route. Without the route, its start fails, and its stop leaves the VIP behind.
    """
    subnet = settings.client_subnet
    if is_up:
        return f"ip -4 route flush to exact {subnet} metric {PRIORITY}"
    add = f"ip route add {subnet} dev {shlex.quote(device)} scope link protocol kernel metric {PRIORITY}"
    remove = "; ".join(f"ip address flush to {vip}" for vip in settings.vips)
    return f'[ -n "$(ip -4 route show to exact {subnet} scope link)" ] || {add} || {{ {remove}; }}'


def _list_rules(settings: LinkSettings) -> Iterator[str]:
    ends = (f"{end} {port}" for port in settings.confined_ports for end in ("sport", "dport"))
    rules = [f"priority {PRIORITY - 1} ipproto 6 {end} table main" for end in ends]
    rules.append(f"priority {PRIORITY} ipproto 6 table {TABLE}")
    yield f'if [ -z "$(ip -4 rule show table {TABLE})" ]; then ip -4 rule flush protocol {PROTOCOL}'
    yield from (f"ip -4 rule add {rule} protocol {PROTOCOL}" for rule in rules)
    yield "fi"


def _list_routes(settings: LinkSettings, client: Device, detours: Collection[str]) -> Iterator[str]:
    for name, addresses in {**settings.nodes, **settings.hosts}.items():
        if "replication" not in addresses:
            continue
        # The witness has no link watch, so only its answers to a client address take the client network.
        source = settings.addresses["replication" if name in settings.nodes else "client"]
        route = f"throw {addresses['replication']}"
        if name in detours:
            route = f"{addresses['replication']} via {addresses['client']} dev {shlex.quote(client.name)} onlink"
            route += f" src {source}"
        yield f"ip route replace {route} table {TABLE} protocol {PROTOCOL}"


def _list_resets(settings: LinkSettings, detours: Collection[str]) -> Iterator[str]:
    """End the archive's connections that the detour strands; the kernel would repeat their data for 15 minutes."""
    ports = [port for port in settings.archive_ports if port not in settings.confined_ports]
    for name in sorted(settings.hosts.keys() & {*detours}):
        ends = f"src {settings.addresses['replication']} dst {settings.hosts[name]['replication']}"
        yield from (f"ss --kill -Htn state established {ends}:{port}" for port in ports)
