"""A rolling update of packages: node by node, the one with the most primaries last, each primary by a switchover.

A node is in standby and without the cluster stack while its packages change, unless that would move the proxies' VIP
needlessly. The journal names that node, so that it comes first after an interruption.
"""

import math
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from tuchanka.base.waiting import apart, together
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.operate import Absence
from tuchanka.cluster.contract.stack import observe_for_decision, stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.health import list_problems
from tuchanka.cluster.logical_slots import check_slots_before_absence
from tuchanka.cluster.proxy_drain import drain_proxies, wait_for_long_transactions
from tuchanka.cluster.replicas.keepers import find_silence, restart_keeper
from tuchanka.cluster.state import ClusterState
from tuchanka.cluster.state_store.journal import UpdateEntry, read_entry, write_entry
from tuchanka.machines.base import Node, Power
from tuchanka.machines.systems import find_upgrades, system_of
from tuchanka.machines.systems.system import Change, Upgrades
from tuchanka.manage.operations.losses import require_consent_to_return
from tuchanka.manage.operations.outage import Gap, watch_outages
from tuchanka.manage.operations.reboot import (
    needs_reboot,
    reboot_machine,
    refuse_without_spare_vote,
    wait_for_clusters,
)
from tuchanka.manage.operations.switchover import switch_over
from tuchanka.manage.operations.up import wait_healthy
from tuchanka.manage.procedure.owed import note_owed
from tuchanka.manage.procedure.tasks import Act, Procedure, Task, carry_out
from tuchanka.node.replica.server import stop_server
from tuchanka.services.archive import repository
from tuchanka.services.replicas import describe_copy
from tuchanka.topology.endpoint import list_proxied
from tuchanka.topology.types import Cluster


def order_nodes(state: ClusterState, begun: str | None = None) -> tuple[str, ...]:
    """Return the nodes in the order of their updates: the ``begun`` node, then by their number of primaries."""
    primaries = [instance.primary for instance in state.instances]
    return tuple(sorted((node.name for node in state.nodes), key=lambda name: (name != begun, primaries.count(name))))


def list_staying_nodes(state: ClusterState, cluster: Cluster, planned: Mapping[str, Sequence[Change]]) -> list[str]:
    """Return the nodes that stay in the cluster during their ``planned`` changes, so that no client is closed. Pure.

    Each has a VIP of proxies, and keeps its cluster software. An automatic failback would return a primary too early.
    """
    if any(instance.failback == "automatic" for instance in cluster.instances):
        return []
    holders = {node for vip in state.vips if vip.role == "proxy" for node in vip.nodes}
    return [name for name in planned if name in holders and not any(change.is_of_stack for change in planned[name])]


async def plan_update(
    deployment: Deployment, cluster: Cluster, progress: Progress, *, reboot: bool = False
) -> dict[str, tuple[Change, ...]]:
    """Return node → the packages that would change, in the order of the update; nothing is changed.

    Nodes without a change are left out, unless their update was begun, or they need the ``reboot`` that is asked for.

    Raises:
        HostError: no mirror can be asked.
    """
    begun = read_unfinished_node(deployment, cluster)
    names = order_nodes(await observe_for_decision(deployment, cluster), begun)
    answers = await together(*(plan_machine(deployment, name, progress) for name in names))
    packages = dict(zip(names, answers, strict=True))
    due = await find_reboots_due(deployment, names) if reboot else []
    return {name: changes for name, changes in packages.items() if changes or name in {begun, *due}}


@dataclass(frozen=True, slots=True)
class UpdateRequest:
    """The ``nodes`` and the ``others``, which are replicas or the witness, in the order of their updates.

    Unless it ``fetches``, each node goes through the update with the packages that it has. With ``reboot`` each
    machine is rebooted; a lab's is also where a package asks for that. The ``staying`` nodes only restart their
    servers.
    """

    cluster: Cluster
    nodes: Sequence[str]
    others: Sequence[str] = ()
    fetches: bool = True
    measure: bool = True
    reboot: bool = False
    staying: Collection[str] = ()


