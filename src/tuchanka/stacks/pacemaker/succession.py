"""Replaces a node of a running cluster by another machine: the contract's ``Succession``.

corosync-qdevice withholds its vote during a reload of the node list. A lone node survives that only while a pair's
keeper votes in its place; without a keeper, its stack is restarted. knet drops the packets of an address that is not
in the node list, so only the witness has to be told to refuse a former node.
"""

# ruff: noqa: S608 - the queries are made of constants
from collections.abc import Collection, Sequence
from functools import partial

from tuchanka.base.errors import CommandFailed, DeadlineExceeded
from tuchanka.base.files import File
from tuchanka.base.quoting import literal
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.unknowns import find_start_unknowns, observe_until_known
from tuchanka.machines.base import Node
from tuchanka.node.common.files import HEAD_START
from tuchanka.node.pair.settings import PairFiles
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.base_backup import base_backup
from tuchanka.node.postgres.psql import psql
from tuchanka.stacks.common import slot_guard
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.operate.control import START_S, join_node, start_units, stop_node, stop_units
from tuchanka.stacks.pacemaker.operate.members import QDEVICE, RELOAD
from tuchanka.stacks.pacemaker.operate.reconfigure import flush_configuration
from tuchanka.stacks.pacemaker.operate.setup import enroll_nodes, find_witness, revoke_earlier_certificates
from tuchanka.stacks.pacemaker.restore import bring_up, cold_start
from tuchanka.stacks.pacemaker.restore.needs import need_of
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

STREAM_S = 45.0
SLOT = "tuchanka_successor"
DROP_SLOT = f"select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = '{SLOT}';\n"
CREATE_SLOT = f"""\
select pg_create_physical_replication_slot('{SLOT}', true) where current_setting('max_slot_wal_keep_size') <> '-1'
  and not exists (select from pg_replication_slots where slot_name = '{SLOT}');
"""
POSITIONS = "select pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn();\n"
STREAMS = "select 1 from pg_stat_replication where application_name = {} and state = 'streaming';\n"
IS_LISTED = 'corosync-cmapctl nodelist.node | grep -q "[.]name (str) = $1$"'
VOTES_ITSELF = f'test -e "$1" && ! systemctl is-active --quiet {QDEVICE}'


async def revive(deployment: Deployment, cluster: Cluster, away: Collection[str], progress: Progress) -> None:
    """Start the cluster if it has stopped, and repair its failed standbys, without the unreachable nodes ``away``."""
    state = await observe(deployment, cluster)
    if need_of(state, "up") != "time" and all(node.name in away for node in state.nodes if node.silent):
        cold = await cold_start.plan(deployment, cluster, away)
        cold.refuse_doubts(cluster.name)
        await cold_start.carry_out(deployment, cluster, cold, progress)
    state = await bring_up.settle(deployment, cluster, progress)
    await bring_up.restore_all(deployment, cluster, state, progress, away=away)
    await bring_up.forget_failures(deployment, cluster)


async def start_copy(deployment: Deployment, instance: Instance, node: str, primary: str, note: Note) -> None:
    """In a node's replacement, start the standby on the new ``node`` outside Pacemaker, and wait until it streams.

    If it can't, it gets another base backup. The node that is not replaced, the instance's last, then gets the new
    node's name, so that it can make that standby synchronous. Only a two-node synchronous instance needs this: others
    have standbys that confirm their commits meanwhile, or promise no second copy.
    """
    if not instance.is_pair:
        return
    machine, staying = deployment.machine(node), deployment.machine(instance.nodes[-1])
    senders = [deployment.machine(name) for name in {primary, staying.name}]
    await _ask(staying, instance, CREATE_SLOT)
    try:
        await _stream(machine, instance, senders)
    except (CommandFailed, DeadlineExceeded) as error:  # it was ahead of a promoted standby, or its WAL is gone
        note(f"copying {instance.name} again: {error.what}")
        await pg_ctl.stop(machine, instance.paths, check=False)
        address = str(deployment.topology.machine(primary).address)
        await base_backup(machine, instance.paths, address, instance.port, note=note)
        await _stream(machine, instance, senders)
    await _ask(staying, instance, DROP_SLOT)
    await staying.put({PairFiles(instance.name).successor: File(node)})


