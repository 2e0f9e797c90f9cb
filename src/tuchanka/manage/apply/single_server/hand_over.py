"""Hands a single server over to a new cluster. Each function is safe to repeat.

The standbys are copied and caught up first. One restart then gives the server the cluster's configuration, as the
primary on the same timeline, and the stack takes over the servers that it finds running.
"""

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import together
from tuchanka.cluster.contract.single_server import handover_of
from tuchanka.cluster.deployment.inherited import read_inheritance
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.manage.apply.planning.model import refuse_first
from tuchanka.manage.apply.single_server import access, conflicts, standbys
from tuchanka.manage.apply.single_server.credentials import copy_credentials
from tuchanka.manage.apply.single_server.exchange import is_handed_over, restart_as
from tuchanka.manage.apply.single_server.inspection import compare_other_nodes, read_source
from tuchanka.manage.apply.single_server.settings import list_overruled
from tuchanka.manage.install.supplies import supply_joining_node
from tuchanka.node.postgres import pg_ctl, trial_start
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.replicator import trust_file
from tuchanka.postgres.checkpoint import checkpoint
from tuchanka.postgres.single_server import SingleServer
from tuchanka.postgres.standalone import has_former_certificate
from tuchanka.stacks.common.own_objects import create_own_objects
from tuchanka.stacks.common.replication_tls import trust_new_instance
from tuchanka.topology.inheritance import list_own_settings
from tuchanka.topology.instance import Instance
from tuchanka.topology.single_server import Inheritance
from tuchanka.topology.types import Cluster


async def hand_over(deployment: Deployment, instance: Instance, progress: Progress) -> None:
    """Give a standalone server its standbys, and restart it once with the cluster's configuration.

    Pacemaker or Patroni does not run yet. After an interruption, this resumes where it stopped.

    Raises:
        TuchankaError: a step has failed; the server serves, with its own configuration or with the cluster's.
    """
    machine, record = deployment.machine(str(instance.data_from)), read_inheritance(deployment.folder)[instance.name]
    others = access.list_standbys(instance)
    handover = handover_of(deployment.topology.cluster_with_instance(instance.name))
    await handover.prepare_restart(deployment, instance)
    if await is_handed_over(machine, record):
        with progress.step("hand over", machine.name):
            await restart_as(deployment, instance, record, "cluster")
        await trust_new_instance(deployment, instance)
        await access.hold_wal(deployment, instance)
        await together(*(standbys.make_standby(deployment, instance, node, [], progress) for node in others))
    else:
        with progress.step("prepare", machine.name):
            server = await _prepare(deployment, instance, record)
        overruled = list_overruled(server, instance)
        await together(*(standbys.make_standby(deployment, instance, node, overruled, progress) for node in others))
        with progress.step("hand over", machine.name) as note:
            await checkpoint(machine, instance.paths, instance.port)
            await together(*(standbys.wait_caught_up(deployment, instance, node, note) for node in others))
            await standbys.drop_replica_slots(deployment, instance, record)
            server = await _read_unchanged(deployment, instance, record)
            await access.end_units(machine, instance, "relay")
            await restart_as(deployment, instance, record, "cluster", list_overruled(server, instance))
        await trust_new_instance(deployment, instance)
    with progress.step("roles", instance.name):
        await access.end_units(machine, instance, "hold-wal")
        await access.remove_rules(machine, record.hba_file)
        await create_own_objects(deployment, instance, str(instance.data_from))


async def _read_unchanged(deployment: Deployment, instance: Instance, record: Inheritance) -> SingleServer:
    """Read the single server again, since a copy may take hours; refuse if it has changed since the plan."""
    server, current = await read_source(deployment.topology, instance, record.replicas, record.prefixed_cluster)
    refuse_first(*conflicts.find_server_obstacles(deployment.topology, instance, server))
    if current != record:
        what, hint = "its configuration has changed since the plan", "run apply again; a complete copy is kept"
        raise DeploymentError(what, where=str(instance.data_from), hint=hint)
    return server


async def _prepare(deployment: Deployment, instance: Instance, record: Inheritance) -> SingleServer:
    """Prepare a standalone server and its future standbys for the copy, and return the server's current state.

    The nodes get its credentials and dependencies, and test the cluster's configuration. The server admits their
    replication, and retains WAL. ``record`` is the server's configuration as planned; a change since then raises.
    """
    server, others = await _read_unchanged(deployment, instance, record), access.list_standbys(instance)
    await together(*(copy_credentials(deployment, str(instance.data_from), node) for node in others))
    refuse_first(*await compare_other_nodes(deployment, instance, server, is_installed=True))
    await together(*(supply_joining_node(deployment, instance, node, [str(instance.data_from)]) for node in others))
    whys = await together(*(trial_start.refusal(deployment.machine(node), instance.paths) for node in instance.nodes))
    for node, why in zip(instance.nodes, whys, strict=True):
        if why:
            what = f"{instance.name} would not start with the cluster's configuration: {why}"
            hint = "correct that, and run apply again"
            raise DeploymentError(what, where=node, hint=hint, code="configuration-rejected")
    await trust_new_instance(deployment, instance)
    keeps_certificate = server.running["ssl"] == "on" and "ssl_cert_file" not in list_own_settings(instance)
    keeps_certificate &= not has_former_certificate(server.running)
    for machine in map(deployment.machine, others):
        if not keeps_certificate:  # the standbys can verify the server only after the hand-over
            await machine.run(["rm", "-f", trust_file(instance.name)])
        if standbys.is_copy_begun(deployment, instance, machine.name):
            await pg_ctl.stop(machine, instance.paths, check=False)  # its files may have changed since its start
    await access.admit_standbys(deployment, instance, record.hba_file)
    await access.hold_wal(deployment, instance)
    return server


async def start_stack(deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
    """Start the stack over the running servers of the instances that were taken over from single servers.

    Without a running primary nothing is done here: the stack may have run before, so the copies must be compared.
    """
    instances = [instance for instance in cluster.instances if instance.data_from]
    if not instances or not all(
        await together(*(is_primary(deployment, instance, str(instance.data_from)) for instance in instances))
    ):
        return
    with progress.step("start", cluster.name) as note:
        await handover_of(cluster).take_over(deployment, cluster, note)
        for instance in instances:
            for machine in map(deployment.machine, access.list_standbys(instance)):
                await standbys.end_following(machine, instance)


async def is_primary(deployment: Deployment, instance: Instance, node: str) -> bool:
    """Say whether a server that takes writes runs in the instance's data directory on a node."""
    machine = deployment.machine(node)
    if await pg_ctl.port(machine, instance.paths) != instance.port:
        return False
    return (await psql(machine, instance.port, "select pg_is_in_recovery();\n", check=False)).stdout.strip() == "f"
