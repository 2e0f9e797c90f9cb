"""Makes a plan: observes all machines at once, and compares them with a topology. Nothing on them is changed."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from tuchanka.base.errors import DeadlineExceeded, MachineError, Problem
from tuchanka.base.waiting import both, together
from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment, Lab, needed_by
from tuchanka.cluster.deployment.record import digest
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.deployment.system import system_files
from tuchanka.cluster.recording import read_shared_record
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.planning import bare as bare_servers
from tuchanka.manage.apply.planning.archive_place import inspect_place
from tuchanka.manage.apply.planning.compare import (
    WantedSettings,
    compare_files,
    compare_settings,
    compare_shared_keys,
)
from tuchanka.manage.apply.planning.databases import add_databases, compare_databases
from tuchanka.manage.apply.planning.lacks import find_lacks
from tuchanka.manage.apply.planning.membership import list_cluster_versions, narrow_to_stable_part
from tuchanka.manage.apply.planning.migrating import find_migrations, warn_of_older_nodes
from tuchanka.manage.apply.planning.model import Difference, FormerOwner, Origin, Plan, Unseen, as_warnings
from tuchanka.manage.apply.planning.observe import Observed, observe_machine
from tuchanka.manage.apply.planning.outdated import find_reverts
from tuchanka.manage.apply.planning.replacement import find_replacement
from tuchanka.manage.apply.planning.wanted import Wanted, merge_settings, render_wanted, settings_file
from tuchanka.manage.install.machines import all_secrets, given_secrets, read_proxy_files
from tuchanka.manage.install.needs import instances_on
from tuchanka.manage.install.ownership import check_paths
from tuchanka.migrations.servers.migration import Migration
from tuchanka.migrations.servers.r02_shared_record import infer_shared_record
from tuchanka.services import registry
from tuchanka.topology.differ import differences
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology


async def plan_deployment(deployment: Lab | Servers, topology: Topology) -> Plan:
    """Compare the machines of a deployment with a topology, which need not be the applied topology."""
    earlier = (deployment.topology, *changes.read_unfinished_topologies(deployment))
    desired = with_topology(deployment, topology)
    new, idle = _list_uncreated_clusters(deployment, topology)
    bare = _list_uninstalled_machines(deployment, topology, new, idle)
    wanted = {
        machine.name: _render_wanted(deployment, machine.name, topology, earlier)
        for machine in topology.machines
        if machine.name not in bare and "install" in deployment.stages(machine.name)
        if not topology.is_replica(machine.name)
    }
    observed, silent = await observe_machines(desired, topology, [*wanted.values()])
    bare |= {name for name in observed if _has_lost_installation(topology, wanted[name], observed[name])}
    observed = {name: state for name, state in observed.items() if name not in bare}

    plan = replace(
        await _compare(desired, earlier, [*wanted.values()], observed),
        keys=differences(deployment.topology, topology),
        silent=silent,
        bare=tuple(machine.name for machine in topology.machines if machine.name in bare),
        new=new,
        idle=idle,
        stamps={name: state.stamp for name, state in observed.items()},
        unfinished={name: paths for name, paths in changes.read_pending(deployment.path).items() if name in observed},
    )
    completion = _complete_plan(deployment, topology, earlier, observed, plan)
    return add_databases(*await both(completion, compare_databases(desired, earlier, plan)))


async def _complete_plan(
    deployment: Lab | Servers,
    topology: Topology,
    earlier: Sequence[Topology],
    observed: Mapping[str, Observed],
    plan: Plan,
) -> Plan:
    """Return the plan with what takes further questions to the machines: obstacles, migrations and requirements."""
    desired, stable = with_topology(deployment, topology), narrow_to_stable_part(topology, earlier)
    (plan, alone), ((migrations, unmigrated), (lacks, unchecked)) = await both(
        both(_add_obstacles(deployment, topology, earlier, observed, plan), _find_alone(deployment, plan.primaries)),
        both(
            _find_migrations(deployment, observed, plan),
            find_lacks(desired, stable, observed, {*plan.new, *plan.idle}),
        ),
    )
    plan = _add_reverts(deployment, topology, plan)
    gets_standby = plan.bare or find_replacement(topology, earlier)
    lone_warnings = () if gets_standby else map(_warn_of_lone_pair, alone)
    return replace(
        plan,
        migrations=migrations,
        alone=alone,
        differences=(*plan.differences, *lacks),
        unseen=(*plan.unseen, *unmigrated, *unchecked),
        warnings=(*plan.warnings, *warn_of_older_nodes(plan, deployment.topology), *lone_warnings),
    )


async def _add_obstacles(
    deployment: Lab | Servers,
    topology: Topology,
    earlier: Sequence[Topology],
    observed: Mapping[str, Observed],
    plan: Plan,
) -> Plan:
    """Return the plan with what stands in the way of a new topology: in its paths, on servers, and in the archive."""
    desired = with_topology(deployment, topology)
    # ``check`` knows neither the servers' family nor the name of the cluster's password file.
    obstacles = [problem for problem in check_paths(topology) if problem.severity == "error"]
    on_bare_machines, former_owners = await _inspect_bare_machines(deployment, topology, plan.bare, plan.new)
    obstacles += on_bare_machines
    servers = [] if topology.environment.owns_machines else [*observed]
    for name in servers:
        unrecorded = bare_servers.list_new_files(topology, earlier, name) - {*observed[name].record}
        obstacles += await bare_servers.find_foreign_files(topology, desired.machine(name), sorted(unrecorded))
    warnings = [*plan.warnings]
    for new_obstacles, new_warnings in await together(
        *(bare_servers.inspect_deployed_server(desired, name, earlier) for name in servers),
        inspect_place(desired, earlier, bare=plan.bare, seen=observed),
    ):
        obstacles += new_obstacles
        warnings += as_warnings(new_warnings)
    return replace(plan, obstacles=tuple(obstacles), warnings=tuple(warnings), former_owners=former_owners)


def _add_reverts(deployment: Deployment, topology: Topology, plan: Plan) -> Plan:
    """Return the plan with a warning for each earlier change that it undoes, since the file may be outdated."""
    if not topology.environment.shares_state:
        return plan
    history = changes.read_changes(deployment.path)
    warnings = find_reverts(history, partial(changes.parse_topology, deployment), deployment.topology, topology)
    return replace(plan, warnings=(*plan.warnings, *warnings))


def _warn_of_lone_pair(cluster: str) -> Problem:
    what = "is running alone, so apply only updates programs and timeouts on the machines that it can reach"
    hint = f"run 'tuchanka restore {cluster}', and then apply again; for a lost node, see docs/emergencies.md"
    return Problem(cluster, what, hint, "warning")


async def _find_alone(deployment: Deployment, primaries: Collection[str]) -> tuple[str, ...]:
    """Return the clusters in which a two-node synchronous instance commits without its standby.

    Only clusters whose instances are all in ``primaries``, the instances with a running primary, are examined.
    """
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
    deployment: Deployment, observed: Mapping[str, Observed], plan: Plan
) -> tuple[tuple[tuple[str, Migration], ...], list[Unseen]]:
    """Return the open migrations of each existing cluster whose nodes all answer, and what could not be checked."""
    migrations, unseen = list[tuple[str, Migration]](), list[Unseen]()
    for cluster in deployment.topology.clusters:
        if cluster.name not in {*plan.new, *plan.idle} and all(node.name in observed for node in cluster.nodes):
            try:
                open_migrations = await find_migrations(deployment, cluster, plan)
                migrations += ((cluster.name, migration) for migration in open_migrations)
            except (MachineError, DeadlineExceeded) as error:
                unseen.append(Unseen(cluster.name, f"the migrations of {cluster.name}: {error}"))
    return tuple(migrations), unseen


def _list_uncreated_clusters(deployment: Deployment, topology: Topology) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the names of the clusters that ``apply`` has to create, and of a lab's clusters that wait for ``up``."""
    applied = {cluster.name: cluster for cluster in deployment.topology.clusters}

    def is_created(cluster: Cluster) -> bool:
        has_set_up_node = any("setup" in deployment.stages(node.name) for node in cluster.nodes)
        return has_set_up_node or changes.is_set_up(deployment, cluster)

    created = {name for name, cluster in applied.items() if is_created(cluster)}
    uncreated = [cluster.name for cluster in topology.clusters if cluster.name not in created]
    idle = tuple(name for name in uncreated if name in applied and topology.environment.owns_machines)
    return tuple(name for name in uncreated if name not in idle), idle


