"""The watchdogs' part in ``plan`` and ``apply`` on servers: timeouts for the devices that the nodes have now."""

from dataclasses import dataclass, replace

from tuchanka.base.errors import DeploymentError, Problem
from tuchanka.base.waiting import apart, both
from tuchanka.cluster.contract.operate import Absence
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.disk_sizes import size_instances, size_lab_instances
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.deployment.watchdogs import (
    Device,
    Measurement,
    factors_of,
    read_record,
    record_measurement,
    with_factors,
)
from tuchanka.cluster.health import list_problems
from tuchanka.manage.apply import changes, outside_replicas
from tuchanka.manage.apply.lockouts import add_lockouts
from tuchanka.manage.apply.planning import watchdog_rules as rules
from tuchanka.manage.apply.planning.model import Plan, as_warnings
from tuchanka.manage.apply.planning.plan import plan_deployment
from tuchanka.manage.apply.planning.replicas import add_replicas, find_silences
from tuchanka.manage.apply.planning.systems import add_systems, identify_systems
from tuchanka.manage.apply.planning.watchdog_rules import NodeWatchdog
from tuchanka.manage.apply.single_server.inspection import add_takeovers, read_sources
from tuchanka.manage.operations import watchdog
from tuchanka.migrations.changed_defaults import list_new_defaults
from tuchanka.topology.inheritance import locate_own_configs, with_inheritance
from tuchanka.topology.types import Topology


@dataclass(frozen=True, slots=True)
class Survey:
    """The ``topology`` with the factors for this ``apply``, and its plan.

    ``is_postponed``: the timeouts that the watchdogs need take another change after this one.
    """

    topology: Topology
    plan: Plan
    watchdogs: tuple[NodeWatchdog, ...] = ()
    is_postponed: bool = False

    @property
    def measurable(self) -> tuple[str, ...]:
        """The names of the new servers, still without data, whose watchdog's reset time is worth measuring."""
        instances = (instance for cluster in self.topology.clusters for instance in cluster.instances)
        sources = {node for instance in instances for node in (instance.data_from, *locate_own_configs(instance))}
        empty = {*self.plan.bare} - sources
        return tuple(rated.node for rated in self.watchdogs if rated.needs_measuring and rated.node in empty)


async def rate_watchdogs(servers: Deployment) -> tuple[NodeWatchdog, ...]:
    """Identify each reachable node's watchdog, with the factor by which its reset may exceed its timeout."""

    async def identify(name: str) -> tuple[str, Device | None]:
        return name, await watchdog.identify_watchdog(servers.machine(name))

    clusters = filter(rules.uses_watchdogs, servers.topology.clusters)
    devices, _ = await apart(*(identify(node.name) for cluster in clusters for node in cluster.nodes))
    return rules.rate_nodes(servers.topology, dict(devices), read_record(servers.path).measurements)


async def plan_with_watchdogs(
    deployment: Lab | Servers,
    topology: Topology,
    text: str = "",
    *,
    postpone: bool = False,
    take_over: bool = False,
    measure: bool = False,
) -> Survey:
    """Plan ``apply`` of ``topology``, whose file has ``text``, with the timeouts that the servers' watchdogs need.

    The timeouts stay as they are with ``postpone``, and where changing them would block the rest of the plan.
    ``take_over`` overwrites manual changes. ``measure``: new servers' watchdogs are about to be measured, so an
    earlier failure is no obstacle.
    """
    survey, silences = await both(
        _plan_clusters(deployment, topology, postpone=postpone, take_over=take_over, measure=measure),
        find_silences(deployment, topology),
    )
    plan = await add_replicas(deployment, survey.topology, survey.plan, silences, take_over=take_over)
    if text and plan.keys:
        plan = replace(plan, new_defaults=list_new_defaults(text, deployment.folder.read_topology()))
    return replace(survey, plan=await add_lockouts(deployment, survey.topology, plan, take_over=take_over))


