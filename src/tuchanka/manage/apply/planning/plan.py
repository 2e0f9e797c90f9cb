"""Makes a plan: observes all machines at once, and compares them with a topology. Nothing on them is changed."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.files import File
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.contract.configuration import Migration, configuration_of
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment, Lab, needed_by
from tuchanka.cluster.deployment.record import digest
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.deployment.system import system_files
from tuchanka.cluster.recording import read_shared_record
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting.directories import find_migrations
from tuchanka.manage.apply.pending import read_pending
from tuchanka.manage.apply.planning import bare as bare_servers
from tuchanka.manage.apply.planning.archive_place import inspect_place
from tuchanka.manage.apply.planning.compare import (
    WantedSettings,
    compare_files,
    compare_settings,
    compare_shared_keys,
)
from tuchanka.manage.apply.planning.lacks import find_lacks
from tuchanka.manage.apply.planning.membership import list_cluster_versions, narrow_to_stable_part
from tuchanka.manage.apply.planning.model import Difference, FormerOwner, Obstacle, Origin, Plan
from tuchanka.manage.apply.planning.observe import Observed, observe_machine
from tuchanka.manage.apply.planning.outdated import find_reverts
from tuchanka.manage.apply.planning.replacement import find_replacement
from tuchanka.manage.apply.planning.wanted import Wanted, parse_settings, render_wanted, settings_file
from tuchanka.manage.install.machines import all_secrets, given_secrets, read_proxy_files
from tuchanka.manage.install.needs import instances_on
from tuchanka.manage.install.ownership import check_paths
from tuchanka.services import registry
from tuchanka.topology.differ import differences
from tuchanka.topology.types import Cluster, Instance, Topology


async def plan_deployment(deployment: Lab | Servers, topology: Topology) -> Plan:
    """Compare the machines of a deployment with a topology, which need not be the applied topology."""
    earlier = (deployment.topology, *changes.read_unfinished_topologies(deployment))
    new, idle = _list_unmade_clusters(deployment, topology)
    needed = needed_by(topology, [cluster for cluster in topology.clusters if cluster.name not in idle])
    bare = [
        name for name in needed if len(idle) < len(topology.clusters) and _is_bare(deployment, topology, name, new)
    ]
    names = [
        one.name for one in topology.machines if one.name not in bare and "install" in deployment.stages(one.name)
    ]
    wanted = [_render_wanted(deployment, name, topology, earlier) for name in names if not topology.is_replica(name)]
    seen, silent = await observe_machines(with_topology(deployment, topology), topology, wanted)
    emptied = [one.machine for one in wanted if one.machine in seen and is_emptied(topology, one, seen[one.machine])]
    seen = {name: shown for name, shown in seen.items() if name not in emptied}
    found = await _compare(with_topology(deployment, topology), earlier, wanted, seen)
    bare = [machine.name for machine in topology.machines if machine.name in {*bare, *emptied}]
    # Only now are the servers' family and the name of the cluster's password file known.
    conflicts = (remark for remark in check_paths(topology) if remark.severity == "error")
    in_the_way = tuple(Obstacle(remark.key, remark.what, remark.instead) for remark in conflicts)
    on_bare, former_owners = await _inspect_bare_machines(deployment, topology, bare, new)
    in_the_way += on_bare
    for machine in (one for one in wanted if one.machine in seen and not topology.environment.owns_machines):
        coming = bare_servers.list_new_files(topology, earlier, machine.machine)
        unrecorded = sorted(coming - {*seen[machine.machine].record})
        in_the_way += (
            *await bare_servers.find_foreign_files(
                topology, with_topology(deployment, topology).machine(machine.machine), unrecorded
            ),
        )
    members = [name for name in seen if not topology.environment.owns_machines]
    looks = (
        bare_servers.inspect_deployed_server(with_topology(deployment, topology), name, earlier) for name in members
    )
    of_archive = inspect_place(with_topology(deployment, topology), earlier, bare=bare, seen=seen)
    warnings = list[Obstacle]()
    for blocking, risky in await together(*looks, of_archive):
        in_the_way += (*blocking,)
        warnings += risky
    if topology.environment.shares_state:
        history = changes.read_changes(deployment.path)
        warnings += find_reverts(history, partial(changes.parse_topology, deployment), deployment.topology, topology)
    migrations, unknown = await _find_migrations(deployment, seen, skipped={*new, *idle})
    stable = narrow_to_stable_part(topology, earlier)
    lacks, unasked = await find_lacks(with_topology(deployment, topology), stable, seen, {*new, *idle})
    alone = await _find_alone(deployment, found.primaries)
    what = "is running alone, so apply only updates programs and timeouts on the machines that it can reach"
    for name in () if find_replacement(topology, earlier) else alone:
        hint = f"run 'tuchanka restore {name}', and then apply again; for a lost node, see docs/how-to/replace.md"
        warnings.append(Obstacle(name, what, hint))
    return replace(
        found,
        keys=differences(deployment.topology, topology),
        silent=silent,
        differences=(*found.differences, *lacks),
        unseen=(*found.unseen, *unknown, *unasked),
        bare=tuple(bare),
        new=new,
        idle=idle,
        obstacles=in_the_way,
        former_owners=former_owners,
        stamps={name: shown.stamp for name, shown in seen.items()},
        migrations=migrations,
        alone=alone,
        warnings=tuple(warnings),
        unfinished={name: paths for name, paths in read_pending(deployment.path).items() if name in seen},
    )


async def _find_alone(deployment: Deployment, primaries: Collection[str]) -> tuple[str, ...]:
    """Return the clusters in which every instance has a primary, and a synchronous pair is running alone."""
    alone = []
    for cluster in deployment.topology.clusters:
        has_pairs = any(instance.is_pair for instance in cluster.instances)
        if has_pairs and all(instance.name in primaries for instance in cluster.instances):
            state = await stack_of(cluster).observe(deployment, cluster)
            pairs = [(instance.primary, instance.pair) for instance in state.instances if instance.pair]
            if any(primary in pair.sole and pair.mode != "synchronous" for primary, pair in pairs):
                alone.append(cluster.name)
    return tuple(alone)


async def _find_migrations(
    deployment: Deployment, seen: Mapping[str, Observed], skipped: Collection[str]
) -> tuple[tuple[tuple[str, Migration], ...], list[tuple[str, str]]]:
    """Return each cluster's open migrations, and for a cluster that can't be asked the reason."""
    found, unknown = list[tuple[str, Migration]](), []
    for cluster in deployment.topology.clusters:
        if cluster.name not in skipped and all(node.name in seen for node in cluster.nodes):
            try:
                found += ((cluster.name, one) for one in await find_migrations(deployment, cluster))
            except (MachineError, DeadlineExceeded) as error:
                unknown.append((cluster.name, f"the migrations of {cluster.name}: {error}"))
    return tuple(found), unknown


def _list_unmade_clusters(deployment: Deployment, topology: Topology) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the clusters that ``apply`` creates, and a lab's clusters that it leaves to ``up``."""
    was = {cluster.name: cluster for cluster in deployment.topology.clusters}
    set_up = {name for name in was if any("setup" in deployment.stages(node.name) for node in was[name].nodes)}
    set_up |= {name for name in was if changes.is_set_up(deployment, was[name])}
    unmade = [cluster.name for cluster in topology.clusters if cluster.name not in set_up]
    idle = tuple(name for name in unmade if name in was and topology.environment.owns_machines)
    return tuple(name for name in unmade if name not in idle), idle