def _list_uninstalled_machines(
    deployment: Deployment, topology: Topology, new: Collection[str], idle: Collection[str]
) -> set[str]:
    """Return the machines that need a full installation according to the state folder.

    ``new`` and ``idle`` are clusters that are not created yet. An idle cluster needs no machine, and a machine that
    only new clusters need is always installed again.
    """
    clusters = [cluster for cluster in topology.clusters if cluster.name not in idle]
    if not clusters:
        return set()
    existing = [
        cluster for cluster in topology.clusters if cluster.name not in new or changes.is_set_up(deployment, cluster)
    ]
    in_use = {name for cluster in existing for name in needed_by(topology, [cluster])}
    retired = changes.read_retired_machines(deployment)

    def is_installed(name: str) -> bool:
        is_interrupted = changes.read_note(deployment.path, "machine", name) == changes.BEGUN
        return "install" in deployment.stages(name) and not is_interrupted and name not in retired

    return {name for name in needed_by(topology, clusters) if not (name in in_use and is_installed(name))}


def _has_lost_installation(topology: Topology, wanted: Wanted, observed: Observed) -> bool:
    """Say whether a machine has none of tuchanka's files and no running server, as after a reinstallation. Pure."""
    if topology.environment.owns_machines and not topology.is_node(wanted.machine):
        return False  # the lab's stages decide: an old lab's witness has no file that is as this version writes it
    if observed.record or observed.servers:
        return False
    paths = wanted.files.keys() - system_files(topology, topology.machine(wanted.machine)).keys()
    versions = (wanted.files, *wanted.earlier)
    rendered = {(path, digest(file.content)) for files in versions for path, file in files.items() if path in paths}
    return bool(paths) and rendered.isdisjoint((path, file.digest) for path, file in observed.files.items())