async def _stream(machine: Node, instance: Instance, senders: Sequence[Node]) -> None:
    """Start a standby outside Pacemaker, and wait, while it makes progress, until it streams from a sender."""
    if instance.failover_slots:  # it writes the standby's password file
        await machine.run(["systemctl", "start", slot_guard.NAME])
    if await pg_ctl.port(machine, instance.paths) is None:
        await machine.run(["touch", f"{instance.paths.data}/standby.signal"], user="postgres")
        await pg_ctl.start_to_stay(machine, instance.paths, name=HEAD_START.replace("*", instance.name))
    positions, query = "", STREAMS.format(literal(machine.name))

    async def is_streaming() -> bool:
        nonlocal positions
        positions = await _ask(machine, instance, POSITIONS, check=False)
        return any(await together(*(_ask(sender, instance, query, check=False) for sender in senders)))

    what = f"the replication of {instance.name} to {machine.name}"
    hint = f"see {instance.paths.log} there, then run apply again"
    await wait_until(is_streaming, deadline_s=STREAM_S, what=what, reached=lambda: positions, hint=hint)


async def _ask(machine: Node, instance: Instance, sql: str, *, check: bool = True) -> str:
    return (await psql(machine, instance.port, sql, programs=instance.paths.programs, check=check)).stdout.strip()


async def withdraw_candidate(cluster: Cluster, node: Node) -> None:
    """Stop the stack and PostgreSQL on a node that takes part in a node replacement, and keep it from rejoining."""
    await stop_node(cluster, node)
    await stop_units(cluster, node, HEAD_START)


async def exchange_voter(
    deployment: Deployment, cluster: Cluster, new: str, old: Sequence[str], progress: Progress
) -> None:
    """Load Corosync's node list with the node ``new``, and revoke the replaced nodes' access to the quorum device."""
    nodes = deployment.nodes(cluster)
    by = next(node for node in nodes if node.name != new)
    witness = find_witness(deployment, cluster)
    with progress.step("regroup", cluster.name):
        if witness:
            await enroll_nodes(witness, nodes, cluster)
        if not await _holds(by, IS_LISTED, new):
            await _load_node_list(deployment, cluster, by)
        if witness:
            await revoke_earlier_certificates(witness, cluster)


async def _load_node_list(deployment: Deployment, cluster: Cluster, by: Node) -> None:
    """Reload Corosync's node list from the node ``by``, or stop that node if it would lose quorum meanwhile.

    The quorum device withholds its vote during a reload. One of two nodes survives that only if the daemon
    pair-keeper, which synchronous pairs have, votes in its place; this function waits for that vote.
    """
    timing = timing_of(deployment.topology, cluster)
    await flush_configuration(by)
    if cluster.witness and len(cluster.nodes) == 2:
        if not timing.only_pairs:
            await stop_node(cluster, by)  # ``admit_candidate`` starts it with the new list
            return
        await wait_until(
            partial(_holds, by, VOTES_ITSELF, PairFiles(cluster.instances[0].name).own_vote),
            deadline_s=START_S + timing.stonith_watchdog_timeout_ms / 1000,
            interval_s=0.5,
            what=f"the vote of pair-keeper on {by.name}",
        )
    await by.run(RELOAD.split())


async def _holds(node: Node, script: str, argument: str) -> bool:
    return not (await node.run(["sh", "-c", script, "test", argument], check=False)).status


async def admit_candidate(
    deployment: Deployment, cluster: Cluster, new: str, old: Sequence[str], progress: Progress
) -> None:
    """End a node replacement: start Pacemaker on ``new``, which adopts its running standbys, and remove ``old``."""
    machine, nodes = deployment.machine(new), deployment.nodes(cluster)
    by = next(node for node in nodes if node.name != new)
    state = await observe_until_known(partial(observe, deployment, cluster), find_start_unknowns)
    if not all(node.stack_running for node in state.nodes if node.name != new):
        has_joined = await cold_start.is_stack_active(machine, cluster)
        await revive(deployment, cluster, () if has_joined else [new], progress)
    with progress.step("join", new):
        for pair in (instance for instance in cluster.instances if instance.is_pair):  # of an abandoned replacement
            await _ask(by, pair, DROP_SLOT)
            await by.run(["sh", "-c", 'grep -qsx "$1" "$0" || rm -f "$0"', PairFiles(pair.name).successor, new])
        await by.run(["crm_attribute", "--node", new, "--name", "standby", "--delete"], check=False)
        await join_node(cluster, machine)
        for node in nodes if cluster.witness else ():  # it reads its certificate only at its start
            await node.run(["systemctl", "stop", QDEVICE], timeout=START_S, check=False)  # a keeper may start it
            await start_units(node, QDEVICE)
        for name in old:
            await by.run(["crm_node", "--force", "--remove", name])
