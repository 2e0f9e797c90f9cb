"""The operating systems' part of a plan: reads each server's release, and judges it. Nothing is changed."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from tuchanka.base.errors import Problem
from tuchanka.base.system_paths import FAMILY_PATHS
from tuchanka.base.waiting import apart
from tuchanka.cluster.deployment.family import with_recorded_family
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.machines.systems import SYSTEMS, system_of
from tuchanka.machines.systems.lacking import name_source
from tuchanka.machines.systems.releases import Release, find_outdated, list_minimums, read_release
from tuchanka.manage.apply.planning.model import Plan, as_warnings
from tuchanka.manage.install.firewall import has_firewall, list_openings
from tuchanka.manage.install.needs import needs_of
from tuchanka.topology.types import Topology

SUPPORTED = "install a system that docs/reference/support.md lists"


async def identify_systems(servers: Servers) -> tuple[Topology, dict[str, Release]]:
    """Read each server's OS release; return the topology with its OS family set, and server → release.

    A deployed topology keeps the family that its first ``apply`` recorded. Replicas and unreachable servers are
    skipped.
    """

    async def identify(name: str) -> tuple[str, Release]:
        return name, await read_release(servers.machine(name))

    topology = servers.topology
    names = (machine.name for machine in topology.machines if machine not in topology.replicas)
    answers, _ = await apart(*map(identify, names))
    family = next((release.family for _, release in answers if release.family), topology.family)
    if servers.is_deployed:
        return with_recorded_family(servers.path, topology), dict(answers)
    return replace(topology, family=family), dict(answers)


def find_obstacles(topology: Topology, releases: Mapping[str, Release], plan: Plan) -> Iterator[Problem]:
    """Yield why the OS of a server to be installed is unfit; a release already in use is accepted. Pure."""
    system = system_of(topology)
    in_use = (release.name for name, release in releases.items() if name not in plan.bare)
    accepted = {*system.releases, *topology.accept_systems, *in_use}
    for name, release in ((name, releases[name]) for name in plan.bare if name in releases):
        if release.family is None:
            yield Problem(name, f"runs {release.name}, to which tuchanka cannot deploy", SUPPORTED)
        elif release.family != topology.family:
            what = f"runs {release.name}, and the other servers have another family of systems"
            yield Problem(name, what, "install the same system on all servers")
        elif release.name not in accepted:
            hint = f'{SUPPORTED}, or set accept_systems = ["{release.name}"]'
            yield Problem(name, f"runs {release.name}, which is not supported", hint)
        else:
            yield from check_prerequisites(name, release)
    yield from _report_mixed_releases(topology, releases, plan.new)


def check_prerequisites(server: str, release: Release) -> Iterator[Problem]:
    """Yield an obstacle if the server lacks a program with which tuchanka inspects it. Pure."""
    if release.family and release.lacking:
        hint = f"run '{SYSTEMS[release.family].commands.install_by_hand} {' '.join(release.lacking)}'"
        yield Problem(server, "lacks programs with which tuchanka inspects a server", hint)


def _report_mixed_releases(
    topology: Topology, releases: Mapping[str, Release], names: Collection[str]
) -> Iterator[Problem]:
    """Yield a problem for each of the named clusters whose nodes run different releases, unless all are accepted."""
    for cluster in map(topology.cluster, names):
        running = sorted({releases[node.name].name for node in cluster.nodes if node.name in releases})
        if running[1:] and not {*running} <= {*topology.accept_systems}:
            what = f"the nodes run {' and '.join(running)}, which may sort text differently"
            yield Problem(cluster.name, what, "give all nodes the same release, or list these in accept_systems")


def list_warnings(topology: Topology, releases: Mapping[str, Release], plan: Plan) -> Iterator[Problem]:
    """Yield a warning for each untested or unsupported OS release, and for clusters with mixed releases. Pure."""
    known = system_of(topology).releases
    hint = "run 'tuchanka acceptance' on disposable servers of that system"
    for release in dict.fromkeys(release.name for release in releases.values()):
        if release in topology.accept_systems:
            continue
        if known.get(release) == "simulated":
            untested = ", and SELinux is untested" if FAMILY_PATHS[topology.family].relabel else ""
            yield Problem(topology.name, f"{release} is simulated, not yet run on the real system{untested}", hint)
        elif release not in known and not plan.bare:
            yield Problem(topology.name, f"{release} is not supported", hint)
    running = [cluster.name for cluster in topology.clusters if cluster.name not in plan.new]
    yield from _report_mixed_releases(topology, releases, running)


async def _list_server_warnings(deployment: Deployment, name: str, *, is_bare: bool) -> list[Problem]:
    """Warn of the firewall ports that a new (``is_bare``) server opens, or of an installed one's old packages."""
    topology, machine = deployment.topology, deployment.machine(name)
    system = system_of(topology)
    if is_bare:
        ports = dict.fromkeys(f"{opening.port}/{opening.protocol}" for opening in list_openings(topology, name))
        what = f"apply opens {', '.join(ports)} in the firewall"
        hint = "only the sites' subnets and client_networks are admitted"
        return [Problem(name, what, hint)] if await has_firewall(topology, machine) else []
    minimums = list_minimums(system, needs_of(topology, name).packages)
    installed = await system.installer.read_versions(machine, [*minimums]) if minimums else {}
    return [
        Problem(
            name,
            f"{package} {installed[package]} is installed, but {minimums[package]} or newer is required",
            f"{name_source(system.installer.sources, package)}, and run 'tuchanka update CLUSTER'",
        )
        for package in find_outdated(installed, minimums)
    ]


async def add_systems(deployment: Deployment, releases: Mapping[str, Release], plan: Plan) -> Plan:
    """Add the operating systems' warnings to the plan; their obstacles, if any, replace all other obstacles."""
    topology = deployment.topology
    answers, _ = await apart(
        *(_list_server_warnings(deployment, name, is_bare=name in plan.bare) for name in releases)
    )
    warnings = (*list_warnings(topology, releases, plan), *(warning for answer in answers for warning in answer))
    obstacles = (*find_obstacles(topology, releases, plan),)
    return replace(plan, obstacles=obstacles or plan.obstacles, warnings=(*as_warnings(warnings), *plan.warnings))
