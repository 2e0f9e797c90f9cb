"""Whether servers can take their part, found out before anything on them is changed.

What is their owner's stays so: host name, network, sshd, time, locales, /etc/hosts. Clusters use addresses alone.
"""

import asyncio
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from tuchanka.cluster.contract.configuration import Port
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.errors import DeadlineExceeded, DeploymentError, MachineError
from tuchanka.instance_paths import PGPASS
from tuchanka.machines.base import Node
from tuchanka.machines.systems import SYSTEM
from tuchanka.manage.apply.model import Obstacle
from tuchanka.manage.apply.wanted import instances_on
from tuchanka.manage.install.needs import needs_of
from tuchanka.sections import limited, read_sections, side_by_side
from tuchanka.stacks.common.port_claims import PortClaim, claims_command, read_claims
from tuchanka.topology.types import Topology, Vip
from tuchanka.waiting import paced, together

LOOK_S, KNOCK_S = 60, 10
# One corosync-qnetd serves the clusters of several deployments.
LISTENING = "ss --no-header --listening --tcp --numeric --processes | awk '!/\"corosync-qnetd\"/ { print $4 }'"
HIDES_PROCESSES = """\
findmnt --noheadings --output OPTIONS /proc | grep -q hidepid= &&
    ! setpriv --reuid=hacluster --regid=haclient --init-groups test -r /proc/1/status && echo hidden"""
LISTEN = Path(__file__).with_name("listen.pl").read_text(encoding="utf-8")
KNOCK = Path(__file__).with_name("knock.pl").read_text(encoding="utf-8")


def sections(topology: Topology, machine: str, vips: Collection[Vip]) -> dict[str, str]:
    """Return section → the shell command that shows it. Pure."""
    paths = shlex.join([*machine_files(topology, machine), *([PGPASS] if topology.is_node(machine) else [])])
    return {
        "system": f"test -d /run/systemd/system && {SYSTEM.commands.detect}",
        "addresses": "ip -4 -oneline address show | awk '{ print $4 }' | cut -d / -f 1",
        "watchdog": "ls /dev/watchdog",
        "hidepid": HIDES_PROCESSES,
        "locales": "locale -a",
        "listening": LISTENING,
        "claims": claims_command(port.number for port in needs_of(topology, machine).ports),
        "taken": needs_of(topology, machine).taken or "true",
        "files": f"set -- {paths}\n{SYSTEM.commands.find_modified}",
    } | _vip_sections(vips)


def _vip_sections(vips: Iterable[Vip]) -> dict[str, str]:
    """A host that drops pings still answers the ARP request that comes before them."""
    return {
        f"vip {vip.name}": f"ip neigh flush to {vip.address}; {{ {limited(3, f'ping -c 1 -W 1 {vip.address}')} || "
        f"ip neigh show to {vip.address} | grep lladdr; }} > /dev/null && echo answers"
        for vip in vips
    }


def _vips_in_use(machine: str, shown: Mapping[str, str]) -> Iterator[Obstacle]:
    for name in (name.partition(" ")[2] for name, answer in shown.items() if name.startswith("vip ") and answer):
        yield Obstacle(machine, f"the address of the VIP {name} is already in use", "choose a free address")


def _ports_in_use(machine: str, ports: Iterable[int], listening: str) -> Iterator[Obstacle]:
    taken = {place.rpartition(":")[2] for place in listening.split()}
    for port in (port for port in dict.fromkeys(ports) if str(port) in taken):
        yield Obstacle(
            machine, f"the port {port} is in use", "stop the program that 'ss -lntp' names, or change its port"
        )


def _claimed(machine: str, claims: Iterable[PortClaim]) -> Iterator[Obstacle]:
    yield from (Obstacle(machine, claim.problem, claim.remedy) for claim in claims)


def judge(topology: Topology, machine: str, shown: Mapping[str, str], *, ours: bool) -> Iterator[Obstacle]:
    """Yield what is in the way on a server; on one that is ``ours`` an earlier ``apply`` has left things. Pure."""
    needs, address = needs_of(topology, machine), str(topology.machine(machine).address)
    if not shown["system"]:
        yield Obstacle(machine, f"has no systemd, or no {SYSTEM.installer.name}", f"install {SYSTEM.releases}")
        return
    if address not in shown["addresses"].split():
        yield Obstacle(machine, f"no interface has the address {address}", "correct address in the topology")
    if needs.watchdog and not shown["watchdog"]:
        yield Obstacle(machine, "has no /dev/watchdog", "load the hardware watchdog's driver, also at boot")
    if topology.is_node(machine) and topology.cluster_of(machine).fencing.watchdog and shown.get("hidepid"):
        what = "/proc is mounted with hidepid, so Pacemaker would not see sbd, and the watchdog would reset the node"
        yield Obstacle(
            machine, what, "mount /proc without hidepid, or with gid= set to a group of the user hacluster"
        )
    locales = shown["locales"].replace(".utf8", ".UTF-8").split()
    if topology.is_node(machine) and topology.locale not in locales:
        yield Obstacle(
            machine, f"lacks the locale {topology.locale}", f"generate it with '{SYSTEM.commands.make_locale}'"
        )
    yield from _vips_in_use(machine, shown)
    yield from _claimed(machine, read_claims(shown["claims"]))
    if ours:
        return
    if taken := shown["taken"].splitlines():
        yield Obstacle(
            machine, f"is already in use: {taken[0]}", "run 'tuchanka adopt' to monitor an existing cluster"
        )
        return
    tcp_ports = (port.number for port in needs.ports if port.protocol == "tcp")
    yield from _ports_in_use(machine, tcp_ports, shown["listening"])
    yield from _not_ours(machine, shown["files"])


