"""How the services around the clusters are, as the machines say themselves."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.machine_checks import list_checks
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.base import Power, PowerState, make_ready
from tuchanka.services import registry
from tuchanka.services.archive.repository import is_repository_host
from tuchanka.services.proxy.service import ProxyService, render_control
from tuchanka.topology.endpoint import list_proxied
from tuchanka.topology.services import ServiceMachine
from tuchanka.topology.types import Cluster, Topology

CHECK_S = 10.0
SERVING_S = 60.0


@dataclass(frozen=True, slots=True)
class MachineHealth:
    """A machine for services: what the topology says of it, whether it is on, and a line for each problem."""

    name: str
    site: str
    address: str
    runs: tuple[str, ...]
    power: PowerState
    problems: tuple[str, ...]


async def wait_for_proxies(deployment: Deployment, machine: str, clusters: Iterable[Cluster], note: Note) -> None:
    """Wait until a login works through the machine's proxies for these clusters, or raise ``DeadlineExceeded``."""
    topology = deployment.topology
    instances = [instance for cluster in clusters for instance in cluster.instances]
    scripts = [
        render_control(topology, proxied, "check")
        for proxied in list_proxied(topology, machine)
        if proxied in instances
    ]
    await deployment.machine(machine).run(
        ["systemctl", "start", "--no-block", *ProxyService().units(topology, machine)]
    )
    await _wait_for_checks(deployment, machine, scripts, note)


async def problems(deployment: Deployment, names: Iterable[str]) -> dict[str, tuple[str, ...]]:
    """Return machine → a line for each problem of a service there."""
    asked = tuple(dict.fromkeys(names))
    checks = (_run_checks(deployment, name, list_checks(deployment.topology, name)) for name in asked)
    return dict(zip(asked, await together(*checks), strict=True))


def around(deployment: Deployment, cluster: Cluster) -> tuple[str, ...]:
    """Return the machines whose services a cluster needs: its nodes, and all others that run services."""
    topology, witness = deployment.topology, deployment.topology.witness
    names = tuple(machine.name for machines in (cluster.nodes, topology.services) for machine in machines)
    if witness and (list_proxied(topology, witness.name) or is_repository_host(topology, witness.name)):
        return (*names, witness.name)
    return names


async def machines(deployment: Deployment, lines: Mapping[str, tuple[str, ...]]) -> tuple[MachineHealth, ...]:
    """Return the power state and problems of each service machine; ``lines`` maps a machine to its problems."""

    async def describe(machine: ServiceMachine) -> MachineHealth:
        node, address = deployment.machine(machine.name), str(machine.address)
        power = await node.power_state() if isinstance(node, Power) else "on"
        return MachineHealth(machine.name, machine.site, address, machine.runs, power, lines.get(machine.name, ()))

    return tuple(await together(*map(describe, deployment.topology.services)))


async def serve(lab: Lab, name: str, clusters: tuple[Cluster, ...], note: Note) -> None:
    """Power on a lab's service machine, such as a repository host, start its units, and wait until they are healthy.

    A proxy is checked only for the instances of ``clusters``: other clusters may be down.

    Raises:
        DeadlineExceeded: a service still has a problem.
    """
    machine = lab.machine(name)
    await make_ready(machine)
    if units := registry.units(lab.topology, name):
        await machine.run(["systemctl", "start", "--no-block", *units], check=False)  # the checks name what fails
    await _wait_for_checks(lab, name, registry.checks(_narrow_proxies(lab.topology, clusters), name), note)


async def _wait_for_checks(deployment: Deployment, name: str, scripts: Sequence[str], note: Note) -> None:
    """Wait until none of these checks reports a problem on the machine, or raise ``DeadlineExceeded``."""
    last: tuple[str, ...] = ()

    async def without_problems() -> bool:
        nonlocal last
        last = await _run_checks(deployment, name, scripts)
        if last:
            note(last[0])
        return not last

    await wait_until(
        without_problems,
        deadline_s=SERVING_S,
        what=f"a healthy {name}",
        why_not=lambda: last[0],
        hint=f"see 'tuchanka logs {name}'",
    )


def _narrow_proxies(topology: Topology, clusters: tuple[Cluster, ...]) -> Topology:
    """Return the topology in which only these clusters keep their proxies."""

    def drop_proxies(cluster: Cluster) -> Cluster:
        if cluster in clusters:
            return cluster
        return replace(cluster, instances=tuple(replace(instance, proxy=None) for instance in cluster.instances))

    return replace(topology, clusters=tuple(map(drop_proxies, topology.clusters)))


async def _run_checks(deployment: Deployment, name: str, scripts: Iterable[str]) -> tuple[str, ...]:
    """Run the checks of a machine's services at once, and return a line for each problem or failed check."""

    async def run_check(script: str) -> list[str]:
        try:
            done = await ask(deployment.machine(name), script, timeout=CHECK_S, check=True)
        except (MachineError, DeadlineExceeded) as error:
            reason = f"it {error.what}" if error.code == "machine-off" else error.what
            return [f"the services of {name} can't be checked: {reason}"]
        return [f"{name}: {line}" for line in done.stdout.splitlines() if line.strip()]

    return tuple(dict.fromkeys(line for lines in await together(*map(run_check, scripts)) for line in lines))
