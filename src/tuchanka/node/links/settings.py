"""What the link watch is told, and what it reports. Pure."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, fields
from typing import Literal, get_args

SETTINGS, RUNTIME = "/etc/tuchanka/links.json", "tuchanka-links"
REPORT = f"/run/{RUNTIME}/report"
CUT_OFF_ATTRIBUTE = "client-network-lost"
"""Pacemaker's transient attribute of a node whose primaries and VIPs should move."""
NetworkName = Literal["replication", "client"]
NETWORKS: tuple[NetworkName, ...] = get_args(NetworkName)
"""In the order of Corosync's links."""
Addresses = Mapping[NetworkName, str]


@dataclass(frozen=True, slots=True)
class LinkSettings:
    """``nodes`` are the cluster's other nodes, and ``hosts`` the further machines on the client network.

    The ``confined_ports`` never take a detour. A primary hands over after ``timeout_s``. ``patroni_ports`` are those
    of the REST APIs, which need the files ``authority`` and ``secrets``; they are ``None`` under Pacemaker.
    """

    node: str
    addresses: Addresses
    nodes: Mapping[str, Addresses]
    hosts: Mapping[str, Addresses]
    timeout_s: float
    confined_ports: Sequence[int] = ()
    data_directories: Sequence[str] = ()
    patroni_ports: Sequence[int] | None = None
    authority: str = ""
    secrets: str = ""
    vips: Sequence[str] = ()
    """The addresses of Pacemaker's IPaddr2, which are in the ``client_subnet``."""
    client_subnet: str = ""
    archive_ports: Sequence[int] = ()


@dataclass(frozen=True, slots=True)
class LinkState:
    """One node's link to one network. ``device`` is empty if no interface has the address.

    ``unreached`` are the machines that answer only on the other network, and ``detours`` those whose traffic takes
    the other network. ``silent_gateways`` have answered before. ``better_nodes`` still have a network that this node
    has lost. The cluster software does not reach the ``unjoined`` nodes over this link.
    """

    network: NetworkName
    address: str
    device: str
    has_carrier: bool
    has_answers: bool
    unreached: tuple[str, ...] = ()
    detours: tuple[str, ...] = ()
    silent_gateways: tuple[str, ...] = ()
    better_nodes: tuple[str, ...] = ()
    unjoined: tuple[str, ...] = ()

    @property
    def problem(self) -> str:
        """What is wrong with the link, in a few words; empty if it works."""
        if not self.device:
            return "no interface has the address"
        if not self.has_carrier:
            return f"{self.device} has no carrier"
        if silent := [*self.unreached, *(f"the gateway {address}" for address in self.silent_gateways)]:
            return f"no answer from {', '.join(silent)}"
        if self.unjoined:
            return f"the cluster software does not reach {', '.join(self.unjoined)}"
        return ""


def format_links(links: Sequence[LinkState]) -> str:
    """Return the text of the report."""
    return json.dumps([asdict(link) for link in links]) + "\n"


def parse_links(text: str) -> tuple[LinkState, ...]:
    """Read the report, without the members of a later release. A missing or cut-off report has no links."""
    if not text.rstrip().endswith("}]"):
        return ()
    names, links = {field.name for field in fields(LinkState)}, []
    for members in json.loads(text):
        members.update({name: tuple(value) for name, value in members.items() if isinstance(value, list)})
        links.append(LinkState(**{name: members[name] for name in names & members.keys()}))
    return tuple(links)


def is_cut_off(links: Sequence[LinkState]) -> bool:
    """Say whether a node has lost the client network, while another node has that network."""
    return any(link.better_nodes for link in links)


def lacks_clients(links: Sequence[LinkState]) -> bool:
    """Say whether clients evidently can't reach a node. The silence of one other machine is no evidence."""
    for link in (link for link in links if link.network == "client" and not link.has_answers):
        if not link.has_carrier or len(link.unreached + link.silent_gateways) > 1:
            return True
    return is_cut_off(links)