def _is_bare(deployment: Deployment, topology: Topology, name: str, new: Collection[str]) -> bool:
    """Say whether a machine needs a full installation; a machine of only new clusters always gets it again."""
    if changes.read_note(deployment.path, "machine", name) == changes.BEGUN or name in changes.read_retired_machines(
        deployment
    ):
        return True
    clusters = (cluster for cluster in topology.clusters if name in needed_by(topology, [cluster]))
    return "install" not in deployment.stages(name) or all(
        cluster.name in new and not changes.is_set_up(deployment, cluster) for cluster in clusters
    )


def is_emptied(topology: Topology, wanted: Wanted, observed: Observed) -> bool:
    """Say whether a machine has lost all of tuchanka's files, as after a reinstallation. Pure."""
    if topology.environment.owns_machines and not topology.is_node(wanted.machine):
        return False  # the lab's stages tell; the witness of an old lab has no file that is as this version writes it
    own = wanted.files.keys() - system_files(topology, topology.machine(wanted.machine)).keys()
    versions = (wanted.files, *wanted.earlier)
    ours = {(path, digest(file.content)) for files in versions for path, file in files.items() if path in own}
    there = {(path, found.digest) for path, found in observed.files.items()}
    return bool(own) and not (observed.record or observed.servers or ours & there)


