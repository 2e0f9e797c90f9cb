"""Dissolves a cluster that was made of a single server, and gives that server its own files and unit back.

The stack is stopped in maintenance mode, which leaves the servers running. From then on the deployment counts as not
deployed, so no other command touches the server. One restart follows. Each step is safe to repeat.
"""

from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, replace

from tuchanka.base.errors import DeploymentError
from tuchanka.base.quoting import literal
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.contract.single_server import handover_of
from tuchanka.cluster.contract.stack import observe_for_decision, stack_of
from tuchanka.cluster.deployment.inherited import read_inheritance, record_inheritance
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.cluster.state_store.journal import ApplyEntry, HandBackEntry, end_entry
from tuchanka.machines.base import Node
from tuchanka.manage.apply import changes
from tuchanka.manage.apply.acting import copies, machines
from tuchanka.manage.apply.single_server import access, standbys
from tuchanka.manage.apply.single_server.exchange import is_handed_over, locate_own_config, restart_as
from tuchanka.manage.apply.single_server.hand_over import is_primary
from tuchanka.manage.procedure.tasks import STOPPED, Procedure, Task, carry_out
from tuchanka.node.postgres import data_files, pg_ctl, storage
from tuchanka.node.postgres.long_work import psql_long
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.recover import is_standby
from tuchanka.node.postgres.work_unit import stop_work
from tuchanka.node.slots.rules import name_stream_slot
from tuchanka.node.slots.timeouts import RESET_ROLE_DEFAULT
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.postgres.logical_slots import list_guard_state
from tuchanka.postgres.single_server import MARK
from tuchanka.services import exporters
from tuchanka.stacks.common import slot_guard
from tuchanka.stacks.common.own_objects import OWN_SESSION, list_own_roles
from tuchanka.topology.instance import Instance
from tuchanka.topology.single_server import Inheritance
from tuchanka.topology.types import Cluster

CLAIMED = ("create",)
"""The stages of a server on which nothing is installed."""


@dataclass(frozen=True, slots=True)
class HandBack:
    """What ``hand-back`` is about to do. ``restarts``: the server has the cluster's configuration.

    ``replicas`` are the nodes whose standby becomes a hand-made replica again.
    """

    cluster: Cluster
    instance: Instance
    record: Inheritance
    restarts: bool
    replicas: tuple[str, ...] = ()

    @property
    def node(self) -> str:
        """The node of the original standalone server, which the cluster was created from."""
        return str(self.instance.data_from)

    def describe_steps(self) -> Iterator[str]:
        """Yield a line for each step."""
        server = f"{self.record.version}/{self.record.name}"
        if self.restarts:
            yield f"{self.cluster.name}: stop the cluster software, while the servers keep running"
            yield f"{self.node}: remove the VIPs, and restart PostgreSQL as the single server {server}"
        for node in self.replicas:
            yield f"{node}: run PostgreSQL as the replica {self.record.version}/{self.record.replicas[node].name}"
        if others := ", ".join(node for node in access.list_standbys(self.instance) if node not in self.replicas):
            yield f"{others}: stop PostgreSQL, and rename the copy to {self.instance.paths.data}{data_files.KEPT}N"
        yield f"{self.node}: drop the cluster's roles and slots, and the database {self.instance.paths.heartbeat}"
        yield f"{', '.join(node.name for node in self.cluster.nodes)}: remove the cluster's files; packages stay"


async def plan_hand_back(servers: Servers) -> HandBack:
    """Plan the cluster's return to the original single server, and check that no commit is lost; change nothing.

    Raises:
        DeploymentError: it can't.
        MachineError, DeadlineExceeded: a machine doesn't answer, and could start the cluster again later.
    """
    topology, records = servers.topology, read_inheritance(servers.folder)
    instances = [instance for cluster in topology.clusters for instance in cluster.instances]
    taken_over = (instance for instance in instances if instance.data_from in instance.nodes)
    instance = next((instance for instance in taken_over if instance.name in records), None)
    if instance is None:
        hint = "only an instance with data_from can be handed back"
        raise DeploymentError("no single server was taken over", where=topology.source, hint=hint)
    if instances[1:]:
        hint = "remove the other instances first, with 'tuchanka apply --prune'"
        raise DeploymentError(f"{instance.name} is not the only instance", where=topology.source, hint=hint)
    if topology.replicas:
        hint = "remove the replicas first, with 'tuchanka apply --prune'"
        raise DeploymentError(f"{topology.replicas[0].name} is a replica", where=topology.source, hint=hint)
    (cluster,), record, machine = topology.clusters, records[instance.name], servers.machine(str(instance.data_from))
    if instance.postgresql != record.version:
        what = f"was upgraded, and the single server's files are those of PostgreSQL {record.version}"
        raise DeploymentError(what, where=instance.name, hint="use 'tuchanka leave' instead")
    await together(*(each.run(["true"]) for each in servers.machines_of((cluster,))))
    replicas = [node for node in instance.nodes if await _can_be_replica(servers.machine(node), instance, record)]
    planned = HandBack(cluster, instance, record, await is_handed_over(machine, record), tuple(replicas))
    if changes.is_set_up(servers, cluster):
        if not planned.restarts:
            what = f"the single server's files are missing from {locate_own_config(record, machine.name)}"
            raise DeploymentError(what, where=machine.name, hint="restore that directory from a backup")
        await _require_primary(servers, instance)
        await _refuse_logical_slots(servers, planned)
    return planned