async def update_cluster(
    deployment: Deployment,
    cluster: Cluster,
    planned: Mapping[str, Sequence[Change]] | None,
    progress: Progress,
    *,
    others: Collection[str] = (),
    measure: bool = True,
    reboot: bool = False,
) -> dict[str, Gap]:
    """Update a cluster's packages node by node, and return instance → its worst outage, if ``measure`` is set.

    ``planned`` is the result of ``plan_update``; None takes all nodes through the update without fetching packages.
    ``others`` are replicas or the witness, which follow. ``reboot`` reboots each machine. A cluster that a killed run
    has left unhealthy is updated to the end without a measurement.

    Raises ``SwitchoverRefused`` if no standby can take over from a node, and ``CommandFailed`` if an installation
    fails; that node stays in standby mode, and the next run continues there.
    """
    names = order_nodes(await observe_for_decision(deployment, cluster)) if planned is None else planned
    if names:
        await require_consent_to_return(deployment, cluster, names)
        await check_slots_before_absence(deployment, cluster, names, progress)
    gaps: dict[str, Gap] = {}

    def keep_worst(measured: dict[str, Gap]) -> None:
        gaps.update({name: max(gap, gaps.get(name, gap), key=rank_gap) for name, gap in measured.items()})

    staying = []
    if planned and not reboot and any(instance.proxy_vip for instance in cluster.instances):
        staying = list_staying_nodes(await observe_for_decision(deployment, cluster), cluster, planned)
    request = UpdateRequest(cluster, [*names], [*others], planned is not None, measure, reboot, staying)
    await carry_out(deployment, describe_update(deployment, request, progress, keep_worst), progress)
    return gaps


def describe_update(
    deployment: Deployment, request: UpdateRequest, progress: Progress, report: Callable[[dict[str, Gap]], object]
) -> Procedure:
    """Return the procedure of an update; ``report`` gets the outages of each measurement."""
    cluster, reboot = request.cluster, request.reboot
    # On servers the heartbeat goes through a node, so only the hand-overs can be measured before reboots.
    is_measured = request.measure and not reboot

    async def measure(act: Act) -> None:
        report(await measure_work(deployment, cluster, act, progress))

    async def leave(absence: Absence) -> None:
        await (measure(partial(absence.leave, progress)) if request.measure and reboot else absence.leave(progress))

    async def prepare(name: str) -> None:
        if name == request.nodes[-1]:
            # The primary is about to move to an updated node. A repository host that is away stops no update:
            # its step is shown as failed, and 'status' names the versions.
            await apart(update_repository_host(deployment, progress))
        with progress.step("fetch", name):
            await _upgrades(deployment, name).fetch(deployment.machine(name))

    async def update_other(name: str) -> None:
        write_entry(deployment.path, replace(read_entry(deployment.path, UpdateEntry(cluster.name)), other=name))
        update = _update_replica if deployment.topology.is_replica(name) else update_witness
        await update(deployment, name, progress, reboot=reboot)

    tasks = []
    for name in request.nodes:
        if request.fetches:
            tasks.append(Task(f"fetch {name}", partial(prepare, name), is_preparation=True, is_measured=is_measured))
        check = partial(stack_of(cluster).plan_absence, deployment, cluster, name)
        tasks.append(Task(f"check {name}", check, is_preparation=True, is_measured=is_measured))
        if name in request.staying:
            act = partial(_update_staying_node, deployment, cluster, name, progress)
            tasks.append(Task(f"update {name}", act, is_measured=is_measured))
            continue
        act = partial(_update_node, deployment, cluster, name, leave, progress, fetch=request.fetches, reboot=reboot)
        tasks.append(Task(f"update {name}", act, (f"{name} in standby mode",), is_measured=is_measured))
    tasks += (Task(f"update {name}", partial(update_other, name)) for name in request.others)
    has_witness = not all(map(deployment.topology.is_replica, request.others))
    resume = ("update", cluster.name, *["--reboot"] * reboot, *["--witness"] * has_witness)
    return Procedure(UpdateEntry(cluster.name), (cluster.name,), resume, tasks, lambda: deployment, measure=measure)


def rank_gap(gap: Gap) -> tuple[int, float, bool]:
    """Order outages by their harm: lost commits first, and an outage that did not end is the longest. Pure."""
    if "writes" in gap.unobserved:  # it outranks only the absence of an outage
        return gap.lost, 0.0, True
    return gap.lost, math.inf if gap.write_s is None else gap.write_s, False