def _render_wanted(deployment: Lab | Servers, name: str, topology: Topology, earlier: Sequence[Topology]) -> Wanted:
    """Return what is wanted on a machine, with the secrets that it was given first."""
    given = with_topology(deployment, next(one for one in (*earlier, topology) if one.has_machine(name)))
    secrets, is_node = all_secrets(given, name), given.topology.is_node(name)
    if is_node:
        secrets |= configuration_of(given.topology.cluster_of(name)).secret_files(given)
    consumed = {path for service in registry.used(given.topology) for path in service.consumes}
    wanted = render_wanted(
        name, topology, earlier, {path: file for path, file in secrets.items() if path not in consumed}
    )
    of_node = given_secrets(given, name) if is_node else {}
    return replace(wanted, given={*of_node, *read_proxy_files(given.topology, name)})


async def _compare(
    deployment: Deployment, earlier: Sequence[Topology], wanted: Sequence[Wanted], seen: Mapping[str, Observed]
) -> Plan:
    """Compare what was seen with the lab's topology. ``earlier`` were applied last, or begun since."""
    topology = deployment.topology
    stable = narrow_to_stable_part(topology, earlier)
    found, unseen = list[Difference](), list(list_unseen_servers(stable, seen))
    for machine in wanted:
        if machine.machine in seen:
            found += compare_machine(topology, machine, seen[machine.machine])
    stacks = {cluster.name: cluster.stack for cluster in earlier[0].clusters}
    clusters = [
        cluster
        for cluster in stable.clusters
        if stacks.get(cluster.name) == cluster.stack and any(node.name in seen for node in cluster.nodes)
    ]
    for shared, why_not in await together(
        *(_compare_shared(deployment, earlier, cluster, seen) for cluster in clusters)
    ):
        found += shared
        unseen += why_not
    asked = {machine.machine: tuple(filter(machine.is_asked, machine.usages)) for machine in wanted}
    return Plan(differences=tuple(found), asked=asked, primaries=find_primaries(seen), unseen=tuple(unseen))


async def _inspect_bare_machines(
    deployment: Lab | Servers, topology: Topology, names: Sequence[str], new: Collection[str]
) -> tuple[tuple[Obstacle, ...], tuple[FormerOwner, ...]]:
    """Return the obstacles on the bare machines, and the deployments from which machines are taken over."""
    if isinstance(deployment, Lab):
        what, retired = "was removed from the lab, but its disks are kept", changes.read_retired_machines(deployment)
        hint = "run 'tuchanka forget' to delete the disks, or choose another name"
        return tuple(Obstacle(name, what, hint) for name in names if name in retired), ()

    async def look(name: str) -> tuple[list[Obstacle], FormerOwner | None]:
        first = (cluster for cluster in topology.clusters if cluster.name in new and cluster.nodes[0].name == name)
        vips = [vip for cluster in first for instance in cluster.instances for vip in instance.vips]
        ours = bool(changes.read_note(deployment.path, "machine", name))
        return await bare_servers.inspect_bare_server(
            with_topology(deployment, topology), name, vips, ours=ours, known=deployment.made(name)
        )

    found = await together(*map(look, names))
    obstacles = tuple(obstacle for own, _ in found for obstacle in own)
    return obstacles, tuple(owner for _, owner in found if owner)


async def observe_machines(
    deployment: Deployment, topology: Topology, wanted: Sequence[Wanted]
) -> tuple[dict[str, Observed], dict[str, str]]:
    """Return machine → its observed state, and machine → why it could not be observed."""

    async def look(machine: Wanted) -> tuple[str, Observed | str]:
        name = machine.machine
        try:
            return name, await observe_machine(deployment.machine(name), machine, instances_on(topology, name))
        except (MachineError, DeadlineExceeded) as error:
            return name, str(error).removeprefix(f"{name}: ")

    answers = await together(*map(look, wanted))
    return (
        {name: answer for name, answer in answers if isinstance(answer, Observed)},
        {name: answer for name, answer in answers if isinstance(answer, str)},
    )


