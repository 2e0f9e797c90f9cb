"""Checks that servers are fit for their roles, before anything on them is changed.

The host name, network, sshd, time, default locale and /etc/hosts stay as their owner set them. Clusters use only
addresses.
"""

import asyncio
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import Path

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError, Problem
from tuchanka.base.quoting import with_variables
from tuchanka.base.sections import read_sections, side_by_side
from tuchanka.base.waiting import paced, together
from tuchanka.cluster.contract.single_server import handover_of
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.record import RECORD
from tuchanka.cluster.deployment.watchdogs import LOAD_DRIVER
from tuchanka.machines.base import Node
from tuchanka.machines.systems import system_of
from tuchanka.manage.apply.planning.former_owner import judge_former_owner, omit_owned, render_script
from tuchanka.manage.apply.planning.link_trial import SHOW_INTERFACES, check_client_interface
from tuchanka.manage.apply.planning.membership import map_instances
from tuchanka.manage.apply.planning.model import FormerOwner
from tuchanka.manage.install.inventory import SETTINGS, list_installed_files, list_ports
from tuchanka.manage.install.needs import instances_on, needs_of
from tuchanka.manage.install.supplies import list_required
from tuchanka.services.claims import Port
from tuchanka.services.observer import has_observer
from tuchanka.stacks.common.port_claims import PortClaim, claims_command, read_claims
from tuchanka.topology.endpoint import find_local_address
from tuchanka.topology.inheritance import locate_own_configs
from tuchanka.topology.instance import Vip
from tuchanka.topology.links import (
    find_client_address,
    find_client_subnet,
    find_second_address,
    is_client_only,
    list_addresses,
    list_rewired,
)
from tuchanka.topology.types import Topology

LOOK_S, KNOCK_S, TRIAL_S = 60, 10, 180
# One corosync-qnetd serves the clusters of several deployments.
LISTENING = "ss --no-header --listening --tcp --numeric --processes | awk '!/\"corosync-qnetd\"/ { print $4 }'"
SHOW_RECORDED = f"LC_ALL=C sha256sum --check {RECORD} | sed -n 's/: OK$//p'"
"""Prints the files of a witness that are as tuchanka has written them, for whichever deployment."""
HIDES_PROCESSES = """\
findmnt --noheadings --output OPTIONS /proc | grep -q hidepid= &&
    ! setpriv --reuid=hacluster --regid=haclient --init-groups test -r /proc/1/status && echo hidden"""
LISTEN = Path(__file__).with_name("listen.pl").read_text(encoding="utf-8")
VIP_IN_USE = Path(__file__).with_name("vip_in_use.sh").read_text(encoding="utf-8")
SPARE_ADDRESSES = 6
KNOCK = Path(__file__).with_name("knock.pl").read_text(encoding="utf-8")


def list_checks(topology: Topology, machine: str, vips: Collection[Vip]) -> dict[str, str]:
    """Return the name of each check of a server → the shell command that performs it. Pure."""
    # Another deployment on the same witness has written the same files for the system.
    paths = shlex.join(
        path for path in list_installed_files(topology, machine) if path not in system_of(topology).files
    )
    own_configs = (locate_own_configs(instance).get(machine) for instance in instances_on(topology, machine))
    own_config = next(filter(None, own_configs), "-")
    return {
        "system": "ls -d /run/systemd/system",
        "addresses": "ip -4 -oneline address show | awk '{ print $4 }' | cut -d / -f 1",
        "interfaces": SHOW_INTERFACES,
        "watchdog": "ls /dev/watchdog",
        "hidepid": HIDES_PROCESSES,
        "locales": "locale -a",
        "listening": LISTENING,
        "claims": claims_command((port.number for port in list_ports(topology, machine)), own_config),
        "taken": needs_of(topology, machine).taken or "true",
        "files": f"set -- {paths}\n{system_of(topology).commands.find_modified}",
    } | _list_vip_checks(topology, machine, vips)


def _list_vip_checks(topology: Topology, machine: str, vips: Iterable[Vip]) -> dict[str, str]:
    """Return ``vip NAME`` → the shell script that tests whether another machine answers for that VIP's address."""
    peers = (node for instance in instances_on(topology, machine) for node in instance.nodes if node != machine)
    peer = str(find_client_address(topology.machine(next(peers, machine))))
    spare = " ".join(_list_spare_addresses(topology, machine))
    return {
        f"vip {vip.name}": with_variables(VIP_IN_USE, vip=str(vip.address), peer=peer, spare=spare) for vip in vips
    }