async def _can_be_replica(machine: Node, instance: Instance, record: Inheritance) -> bool:
    """Say whether a node still has the files of its hand-made replica, and data that is no second primary."""
    if machine.name not in record.replicas:
        return False
    is_lost = (await machine.run(["test", "-d", locate_own_config(record, machine.name)], check=False)).status
    return not is_lost and await is_standby(machine, instance.paths)


async def _restore_replica(servers: Servers, planned: HandBack, node: str) -> None:
    """Make the node's standby the replica that it was before the cluster existed: with its slot, files and unit."""
    if slot := planned.record.replicas[node].slot:
        statement = (
            f"select pg_create_physical_replication_slot({literal(slot)}, true)"  # noqa: S608 - quoted
            f" where not exists (select from pg_replication_slots where slot_name = {literal(slot)});\n"
        )
        await psql(servers.machine(planned.node), planned.instance.port, statement)
    dropped = await _find_standby_slots(servers, planned)
    await restart_as(servers, planned.instance, planned.record, "single", replica=node, dropped_slots=dropped)


def _list_node_slots(planned: HandBack) -> set[str]:
    """Return the slots that the cluster may have created for its nodes."""
    nodes = planned.instance.nodes
    return {*map(handover_of(planned.cluster).name_slot, nodes), *map(name_stream_slot, nodes)}


async def _find_standby_slots(servers: Servers, planned: HandBack) -> set[str]:
    """Return the slots to drop on a standby, which would retain WAL forever once no cluster advances them."""
    slots = _list_node_slots(planned)
    if planned.cluster.traits.has_etcd:  # every node has a copy of the permanent slots in the DCS
        slots.update(planned.record.slots)
    if planned.instance.failover_slots:
        query = "select slot_name from pg_replication_slots where failover;\n"
        slots.update((await psql(servers.machine(planned.node), planned.instance.port, query)).stdout.split())
    return slots


async def _require_primary(servers: Servers, instance: Instance) -> None:
    """Raise ``DeploymentError`` unless the original server's node (``data_from``) has the only primary."""
    roles = await together(*(is_primary(servers, instance, node) for node in instance.nodes))
    if [node for node, writes in zip(instance.nodes, roles, strict=True) if writes] != [instance.data_from]:
        hint = f"run 'tuchanka up' and 'tuchanka switchover {instance.name} --to {instance.data_from}' first"
        what = f"is not the only primary of {instance.name}, so it may lack commits"
        raise DeploymentError(what, where=str(instance.data_from), hint=hint)


async def _refuse_logical_slots(servers: Servers, planned: HandBack) -> None:
    """Raise ``DeploymentError`` if there are logical slots that the server's original wal_level does not permit."""
    query = "select string_agg(slot_name, ', ') from pg_replication_slots where slot_type = 'logical';\n"
    slots = (await psql(servers.machine(planned.node), planned.instance.port, query)).stdout.strip()
    if slots and planned.record.wal_level != "logical":
        what = f"the single server's wal_level = {planned.record.wal_level} permits no logical slot, such as {slots}"
        raise DeploymentError(what, where=planned.node, hint="drop these slots first")


async def hand_back(servers: Servers, planned: HandBack, progress: Progress) -> None:
    """Dissolve the cluster as ``planned``, and run the original single server with its own files again.

    Raises:
        TuchankaError: a step has failed; the server serves, with its own configuration or with the cluster's.
    """
    text = servers.folder.read_topology()
    change = changes.begin_change(servers.path, [f"{planned.instance.name}: handed back to {planned.node}"], text)
    end_entry(servers.path, ApplyEntry())  # a takeover that has not ended
    await carry_out(servers, describe_hand_back(servers, planned, change.number, progress), progress)
    changes.drop_notes(servers.path)
    for name in filter(servers.made, (machine.name for machine in servers.topology.machines)):
        servers.keep_stages(name, CLAIMED)
        if not servers.topology.is_node(name):  # it may serve others, so it keeps its files
            changes.record_note(servers.path, "machine", name, changes.BEGUN)
    changes.record_outcome(servers.path, change, changes.DONE)
    record_inheritance(servers.path, {})