def find_primaries(seen: Mapping[str, Observed]) -> dict[str, str]:
    """Return instance → the node whose server takes writes. Pure."""
    return {name: node for node, shown in seen.items() for name, server in shown.servers.items() if server.primary}


def list_unseen_servers(topology: Topology, seen: Mapping[str, Observed]) -> Iterable[tuple[str, str]]:
    """Yield the cluster, and a line, for each instance with servers that didn't answer. Pure."""
    for name, instance in (
        (cluster.name, instance) for cluster in topology.clusters for instance in cluster.instances
    ):
        if nodes := [node for node in instance.nodes if node in seen and instance.name not in seen[node].servers]:
            yield name, f"the running settings of {instance.name}: no server answers on {', '.join(nodes)}"


def compare_machine(topology: Topology, wanted: Wanted, observed: Observed) -> list[Difference]:
    """Return what differs on one machine: its files, then its servers. Pure."""
    found = list(compare_files(wanted, observed))
    if topology.witness and wanted.machine == topology.witness.name:  # no restore gives it its certificates again
        lost = wanted.secrets.keys() - observed.files.keys()
        found = [
            replace(own, origin="lost", asked=True) if own.by_hand and own.subject in lost else own for own in found
        ]
    origins = {difference.subject: difference.origin for difference in found}
    for instance in instances_on(topology, wanted.machine):
        if server := observed.servers.get(instance.name):
            settings = derive_wanted_settings(topology, wanted, observed, instance)
            if (origin := origins.get(settings_file(instance))) in {"version", "unknown"} and origin:
                settings = replace(settings, origin=origin)
            found += compare_settings(settings, server)
    return found


def derive_wanted_settings(
    topology: Topology, wanted: Wanted, observed: Observed, instance: Instance
) -> WantedSettings:
    """Return the parameters that a server must run with: those rendered, and those that its stack adds. Pure."""
    cluster = topology.cluster_of(wanted.machine)
    of_stack = partial(configuration_of(cluster).server_settings, cluster)

    def values(files: Mapping[str, File]) -> dict[str, str]:
        rendered = parse_settings(files, instance)
        added = of_stack(replace(instance, settings=rendered))
        return rendered | {name: value for name, value in added.items() if value is not None}

    file = observed.files.get(settings_file(instance))
    return WantedSettings(
        wanted.machine,
        instance.name,
        values(wanted.files),
        tuple(map(values, wanted.earlier)),
        file.path if file else settings_file(instance),
        of_stack={name for name, value in of_stack(instance).items() if value is not None},
        ignored={name for name, value in of_stack(instance).items() if value is None},
    )


async def _compare_shared(
    deployment: Deployment, earlier: Sequence[Topology], cluster: Cluster, seen: Mapping[str, Observed]
) -> tuple[list[Difference], list[tuple[str, str]]]:
    """Return the differences in a cluster's shared configuration, and why it could not be read, if so."""
    configuration = configuration_of(cluster)
    nodes = [node.name for node in reversed(cluster.nodes) if node.name in seen]
    # A node without a server may have left the cluster, and know only what was shared then.
    member = max(nodes, key=lambda node: bool(seen[node].servers))
    what = f"the {configuration.shared_name} of {cluster.name}"
    try:
        live = await configuration.read_shared(deployment, cluster, member)
        if live is None:
            return [], [(cluster.name, f"{what}: cannot be read on {member}")]
        wanted, *before = [
            await configuration.render_shared(deployment, other, other.cluster(cluster.name), nodes[0])
            for other in (deployment.topology, *earlier)
            if list_cluster_versions(cluster.name, [other])
        ]
    except (MachineError, DeadlineExceeded) as error:
        return [], [(cluster.name, f"{what}: {error}")]
    otherwise: Origin = "hand" if seen[member].record else "unknown"
    usage_of = partial(configuration.find_key_impact, cluster)
    record: Mapping[str, str] | None = read_shared_record(deployment.path, cluster.name)
    if record is None and list_cluster_versions(cluster.name, earlier[:1]):
        record = configuration.infer_record(earlier[0], earlier[0].cluster(cluster.name), before[0])
    return list(compare_shared_keys(cluster.name, wanted, before, live, usage_of, otherwise, record)), []