def _not_ours(machine: str, paths: str) -> Iterator[Obstacle]:
    for path in paths.splitlines():
        yield Obstacle(machine, f"{path} was not written by tuchanka, and would be replaced", "move the file away")


async def look_for(server: Node, paths: Collection[str]) -> list[Obstacle]:
    """Return what is in the way of files that are new to a server which has its part."""
    shown = (
        await server.run(["sh", "-c", SYSTEM.commands.find_modified, "files", *paths], timeout=LOOK_S)
        if paths
        else None
    )
    return [*_not_ours(server.name, shown.stdout if shown else "")]


async def look_at_member(
    deployment: Deployment, machine: str, earlier: Sequence[Topology]
) -> tuple[list[Obstacle], list[Obstacle]]:
    """Return what is in the way of ports and VIPs that are new to a deployed server, and warnings of the others."""
    topology = deployment.topology
    ports = [port.number for port in needs_of(topology, machine).ports]
    had = {port.number for one in earlier if one.has_machine(machine) for port in needs_of(one, machine).ports}
    addresses = {vip.address for one in earlier for c in one.clusters for i in c.instances for vip in i.vips}
    homed = (instance for instance in instances_on(topology, machine) if instance.home == machine)
    vips = [vip for instance in homed for vip in instance.vips if vip.address not in addresses]
    asked = {"listening": LISTENING, "claims": claims_command(ports)} | _vip_sections(vips)
    shown = read_sections((await ask(deployment.machine(machine), side_by_side(asked), timeout=LOOK_S)).stdout)
    claims, new = read_claims(shown.get("claims", "")), [port for port in ports if port not in had]
    obstacles = [
        *_vips_in_use(machine, shown),
        *_ports_in_use(machine, new, shown.get("listening", "")),
        *_claimed(machine, (claim for claim in claims if claim.port in new)),
    ]
    return obstacles, [*_claimed(machine, (claim for claim in claims if claim.port not in new))]


async def look(
    deployment: Deployment, machine: str, vips: Collection[Vip], *, ours: bool, known: bool
) -> list[Obstacle]:
    """Return what is in the way on a server; a ``known`` one may have our password file, on a disk that was kept."""
    asked = sections(deployment.topology, machine, vips)
    try:
        shown = read_sections((await ask(deployment.machine(machine), side_by_side(asked), timeout=LOOK_S)).stdout)
    except (MachineError, DeadlineExceeded) as error:
        return [Obstacle(machine, error.what, error.hint)]
    if shown.keys() != asked.keys():
        return [Obstacle(machine, "cannot be inspected", "check the free space in the server's /tmp")]
    if known:
        shown["files"] = shown["files"].replace(PGPASS, "").strip()
    return list(judge(deployment.topology, machine, shown, ours=ours))


def ports_to_try(topology: Topology, machines: Collection[str], bare: Collection[str]) -> dict[str, list[Port]]:
    """Return machine → its ports, with the others that call them. Corosync answers no stranger. Pure."""
    return {
        machine: [
            replace(port, callers=tuple(name for name in port.callers if name != machine and name in machines))
            for port in needs_of(topology, machine).ports
            if port.protocol == "tcp" or machine in bare
        ]
        for machine in machines
    }


async def try_ports(deployment: Deployment, machines: Collection[str], bare: Collection[str]) -> None:
    """Listen on every port that these machines need of each other, and call it.

    Raises:
        DeploymentError: a firewall is in between.
    """
    ports = ports_to_try(deployment.topology, machines, bare)
    address = {name: str(deployment.topology.machine(name).address) for name in machines}
    ways = {f"{port.protocol}:{address[to]}:{port.number}": (to, port) for to in ports for port in ports[to]}

    async def listen(name: str) -> None:
        wanted = dict.fromkeys(f"{port.protocol}:{port.number}" for port in ports[name])
        await deployment.machine(name).run(["perl", "-e", LISTEN, address[name], *wanted], timeout=LOOK_S + KNOCK_S)

    async def knock(name: str) -> list[str]:
        own = [
            f"{port.protocol}:{address[to]}:{port.number}"
            for to in ports
            for port in ports[to]
            if name in port.callers
        ]
        done = await deployment.machine(name).run(
            ["perl", "-e", KNOCK, f"{paced(KNOCK_S):.0f}", *own], timeout=LOOK_S
        )
        return sorted(done.stdout.split())

    listeners = [asyncio.create_task(listen(name)) for name in machines]
    try:
        closed = await together(*map(knock, machines))
    finally:
        for listener in listeners:
            listener.cancel()
        await asyncio.gather(*listeners, return_exceptions=True)
    for name, own in zip(machines, closed, strict=True):
        if own:
            what = ", ".join(
                f"{port.protocol.upper()} port {port.number} of {to}" for to, port in map(ways.__getitem__, own)
            )
            raise DeploymentError(
                f"can't reach {what}", where=name, hint="open the firewall; docs/how-to/deploy.md lists the ports"
            )