def _list_spare_addresses(topology: Topology, machine: str) -> list[str]:
    """Return addresses from all over the VIPs' subnet that the topology does not use."""
    subnet = find_client_subnet(topology, machine)
    vips = [vip for cluster in topology.clusters for instance in cluster.instances for vip in instance.vips]
    used = {*map(find_client_address, topology.machines), *(vip.address for vip in vips)}
    spread = {subnet[subnet.num_addresses * (step + 1) // (SPARE_ADDRESSES + 1)] for step in range(SPARE_ADDRESSES)}
    return [*map(str, sorted(spread - used))]


def _report_used_vips(machine: str, shown: Mapping[str, str]) -> Iterator[Problem]:
    """Yield an obstacle for each VIP whose check shows that another machine answers for its address."""
    for heading in (heading for heading in shown if heading.startswith("vip ") and shown[heading]):
        name, (verdict, *owner) = heading.partition(" ")[2], shown[heading].split()
        if verdict != "proxy":
            yield Problem(machine, f"the address of the VIP {name} is already in use", "choose a free address")
            continue
        who = f"the router {owner[1]} ({owner[0]})" if owner[1:] else f"the machine with the MAC address {owner[0]}"
        what = f"{who} answers ARP for unused addresses, and would take the clients of the VIP {name}"
        hint = "turn proxy ARP off there, or use a proxy or a list of hosts (docs/applications.md#choose-an-endpoint)"
        yield Problem(machine, what, hint)


def _report_used_ports(machine: str, ports: Iterable[int], listening: str) -> Iterator[Problem]:
    """Yield an obstacle for each of the ``ports`` that is in ``listening``, the ADDRESS:PORT words from ss."""
    taken = {place.rpartition(":")[2] for place in listening.split()}
    for port in (port for port in dict.fromkeys(ports) if str(port) in taken):
        hint = "stop the program that 'ss -lntp' names, or change its port"
        yield Problem(machine, f"the port {port} is in use", hint)


def _report_claims(machine: str, claims: Iterable[PortClaim]) -> Iterator[Problem]:
    yield from (Problem(machine, claim.problem, claim.remedy) for claim in claims)


def find_obstacles(topology: Topology, machine: str, shown: Mapping[str, str], *, ours: bool) -> Iterator[Problem]:
    """Yield why a server can't be installed; ``shown`` maps each of ``list_checks`` to its output. Pure.

    With ``ours``, our installation has already begun, so used ports and existing files are no obstacles.
    """
    needs, address = needs_of(topology, machine), str(find_local_address(topology.machine(machine)))
    if not shown["system"]:
        yield Problem(machine, "has no systemd", "boot the server with systemd")
        return
    if address not in shown["addresses"].split():
        nat = "; behind NAT, set witness.private_address" if topology.machine(machine) == topology.witness else ""
        yield Problem(machine, f"no interface has the address {address}", f"correct address in the topology{nat}")
    yield from check_client_interface(topology, machine, shown.get("interfaces", ""))
    if needs.watchdog and not shown["watchdog"]:
        yield Problem(machine, "has no /dev/watchdog", LOAD_DRIVER)
    if topology.is_node(machine) and topology.cluster_of(machine).fencing.watchdog and shown.get("hidepid"):
        what = "/proc is mounted with hidepid, so Pacemaker would not see sbd, and the watchdog would reset the node"
        yield Problem(machine, what, "mount /proc without hidepid, or with gid= set to a group of the user hacluster")
    locales = shown["locales"].replace(".utf8", ".UTF-8").split()
    if topology.is_node(machine) and topology.locale not in {*locales, *list_required(topology, machine).locales}:
        hint = f"generate it with '{system_of(topology).commands.make_locale}'"
        yield Problem(machine, f"lacks the locale {topology.locale}", hint)
    yield from _report_used_vips(machine, shown)
    yield from _report_claims(machine, read_claims(shown["claims"]))
    if ours:
        return
    if taken := shown["taken"].splitlines():
        hint = "run 'tuchanka adopt HOST' to monitor an existing cluster"
        yield Problem(machine, f"is already in use: {taken[0]}", hint)
        return
    serving = {
        instance.port
        for instance in instances_on(topology, machine)
        if machine in {instance.data_from, *locate_own_configs(instance)}
    }
    tcp_ports = (port.number for port in list_ports(topology, machine) if port.protocol == "tcp")
    yield from _report_used_ports(machine, (port for port in tcp_ports if port not in serving), shown["listening"])
    recorded = shown.get("recorded", "").splitlines()
    yield from _report_foreign_files(machine, (path for path in shown["files"].splitlines() if path not in recorded))


def _report_foreign_files(machine: str, paths: Iterable[str]) -> Iterator[Problem]:
    for path in paths:
        yield Problem(machine, f"{path} was not written by tuchanka, and would be replaced", "move the file away")


def list_new_files(topology: Topology, earlier: Sequence[Topology], machine: str) -> set[str]:
    """Return the paths that the topology newly gives a machine, where its owner may already have files. Pure.

    A removed service may have left its secrets in tuchanka's own directory.
    """
    old_paths = {path for old in earlier if old.has_machine(machine) for path in list_installed_files(old, machine)}
    rendered = machine_files(topology, machine)
    new = {*list_installed_files(topology, machine)} - old_paths if old_paths else set()
    return {path for path in new if path in rendered or not path.startswith(f"{SETTINGS}/")}


async def find_foreign_files(topology: Topology, server: Node, paths: Collection[str]) -> list[Problem]:
    """Return an obstacle for each of these paths that exists on a deployed server and is not tuchanka's."""
    if not paths:
        return []
    done = await server.run(["sh", "-c", system_of(topology).commands.find_modified, "files", *paths], timeout=LOOK_S)
    return [*_report_foreign_files(server.name, done.stdout.splitlines())]


async def inspect_deployed_server(
    deployment: Deployment, machine: str, earlier: Sequence[Topology]
) -> tuple[list[Problem], list[Problem]]:
    """Return obstacles to a deployed server's new ports and VIPs, and warnings about its existing ports."""
    topology = deployment.topology
    ports = [port.number for port in list_ports(topology, machine)]
    old_ports = {port.number for old in earlier if old.has_machine(machine) for port in list_ports(old, machine)}
    addresses = {vip.address for old in earlier for instance in map_instances(old).values() for vip in instance.vips}
    homed = (instance for instance in instances_on(topology, machine) if instance.home == machine)
    vips = [vip for instance in homed for vip in instance.vips if vip.address not in addresses]
    checks = {"listening": LISTENING, "claims": claims_command(ports)} | _list_vip_checks(topology, machine, vips)
    if machine in list_rewired(topology, earlier):
        checks["interfaces"] = SHOW_INTERFACES
    shown = read_sections((await ask(deployment.machine(machine), side_by_side(checks), timeout=LOOK_S)).stdout)
    claims, new = read_claims(shown.get("claims", "")), [port for port in ports if port not in old_ports]
    obstacles = [
        *(check_client_interface(topology, machine, shown["interfaces"]) if "interfaces" in shown else ()),
        *_report_used_vips(machine, shown),
        *_report_used_ports(machine, new, shown.get("listening", "")),
        *_report_claims(machine, (claim for claim in claims if claim.port in new)),
    ]
    return obstacles, [*_report_claims(machine, (claim for claim in claims if claim.port not in new))]


async def inspect_bare_server(
    deployment: Deployment, machine: str, vips: Collection[Vip], *, ours: bool, known: bool
) -> tuple[list[Problem], FormerOwner | None]:
    """Return why a new or wiped server can't be installed, and any lost deployment to take it over from.

    The ``vips`` must be unused. ``ours``: its installation has begun. ``known``: it was ours before, so its disk may
    have our password file.
    """
    topology = deployment.topology
    checks = list_checks(topology, machine, vips)
    if has_observer(topology, machine) and not (ours or known):
        checks["former owner"] = shlex.join(["sh", "-c", render_script(topology, "show")])
    is_witness = topology.machine(machine) == topology.witness
    if is_witness:
        checks["recorded"] = SHOW_RECORDED
    try:
        shown = read_sections((await ask(deployment.machine(machine), side_by_side(checks), timeout=LOOK_S)).stdout)
        namesakes = await _find_namesakes(deployment, machine) if is_witness and not (ours or known) else []
    except (MachineError, DeadlineExceeded) as error:
        return [Problem(machine, error.what, error.hint)], None
    if shown.keys() != checks.keys():
        return [Problem(machine, "cannot be inspected", "check the free space in the server's /tmp")], None
    if known and topology.is_node(machine):
        password_file = topology.cluster_of(machine).instances[0].paths.pgpass
        shown["files"] = shown["files"].replace(password_file, "").strip()
    owner = judge_former_owner(topology, machine, shown.get("former owner", ""))
    if isinstance(owner, Problem):
        return [owner], None
    shown = omit_owned(shown, owner) if owner else shown
    return [*namesakes, *find_obstacles(topology, machine, shown, ours=ours)], owner


async def _find_namesakes(deployment: Deployment, witness: str) -> list[Problem]:
    """Return an obstacle for each cluster whose name the witness already knows from another deployment."""
    hint = "choose another name for this cluster, or another witness"
    return [
        Problem(witness, f"already votes for another cluster named {cluster.name}", hint)
        for cluster in deployment.topology.clusters
        if cluster.witness and cluster.name in await handover_of(cluster).list_witnessed(deployment.machine(witness))
    ]


def list_ports_to_try(
    topology: Topology, machines: Collection[str], bare: Collection[str], unlinked: Collection[str] = ()
) -> dict[str, list[Port]]:
    """Return machine → the ports to test, with their callers; UDP only where no Corosync listens yet. Pure.

    The ``unlinked`` machines do not use the client network yet.
    """
    return {
        machine: [
            replace(port, callers=tuple(name for name in port.callers if name != machine and name in machines))
            for port in list_ports(topology, machine)
            if port.protocol == "tcp" or machine in bare or (port.is_on_client_network and machine in unlinked)
        ]
        for machine in machines
    }


def _list_called_addresses(topology: Topology, caller: str, machine: str, port: Port) -> Sequence[IPv4Address]:
    """Return the addresses of ``machine`` at which ``caller`` must be able to reach the port.

    If replication may fall back to the client network, TCP is tested on both networks.
    """
    source, target = topology.machine(caller), topology.machine(machine)
    if port.is_on_client_network or is_client_only(topology, source):
        return [find_client_address(target)]
    if port.protocol == "tcp" and find_second_address(source) and topology.network.replicate_on_client_subnet:
        return list_addresses(target)
    return [target.address]


def _describe_way(topology: Topology, machine: str, port: Port, address: str) -> str:
    """Describe a tested port, as in "TCP port 5432 of db1"; with the address if the machine has two."""
    place = f" at {address}" if find_second_address(topology.machine(machine)) else ""
    return f"{port.protocol.upper()} port {port.number} of {machine}{place}"


async def try_ports(
    deployment: Deployment,
    machines: Collection[str],
    bare: Collection[str],
    unopened: Collection[str] = (),
    unlinked: Collection[str] = (),
) -> None:
    """Listen on the ``machines``' ports and connect from their peers; raise ``DeploymentError`` if one is blocked.

    UDP is tested only where Corosync can't be listening: on uninstalled (``bare``) machines, and on the client
    network of those that don't use it yet (``unlinked``). The ports of machines with ``unopened`` firewalls are
    skipped.
    """
    topology = deployment.topology
    ports = {**list_ports_to_try(topology, machines, bare, unlinked), **{name: [] for name in unopened}}
    ways: dict[str, tuple[str, Port]] = {}

    async def listen(name: str) -> None:
        wanted, host = dict.fromkeys(f"{port.protocol}:{port.number}" for port in ports[name]), topology.machine(name)
        local = ",".join(map(str, filter(None, (find_local_address(host), find_second_address(host)))))
        await deployment.machine(name).run(["perl", "-e", LISTEN, local, *wanted], timeout=TRIAL_S + KNOCK_S)

    async def knock(name: str) -> list[str]:
        probes = {
            f"{port.protocol}:{address}:{port.number}": (to, port)
            for to in ports
            for port in ports[to]
            if name in port.callers
            for address in _list_called_addresses(topology, name, to, port)
        }
        ways.update(probes)
        done = await deployment.machine(name).run(
            ["perl", "-e", KNOCK, f"{paced(KNOCK_S):.0f}", *probes], timeout=TRIAL_S
        )
        return sorted(done.stdout.split())

    listeners = [asyncio.create_task(listen(name)) for name in machines]
    try:
        closed = await together(*map(knock, machines))
    finally:
        for listener in listeners:
            listener.cancel()
        await asyncio.gather(*listeners, return_exceptions=True)
    for name, blocked in zip(machines, closed, strict=True):
        if blocked:
            what = ", ".join(_describe_way(topology, *ways[way], way.split(":")[1]) for way in blocked)
            hint = "open the firewall; docs/reference/security.md#ports lists the ports"
            raise DeploymentError(f"can't reach {what}", where=name, hint=hint, code="port-blocked")