def _render_wanted(deployment: Lab | Servers, name: str, topology: Topology, earlier: Sequence[Topology]) -> Wanted:
    """Return the files and secrets that the machine ``name`` is to have, for comparison with its actual files.

    The secrets come from the first of the ``earlier`` topologies that has the machine, or else from ``topology``.
    Those that a service deletes after reading them are left out.
    """
    first = with_topology(deployment, next(version for version in (*earlier, topology) if version.has_machine(name)))
    secrets, user_files = all_secrets(first, name), {*read_proxy_files(first.topology, name)}
    if first.topology.is_node(name):
        secrets |= configuration_of(first.topology.cluster_of(name)).secret_files(first)
        user_files.update(given_secrets(first, name))
    consumed = {path for service in registry.used(first.topology) for path in service.consumes}
    staying_secrets = {path: file for path, file in secrets.items() if path not in consumed}
    return replace(render_wanted(name, topology, earlier, staying_secrets), given=user_files)


async def _compare(
    desired: Deployment, earlier: Sequence[Topology], wanted: Sequence[Wanted], observed: Mapping[str, Observed]
) -> Plan:
    """Return a plan with the differences on the observed machines, and in the CIB or DCS of their clusters.

    ``earlier`` has the topology that was applied last, and then those of unfinished changes.
    """
    stable = narrow_to_stable_part(desired.topology, earlier)
    drift, unseen = list[Difference](), [*list_unseen_servers(stable, observed)]
    for files in wanted:
        if files.machine in observed:
            drift += compare_machine(desired.topology, files, observed[files.machine])
    applied_stacks = {cluster.name: cluster.stack for cluster in earlier[0].clusters}
    comparisons = (
        _compare_shared(desired, earlier, cluster, observed)
        for cluster in stable.clusters
        if applied_stacks.get(cluster.name) == cluster.stack and any(node.name in observed for node in cluster.nodes)
    )
    for shared_drift, failures in await together(*comparisons):
        drift += shared_drift
        unseen += failures
    asked = {files.machine: tuple(filter(files.is_asked, files.usages)) for files in wanted}
    return Plan(differences=tuple(drift), asked=asked, primaries=find_primaries(observed), unseen=tuple(unseen))


async def _inspect_bare_machines(
    deployment: Lab | Servers, topology: Topology, names: Sequence[str], new_clusters: Collection[str]
) -> tuple[tuple[Problem, ...], tuple[FormerOwner, ...]]:
    """Return what keeps the machines ``names`` from being installed, and the lost deployments found on them."""
    if isinstance(deployment, Lab):
        what, retired = "was removed from the lab, but its disks are kept", changes.read_retired_machines(deployment)
        hint = "run 'tuchanka forget' to delete the disks, or choose another name"
        return tuple(Problem(name, what, hint) for name in names if name in retired), ()

    async def inspect_server(name: str) -> tuple[list[Problem], FormerOwner | None]:
        # The first node of each new cluster checks that the cluster's VIPs are unused.
        clusters = (cluster for cluster in map(topology.cluster, new_clusters) if cluster.nodes[0].name == name)
        vips = [vip for cluster in clusters for instance in cluster.instances for vip in instance.vips]
        ours = bool(changes.read_note(deployment.path, "machine", name))
        return await bare_servers.inspect_bare_server(
            with_topology(deployment, topology), name, vips, ours=ours, known=deployment.made(name)
        )

    results = await together(*map(inspect_server, names))
    obstacles = tuple(obstacle for server_obstacles, _ in results for obstacle in server_obstacles)
    return obstacles, tuple(owner for _, owner in results if owner)


async def observe_machines(
    deployment: Deployment, topology: Topology, wanted: Sequence[Wanted]
) -> tuple[dict[str, Observed], dict[str, str]]:
    """Return machine → its observed state, and machine → why it could not be observed."""

    async def observe(files: Wanted) -> tuple[str, Observed | str]:
        name = files.machine
        try:
            return name, await observe_machine(deployment.machine(name), files, instances_on(topology, name))
        except (MachineError, DeadlineExceeded) as error:
            return name, str(error).removeprefix(f"{name}: ")

    answers = await together(*map(observe, wanted))
    return (
        {name: answer for name, answer in answers if isinstance(answer, Observed)},
        {name: answer for name, answer in answers if isinstance(answer, str)},
    )