async def _plan_clusters(
    deployment: Lab | Servers, topology: Topology, *, postpone: bool, take_over: bool, measure: bool
) -> Survey:
    """Plan ``apply`` for all but the replicas, with the timeouts that the servers' watchdog devices need.

    ``postpone`` keeps the present timeouts, and ``take_over`` overwrites manual changes. ``measure``: new servers'
    watchdogs are about to be measured, so an earlier failed measurement is no obstacle.
    """
    if isinstance(deployment, Lab):
        existing = [instance.name for cluster in deployment.topology.clusters for instance in cluster.instances]
        topology, sizings = size_lab_instances(topology, existing)
        plan = replace(await plan_deployment(deployment, topology), sizings=sizings)
        return Survey(topology, await outside_replicas.add_obstacles(deployment, topology, plan, take_over=take_over))
    topology, releases = await identify_systems(deployment.at(topology))
    sources = await read_sources(deployment.at(topology), changes.list_existing_instances(deployment))
    topology = with_inheritance(topology, sources.records)
    (topology, sizings), watchdogs = await both(
        size_instances(deployment.at(topology), changes.list_existing_instances(deployment)),
        rate_watchdogs(deployment.at(topology)),
    )
    needed = rules.find_needed_factors(topology, watchdogs, read_record(deployment.path).applied)
    running = {
        cluster.name: cluster.reset_factor
        for cluster in deployment.topology.clusters
        if changes.is_set_up(deployment, cluster)
    }
    earlier = (deployment.topology, *changes.read_unfinished_topologies(deployment))
    wanted = with_factors(topology, rules.choose_next_factors(topology, needed, earlier, running, postpone=postpone))
    held = with_factors(topology, rules.choose_next_factors(topology, needed, earlier, running, postpone=True))
    plan, refusal = await plan_deployment(deployment, wanted), None
    if wanted != held:
        refusal = rules.find_refusal(plan, earlier, wanted, take_over=take_over)
        replaces_a_server = any(deployment.topology.has_machine(name) for name in plan.bare)
        if refusal or replaces_a_server:
            wanted, plan = held, await plan_deployment(deployment, held)
    obstacles, warnings = list[Problem](), list[Problem]()
    for rated in watchdogs:
        is_bare = rated.node in plan.bare
        blocks = is_bare and rules.requires_watchdogs(topology.cluster(rated.cluster))
        judged = replace(rated, basis="unmeasured") if is_bare and measure else rated
        (obstacles if blocks else warnings).extend(rules.find_conflicts(topology, judged, is_bare=is_bare))
    postponed = needed != factors_of(wanted)
    warnings += rules.explain_factors(wanted, watchdogs, running, needed, bare=plan.bare, postponed=postponed)
    if refusal:
        warnings.append(replace(refusal, what=f"the watchdog timeouts can't be changed yet: {refusal.what}"))
    plan = replace(plan, obstacles=(*plan.obstacles, *obstacles), warnings=(*plan.warnings, *as_warnings(warnings)))
    plan = await outside_replicas.add_obstacles(deployment, wanted, plan, take_over=take_over)
    plan = await add_takeovers(deployment.at(wanted), sources, plan)
    plan = await add_systems(deployment.at(wanted), releases, plan)
    return Survey(wanted, replace(plan, sizings=sizings), watchdogs, is_postponed=postponed and not refusal)


async def measure_server(servers: Deployment, node: str, progress: Progress) -> Measurement:
    """Let the watchdog reset a server that no cluster needs now; record and return how long that took."""
    timeout_s = rules.choose_probe_timeout_s(servers.topology, servers.topology.cluster_of(node))
    with progress.step("watchdog", node) as note:
        measurement = await watchdog.measure_watchdog(servers.machine(node), timeout_s, note)
    record_measurement(servers.path, node, measurement)
    return measurement


async def plan_measurement(servers: Deployment, node: str) -> Absence:
    """Plan a standby node's absence for a watchdog reset; refuse if it is needed or its watchdog is unusable."""
    cluster = servers.topology.cluster_of(node)
    if not rules.uses_watchdogs(cluster):
        raise DeploymentError(f"{cluster.name} uses no watchdog", where=node, hint="there is nothing to measure")
    state = await stack_of(cluster).observe(servers, cluster)
    for instance in state.instances:
        if instance.primary == node:
            hint = f"run 'tuchanka switchover {instance.name}' first"
            raise DeploymentError(f"runs the primary of {instance.name}", where=node, hint=hint, code="holds-primary")
    if problems := list_problems(state, cluster):
        raise DeploymentError(
            problems[0].text, where=cluster.name, hint="tuchanka resets a node only in a healthy cluster"
        )
    device = await watchdog.identify_watchdog(servers.machine(node))
    if device is None:
        hint = "load the watchdog driver, and configure it to load at boot"
        raise DeploymentError("has no /dev/watchdog", where=node, hint=hint, code="no-watchdog")
    for conflict in rules.find_holders(node, device):
        raise DeploymentError(conflict.what, where=node, hint=conflict.hint)
    return await stack_of(cluster).plan_absence(servers, cluster, node)


async def measure_standby(servers: Deployment, node: str, absence: Absence, progress: Progress) -> Measurement:
    """Take the node out of its cluster, measure its watchdog, and bring it back.

    After a kill, the next ``apply`` or measurement brings it back.
    """

    async def rejoin() -> None:
        with progress.step("healthy", servers.topology.cluster_of(node).name) as note:
            await absence.rejoin(note)
        changes.record_absent_node(servers.path, "")

    changes.record_absent_node(servers.path, node)
    await absence.leave(progress)
    try:
        measurement = await measure_server(servers, node, progress)
    except DeploymentError:  # the server runs
        await rejoin()
        raise
    await rejoin()
    return measurement