async def reboot_node(deployment: Deployment, cluster: Cluster, name: str, progress: Progress) -> dict[str, Gap]:
    """Reboot a node and return each instance's outage; raise ``SwitchoverRefused`` if no standby can take over."""
    absence = await stack_of(cluster).plan_absence(deployment, cluster, name)
    await require_consent_to_return(deployment, cluster, [name])
    await check_slots_before_absence(deployment, cluster, [name], progress)
    await wait_for_long_transactions(deployment, name, list_proxied(deployment.topology, name))
    gaps = await measure_work(deployment, cluster, partial(absence.leave, progress), progress)
    await _drain_and_reboot(deployment, name, progress)
    with progress.step("healthy", cluster.name) as note:
        await absence.rejoin(note)
    return gaps


async def _drain_and_reboot(deployment: Deployment, name: str, progress: Progress) -> None:
    """Reboot a machine after its proxies have lost their clients; a long transaction raises ``SwitchoverRefused``."""
    async with drain_proxies(deployment, name, list_proxied(deployment.topology, name)):
        await reboot_machine(deployment.machine(name), progress)


async def measure_work(
    deployment: Deployment, cluster: Cluster, work: Callable[[], Awaitable[object]], progress: Progress
) -> dict[str, Gap]:
    """Run ``work``, and return each instance's outage as the heartbeat client saw it; none if it was unhealthy."""
    state = await stack_of(cluster).observe(deployment, cluster)
    return await watch_outages(deployment, () if list_problems(state, cluster) else cluster.instances, work, progress)


async def _update_node(
    deployment: Deployment,
    cluster: Cluster,
    name: str,
    leave: Callable[[Absence], Awaitable[object]],
    progress: Progress,
    *,
    fetch: bool,
    reboot: bool,
) -> None:
    """Take a node out of service by ``leave``, upgrade and rejoin it; with ``fetch``, then delete the downloads."""
    machine = deployment.machine(name)
    absence = await stack_of(cluster).plan_absence(deployment, cluster, name)
    _record_node(deployment, cluster, name)
    await leave(absence)
    await _install(deployment, machine, progress, reboot=reboot)
    with progress.step("healthy", cluster.name) as note:
        await absence.rejoin(note)
    _record_node(deployment, cluster, None)
    if fetch:
        _upgrades(deployment, name).clean_up()


async def _update_staying_node(deployment: Deployment, cluster: Cluster, name: str, progress: Progress) -> None:
    """Upgrade a node's packages while it has only standbys, and restart those. The node's proxies serve on."""
    _record_node(deployment, cluster, name)
    await _move_primaries_away(deployment, cluster, name, progress)
    with progress.step("install", name):
        await system_of(deployment.topology).installer.upgrade(deployment.machine(name))
    await _move_primaries_away(deployment, cluster, name, progress)  # in case of a failover meanwhile
    for instance in (instance for instance in cluster.instances if name in instance.nodes):
        with progress.step("restart", name):
            await configuration_of(cluster).restart_in_place(deployment, cluster, instance, name)
        await wait_healthy(deployment, cluster, progress)
    _record_node(deployment, cluster, None)
    _upgrades(deployment, name).clean_up()


async def _move_primaries_away(deployment: Deployment, cluster: Cluster, name: str, progress: Progress) -> None:
    """Switch each primary on the node ``name`` over to its best standby, or raise ``SwitchoverRefused``."""
    state = await observe_for_decision(deployment, cluster)
    for instance in cluster.instances:
        if state.instance(instance.name).primary == name:
            await switch_over(deployment, cluster, instance, progress, measure=False)
            await wait_healthy(deployment, cluster, progress)


async def _install(deployment: Deployment, machine: Node, progress: Progress, *, reboot: bool) -> None:
    """Upgrade a machine's packages; reboot it if asked to, or if it is a lab's machine that needs a reboot."""
    with progress.step("install", machine.name):
        await system_of(deployment.topology).installer.upgrade(machine)
    if reboot or (isinstance(machine, Power) and await needs_reboot(deployment, machine)):
        await _drain_and_reboot(deployment, machine.name, progress)


