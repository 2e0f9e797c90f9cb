"""Reads from servers what their first topology needs. Nothing on them is changed."""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Interface

from tuchanka.base.errors import DeploymentError, Problem
from tuchanka.base.sections import read_sections, side_by_side
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.deployment.shared_state import STATE
from tuchanka.machines.servers import server
from tuchanka.machines.systems.releases import Release, read_release
from tuchanka.manage.apply.planning import systems
from tuchanka.manage.apply.planning.bare import LOOK_S, inspect_bare_server
from tuchanka.manage.apply.planning.model import Plan, refuse_first
from tuchanka.postgres.single_server import find_ports
from tuchanka.topology.types import Topology

SECTIONS = {"name": "uname -n", "addresses": "ip -4 -oneline address show up scope global", "state": f"ls {STATE}"}
ADDRESS_LINE = re.compile(r"^\d+: (\S+)\s+inet ([\d./]+)(.*)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Address:
    """An address of a network device; ``flags`` are words of ip-address(8), such as ``secondary``."""

    device: str
    interface: IPv4Interface
    flags: frozenset[str]


@dataclass(frozen=True, slots=True)
class ServerFacts:
    """What a server has shown; ``host`` is its name for SSH."""

    host: str
    hostname: str
    release: Release
    addresses: tuple[Address, ...]
    postgres_ports: tuple[int, ...] = ()
    is_deployed: bool = False


def parse_addresses(text: str) -> tuple[Address, ...]:
    """Read the output of ``ip -oneline address``. Pure."""
    lines = ADDRESS_LINE.findall(text)
    return tuple(Address(device, IPv4Interface(cidr), frozenset(rest.split())) for device, cidr, rest in lines)


async def read_servers(hosts: Sequence[str], config: str | None) -> Sequence[ServerFacts]:
    """Return the facts of each server, or raise ``TuchankaError`` if a server can't be read."""
    return await together(*(_read_server(host, config) for host in hosts))


async def _read_server(host: str, config: str | None) -> ServerFacts:
    """Read a server's name, OS, addresses and PostgreSQL ports by SSH; raise ``DeploymentError`` if it is unfit.

    ``config`` is the path of an SSH configuration file.
    """
    machine = server(host, host, config)
    release = await read_release(machine)
    refuse_first(*systems.check_prerequisites(host, release))
    shown = read_sections((await machine.run(["sh", "-c", side_by_side(SECTIONS)], timeout=LOOK_S)).stdout)
    if shown.keys() != SECTIONS.keys():
        raise DeploymentError("cannot be inspected", where=host, hint="check the free space in the server's /tmp")
    addresses, ports = parse_addresses(shown["addresses"]), tuple(await find_ports(machine))
    return ServerFacts(host, shown["name"], release, addresses, ports, is_deployed=bool(shown["state"]))


async def find_obstacles(topology: Topology, releases: dict[str, Release]) -> list[Problem]:
    """Return why ``apply`` would refuse the servers of a topology that has one cluster with one instance.

    ``releases`` has each server's operating system. Packages and firewalls can't be tested without a change.
    """
    (cluster,) = topology.clusters
    (instance,) = cluster.instances
    topology = replace(topology, family=releases[instance.home].family or topology.family)
    if unfit := list(systems.find_obstacles(topology, releases, Plan(bare=tuple(releases), new=(cluster.name,)))):
        return unfit

    async def inspect(name: str) -> list[Problem]:
        vips = instance.vips if name == instance.home else ()
        obstacles, _ = await inspect_bare_server(Servers(topology), name, vips, ours=False, known=False)
        return obstacles

    return [obstacle for problems in await together(*map(inspect, releases)) for obstacle in problems]
