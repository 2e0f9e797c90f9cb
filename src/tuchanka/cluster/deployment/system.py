"""What every machine has, whatever its part: names, addresses, time, locale, SSH."""

from collections.abc import Iterator, Sequence
from functools import partial
from ipaddress import IPv4Address, IPv4Network

from tuchanka.base.files import File
from tuchanka.machines.base import SECOND_CARD
from tuchanka.machines.providers import registry
from tuchanka.services.claims import OwnedPath, Port
from tuchanka.services.templating import fill
from tuchanka.topology.links import (
    find_client_address,
    find_client_subnet,
    find_own_subnet,
    find_second_address,
    list_client_subnets,
)
from tuchanka.topology.types import AnyMachine, Topology

ENABLE = "SYSTEMCTL_SKIP_SYSV=1 systemctl enable --no-reload --quiet"
"""The shell's way to have units start on boot.

Without the variable it would also maintain the unused init scripts: that takes ten times as long.
"""
SECOND_LINK = "/etc/systemd/network/11-tuchanka-client.network"
BEYOND_GATEWAY = "192.0.2.0/24"
"""A route to this unused network (RFC 5737) makes the lab's own address the client network's gateway."""
CHRONY = "/etc/chrony/chrony.conf"
# systemd makes it a link to /etc/locale.conf at each boot (Debian's tmpfiles.d/debian.conf).
NOT_KEPT = "/etc/default/locale"
CHRONY_UNIT = "/etc/systemd/system/chrony.service.d/tuchanka.conf"

_fill = partial(fill, "tuchanka.cluster.deployment")


def system_files(topology: Topology, machine: AnyMachine) -> dict[str, File]:
    """Return path → file of what doesn't depend on the machine's part in a cluster.

    All of it is its owner's on a server.

    Raises:
        TopologyError: there is no such provider.
    """
    if not topology.environment.owns_machines:
        return {}
    kind, subnet = registry.kind(topology.provider), find_own_subnet(topology, machine)
    # Debian's unit wants the right to set the clock. A machine without it only measures (chronyd(8), -x).
    unit = {} if kind.sets_clock else {CHRONY_UNIT: File("[Unit]\nConditionCapability=\n")}
    routed = [other for other in topology.subnets if other != topology.subnet_of(machine.name)]
    link = _render_link(topology, kind.card(machine), machine.address, subnet, routed)
    return unit | {
        **_render_second_link(topology, machine),
        "/etc/hostname": File(f"{machine.name}\n"),
        "/etc/hosts": File(hosts(topology)),
        "/etc/systemd/network/10-tuchanka.network": File(link),
        CHRONY: File(chrony(topology, machine)),
        "/etc/default/chrony": File(f'DAEMON_OPTS="-F 1{"" if kind.sets_clock else " -x"}"\n'),
        NOT_KEPT: File(f"LANG={topology.locale}\n"),
        "/etc/locale.gen": File(locale_gen(topology.locale)),
        "/etc/timezone": File(f"{topology.timezone}\n"),
        "/etc/ssh/sshd_config.d/tuchanka.conf": File(_fill("sshd.j2")),
    }


def _render_link(
    topology: Topology, card: str, address: IPv4Address, subnet: IPv4Network, routed: Sequence[object]
) -> str:
    own, gateway = f"{address}/{subnet.prefixlen}", topology.network.find_gateway(subnet)
    return _fill("network.j2", card=card, address=own, gateway=gateway, routed=routed, domain=topology.domain)


def _render_second_link(topology: Topology, machine: AnyMachine) -> dict[str, File]:
    if not (address := find_second_address(machine)):
        return {}
    subnet = find_client_subnet(topology, machine.name)
    text = _render_link(topology, f"Name={SECOND_CARD}", address, subnet, [BEYOND_GATEWAY])
    return {SECOND_LINK: File(f"{text}\n[Link]\nRequiredForOnline=no\n")}


def list_system_ports(topology: Topology) -> Iterator[Port]:
    """Yield the ports of a lab machine's system; those of a server are its owner's."""
    if topology.environment.owns_machines:
        yield Port(22, "sshd")
        yield Port(123, "chrony", tuple(machine.name for machine in topology.machines), protocol="udp")
        yield Port(323, "chrony", protocol="udp", bind="loopback")


def list_system_paths(topology: Topology) -> Iterator[OwnedPath]:
    """Yield the paths of a lab machine's system that are not rendered."""
    if topology.environment.owns_machines:
        yield OwnedPath("/etc/ssh/ssh_host_ed25519_key*", "the machine's SSH key")
        yield OwnedPath("/root/.ssh/authorized_keys", "the keys that may log in")
        yield from (OwnedPath(path, "a setting of the machine") for path in ("/etc/localtime", "/etc/locale.conf"))


def hosts(topology: Topology, *, for_clients: bool = False) -> str:
    """Return /etc/hosts: every machine and every VIP of the lab, with and without the domain."""
    machines = [(find_client_address(host) if for_clients else host.address, host.name) for host in topology.machines]
    vips = [(vip.address, vip.name) for c in topology.clusters for i in c.instances for vip in i.vips]
    return _fill("hosts.j2", domain=topology.domain, machines=machines, vips=vips)


def locale_gen(locale: str) -> str:
    """Return /etc/locale.gen; the C locales need no generating (locale-gen(8))."""
    if locale.split(".", maxsplit=1)[0] in {"C", "POSIX"}:
        return "# the C locales are built in\n"
    return f"{locale} {locale.partition('.')[2] or 'ISO-8859-1'}\n"


def chrony(topology: Topology, machine: AnyMachine) -> str:
    """Return chrony.conf: the witness serves the lab; without it the nodes of a cluster agree among themselves.

    A machine for services has no peers: it follows the witness, or else the nodes of the first cluster.

    Source: chrony.conf(5), ``local stratum … orphan``: of the servers that have lost every source, the one with the
    smallest reference ID serves the others; all of them must name each other as sources.
    """
    witness = topology.witness
    is_witness = witness is not None and machine.name == witness.name
    if topology.is_node(machine.name):
        others = [node for node in topology.cluster_of(machine.name).nodes if node.name != machine.name]
    else:
        others = [] if witness else list(topology.clusters[0].nodes)
    subnets = (*topology.subnets, *list_client_subnets(topology))
    return _fill("chrony.j2", is_witness=is_witness, witness=witness, others=others, subnets=subnets)