async def update_repository_host(deployment: Deployment, progress: Progress) -> None:
    """Upgrade pgBackRest on the archive's repository host, since it serves only nodes of its own version.

    On a server no other package is upgraded.
    """
    name = deployment.topology.archive and deployment.topology.archive.host
    if not name:
        return
    machine, upgrades = deployment.machine(name), _upgrades(deployment, name)
    with progress.step("packages", name):
        if all(change.package != "pgbackrest" for change in await upgrades.find_changes(machine)):
            return
        if not deployment.topology.environment.has_mirror:
            await upgrades.fetch(machine)
            await system_of(deployment.topology).installer.upgrade(machine)
        else:
            await system_of(deployment.topology).installer.upgrade_only(machine, ["pgbackrest"])
        await machine.run(["systemctl", "try-restart", repository.UNIT])
    upgrades.clean_up()


async def plan_others(
    deployment: Deployment, cluster: Cluster, witnesses: Sequence[str], progress: Progress, *, reboot: bool
) -> dict[str, tuple[Change, ...]]:
    """Return machine → pending package changes for the replicas and these witnesses that need an update or reboot."""
    names = []
    for name in filter(deployment.made, (replica.name for replica in cluster.replicas)):
        if silence := await find_silence(deployment.machine(name)):
            note_owed(
                f"still owed: the replica {name} does not answer ({silence}): repeat the update when it is back"
            )
        else:
            names.append(name)
    packages = {name: await plan_machine(deployment, name, progress) for name in (*names, *witnesses)}
    due = await find_reboots_due(deployment, [*packages]) if reboot else []
    begun = read_entry(deployment.path, UpdateEntry(cluster.name)).other
    return {name: changes for name, changes in packages.items() if changes or name in {begun, *due}}


async def _update_replica(deployment: Deployment, name: str, progress: Progress, *, reboot: bool) -> None:
    """Install a replica's packages, and restart its servers."""
    machine, topology = deployment.machine(name), deployment.topology
    with progress.step("fetch", name):
        await _upgrades(deployment, name).fetch(machine)
    await _install(deployment, machine, progress, reboot=reboot)
    for instance in () if reboot else topology.find_replica(name)[0].instances:
        with progress.step("restart", name):
            await stop_server(machine, describe_copy(topology, instance, name))
            await restart_keeper(machine, instance)
    _upgrades(deployment, name).clean_up()


async def plan_machine(deployment: Deployment, name: str, progress: Progress) -> tuple[Change, ...]:
    """Return the packages that would change on a machine; nothing is changed."""
    with progress.step("packages", name):
        return await _upgrades(deployment, name).find_changes(deployment.machine(name))


async def update_witness(deployment: Deployment, name: str, progress: Progress, *, reboot: bool) -> None:
    """Install the packages that ``plan_machine`` has named, if no cluster needs the witness's vote now."""
    machine = deployment.machine(name)
    with progress.step("fetch", name):
        await _upgrades(deployment, name).fetch(machine)
    await refuse_without_spare_vote(deployment, name)
    await _install(deployment, machine, progress, reboot=reboot)
    await machine.run(["systemctl", "try-restart", "corosync-qnetd*"])  # the installation leaves it running
    await wait_for_clusters(deployment, name, progress)
    _upgrades(deployment, name).clean_up()


async def reboot_witness(deployment: Deployment, name: str, progress: Progress) -> None:
    """Reboot the witness, if every cluster that uses it can do without its vote."""
    await refuse_without_spare_vote(deployment, name)
    await _drain_and_reboot(deployment, name, progress)
    await wait_for_clusters(deployment, name, progress)


async def find_reboots_due(deployment: Deployment, names: Sequence[str]) -> list[str]:
    """Return the machines, of those named, that need a reboot."""
    due = await together(*(needs_reboot(deployment, deployment.machine(name)) for name in names))
    return [name for name, needs in zip(names, due, strict=True) if needs]


def _upgrades(deployment: Deployment, node: str) -> Upgrades:
    """Return the object that finds and fetches a machine's package updates, with a download folder on this host."""
    return find_upgrades(deployment.topology, deployment.path / "packages" / node)


def read_unfinished_node(deployment: Deployment, cluster: Cluster) -> str | None:
    """Return the node whose update was begun and not finished."""
    return read_entry(deployment.path, UpdateEntry(cluster.name)).node


def _record_node(deployment: Deployment, cluster: Cluster, node: str | None) -> None:
    """Record in the journal which node is being updated; None when that node is done."""
    write_entry(deployment.path, replace(read_entry(deployment.path, UpdateEntry(cluster.name)), node=node))