def find_primaries(observed: Mapping[str, Observed]) -> dict[str, str]:
    """Return instance → the node whose server takes writes. Pure."""
    return {
        name: node for node, state in observed.items() for name, server in state.servers.items() if server.primary
    }


def list_unseen_servers(topology: Topology, observed: Mapping[str, Observed]) -> Iterable[Unseen]:
    """Yield the settings of each instance whose server did not answer on an observed node. Pure."""
    for cluster in topology.clusters:
        for instance in cluster.instances:
            nodes = [
                node for node in instance.nodes if node in observed and instance.name not in observed[node].servers
            ]
            if nodes:
                what = f"the running settings of {instance.name}: no server answers on {', '.join(nodes)}"
                yield Unseen(cluster.name, what)


def compare_machine(topology: Topology, wanted: Wanted, observed: Observed) -> list[Difference]:
    """Return what differs on one machine: its files, then the settings of its running servers. Pure."""
    drift = [*compare_files(wanted, observed)]
    if topology.witness and wanted.machine == topology.witness.name:
        # ``restore`` gives a node its lost secrets again, but only ``apply`` does that for the witness.
        lost_secrets = wanted.secrets.keys() - observed.files.keys()
        for index, file in enumerate(drift):
            if file.by_hand and file.subject in lost_secrets:
                drift[index] = replace(file, origin="lost", asked=True)
    file_origins = {file.subject: file.origin for file in drift}
    for instance in instances_on(topology, wanted.machine):
        if server := observed.servers.get(instance.name):
            settings = _derive_wanted_settings(topology, wanted, observed, instance)
            origin = file_origins.get(settings_file(instance), settings.origin)
            if origin in {"version", "unknown"}:  # the settings differ for the same reason as their file
                settings = replace(settings, origin=origin)
            drift += compare_settings(settings, server)
    return drift


def _derive_wanted_settings(
    topology: Topology, wanted: Wanted, observed: Observed, instance: Instance
) -> WantedSettings:
    """Return the parameters that a server must run with: those rendered, and those that its stack adds. Pure."""
    cluster = topology.cluster_of(wanted.machine)
    stack_settings = configuration_of(cluster).server_settings(cluster, instance)
    file = observed.files.get(settings_file(instance))
    return WantedSettings(
        wanted.machine,
        instance.name,
        merge_settings(cluster, instance, wanted.files),
        tuple(merge_settings(cluster, instance, files) for files in wanted.earlier),
        file.path if file else settings_file(instance),
        of_stack={name for name, value in stack_settings.items() if value is not None},
        ignored={name for name, value in stack_settings.items() if value is None},
    )


async def _compare_shared(
    deployment: Deployment, earlier: Sequence[Topology], cluster: Cluster, observed: Mapping[str, Observed]
) -> tuple[list[Difference], list[Unseen]]:
    """Return the differences in a cluster's CIB or DCS, and why it could not be read, if so.

    ``earlier`` are the applied topology and those of unfinished changes; they tell each difference's origin.
    """
    configuration = configuration_of(cluster)
    nodes = [node.name for node in reversed(cluster.nodes) if node.name in observed]
    # A node without a server may have left the cluster, and know only what was shared then.
    member = max(nodes, key=lambda node: bool(observed[node].servers))
    what = f"the {configuration.shared_name} of {cluster.name}"
    try:
        live = await configuration.read_shared(deployment, cluster, member)
        if live is None:
            return [], [Unseen(cluster.name, f"{what}: cannot be read on {member}", is_shared=True)]
        wanted, *rendered_earlier = [
            await configuration.render_shared(deployment, other, other.cluster(cluster.name), nodes[0])
            for other in (deployment.topology, *earlier)
            if list_cluster_versions(cluster.name, [other])
        ]
    except (MachineError, DeadlineExceeded) as error:
        return [], [Unseen(cluster.name, f"{what}: {error}", is_shared=True)]
    default_origin: Origin = "hand" if observed[member].record else "unknown"
    find_impact = partial(configuration.find_key_impact, cluster)
    record: Mapping[str, str] | None = read_shared_record(deployment.path, cluster.name)
    if record is None and list_cluster_versions(cluster.name, earlier[:1]):
        record = infer_shared_record(earlier[0], earlier[0].cluster(cluster.name), rendered_earlier[0])
    drift = compare_shared_keys(cluster.name, wanted, rendered_earlier, live, find_impact, default_origin, record)
    return [*drift], []