def describe_hand_back(servers: Servers, planned: HandBack, number: int, progress: Progress) -> Procedure:
    """Return the resumable procedure that dissolves a cluster into the standalone server that it was made from.

    It stops Pacemaker or Patroni, restarts the server with its own files, and removes the cluster's files and roles.
    ``number`` is the change's number, which goes into the names of the renamed data directories.
    """
    cluster, instance, source = planned.cluster, planned.instance, servers.machine(planned.node)

    async def stop() -> None:
        if changes.is_set_up(servers, cluster):
            await _stop_stack(servers, planned, progress)

    async def restart() -> None:
        if planned.restarts:
            with progress.step("hand back", planned.node):
                if await is_primary(servers, instance, planned.node):
                    await checkpoint(source, instance.paths, instance.port)
                await restart_as(servers, instance, planned.record, "single")
        await access.end_units(source, instance, "relay", "hold-wal")

    async def clear(name: str) -> None:
        with progress.step("remove", name):
            await _clear_node(servers, planned, name, number)

    async def remove() -> None:
        await together(*(clear(node.name) for node in cluster.nodes))
        with progress.step("roles", planned.node):
            await access.remove_rules(source, planned.record.hba_file)
            await _drop_objects(servers, planned)

    tasks = [Task(act.__name__, act, (STOPPED,), has_control=True) for act in (stop, restart, remove)]
    return Procedure(HandBackEntry(instance.name), (cluster.name,), ("hand-back",), tasks, None)


async def stop_around_servers(
    servers: Servers, cluster: Cluster, check_primaries: Callable[[], Awaitable[None]], note: Note
) -> None:
    """Stop Pacemaker or Patroni for good, through maintenance mode, while PostgreSQL keeps running.

    ``check_primaries`` is called before and after, and raises if a role has changed.
    """
    state = await observe_for_decision(servers, cluster)
    if any(node.online for node in state.nodes):
        if not state.maintenance or all(node.online for node in state.nodes):
            await (await stack_of(cluster).set_maintenance(servers, cluster, "on"))(note)
        await check_primaries()
    await handover_of(cluster).let_go(servers, cluster)
    await together(*(node.run(["sh", "-c", slot_guard.STOP]) for node in servers.nodes(cluster)))
    await check_primaries()


async def _stop_stack(servers: Servers, planned: HandBack, progress: Progress) -> None:
    """Stop the cluster software but not PostgreSQL, and record that the cluster is no longer set up."""
    cluster, instance = planned.cluster, planned.instance
    with progress.step("stop", cluster.name) as note:
        await stop_around_servers(servers, cluster, lambda: _require_primary(servers, instance), note)
    for node in access.list_standbys(instance):
        standbys.record_copy(servers, instance, node)
    for machine in servers.topology.machines:
        changes.record_note(servers.path, "machine", machine.name, changes.BEGUN)
        servers.keep_stages(machine.name, [stage for stage in servers.stages(machine.name) if stage != "setup"])
    changes.record_note(servers.path, "cluster", cluster.name, "")


async def _clear_node(servers: Servers, planned: HandBack, name: str, change: int) -> None:
    """Uninstall a node; its standby becomes the original replica again, or is stopped and its data renamed."""
    machine, paths = servers.machine(name), planned.instance.paths
    if not servers.made(name):
        return
    await machines.stop_services(servers, name)
    if "install" in servers.stages(name):
        # Without its instances, because the stack would stop their servers.
        bare = replace(planned.cluster, instances=(), start_on_boot=False, rejoin="manual")
        await configuration_of(bare).members.dismiss(bare, machine)
        await handover_of(bare).clear_node(machine, planned.instance)
    has_copy = standbys.is_copy_begun(servers, planned.instance, name)
    if has_copy and name in planned.replicas:
        await _restore_replica(servers, planned, name)
    elif has_copy:
        await stop_work(machine, paths)
        await pg_ctl.stop(machine, paths, check=False)
        await data_files.handle(machine, paths, "drop-copies")
        await copies.set_data_aside(machine, paths, change)
    await machines.remove_installation(servers, name)
    if name in planned.instance.nodes and "install" in servers.stages(name):
        await storage.remove_config(machine, paths)
        await storage.remove(machine, *list_guard_state(planned.instance))


async def _drop_objects(servers: Servers, planned: HandBack) -> None:
    """Drop the slots, roles and heartbeat database that the cluster has added to the original standalone server."""
    cluster, instance = planned.cluster, planned.instance
    inherited_slots = {*planned.record.slots, *(planned.record.replicas[node].slot for node in planned.replicas)}
    names = ",".join(_list_node_slots(planned) - inherited_slots)
    roles = ", ".join(map(literal, list_own_roles(cluster)))
    ours = f"shobj_description(oid, 'pg_authid') = '{MARK}' and rolname in ({roles})"
    statements = (
        f"{OWN_SESSION}select pg_reload_conf();\n"  # noqa: S608 - names of the topology
        "select pg_terminate_backend(pid), pg_sleep(0.5) from pg_stat_replication"
        f" where usesysid in (select oid from pg_roles where {ours});\n"
        "select pg_drop_replication_slot(slot_name) from pg_replication_slots"
        f" where slot_type = 'physical' and slot_name = any ('{{{names}}}');\n"
        "select format('drop database %I with (force)', datname) from pg_database"
        f" where datname = '{instance.paths.heartbeat}'"
        f" and datdba in (select oid from pg_roles where {ours}) \\gexec\n"
        "select format('drop owned by %I', rolname), format('drop role %I', rolname)"
        f" from pg_roles where {ours} \\gexec\n{exporters.DROP_ROLE}{RESET_ROLE_DEFAULT}"
    )
    await psql_long(
        servers.machine(planned.node), instance.port, statements, what="the removal of the cluster's roles"
    )
