"""Runs the last node's copies as primaries without the cluster, until a cold start ends that."""

from functools import partial

from tuchanka.base.errors import RestoreRefused
from tuchanka.base.instance_paths import FETCH
from tuchanka.base.waiting import UNLIMITED_S, wait_until
from tuchanka.cluster.contract.restore import PlannedStep, Restore
from tuchanka.cluster.data_choice import record_data_choice
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.machines.base import Node, make_ready
from tuchanka.node.archive.permit import waive_permit
from tuchanka.node.archive.restore import locate_copy, put_old_data_back
from tuchanka.node.archive.timelines import list_histories
from tuchanka.node.common.files import STANDALONE, STREAM_FIRST
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.long_work import wait_for_servers
from tuchanka.node.postgres.psql import psql
from tuchanka.node.postgres.recover import WITHOUT_STREAMING, is_standby, make_standby, replay_all_wal
from tuchanka.node.restore.copy_facts import inspect_copy
from tuchanka.node.restore.node_state import find_primary
from tuchanka.node.restore.own_timeline import ask_archive, prepare_timeline
from tuchanka.node.restore.pair_marks import declare_sole, read_marks, record_run_by_hand
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.operate.control import stop_node
from tuchanka.stacks.pacemaker.render.files import node_settings
from tuchanka.stacks.pacemaker.restore.needs import has_primaries
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_client_address
from tuchanka.topology.types import Cluster

READY_S = 60.0
SETTINGS = (
    f"{WITHOUT_STREAMING} -c max_standby_archive_delay=0 -c recovery_min_apply_delay=0 -c synchronous_standby_names="
)
PROMOTE = """\
[ -e "$1/standby.signal" ] || exit 0
"$0/pg_ctl" promote --silent --timeout={timeout_s:.0f} -D "$1"
"""


async def plan(deployment: Deployment, cluster: Cluster, node: str) -> Restore:
    """Return the plan to promote a node's copies outside Pacemaker, for when the other nodes are lost.

    Raises:
        RestoreRefused: the cluster or another node has a primary, or a copy has no data that can be trusted.
    """
    machine, settings, steps = deployment.machine(node), node_settings(cluster, node), []
    await make_ready(machine)
    state = await observe(deployment, cluster)
    for instance in settings.instances:
        primary = has_primaries(state) and state.instance(instance.name).primary
        if primary := primary or await find_primary(machine, settings, instance):
            hint = f"run 'tuchanka restore {cluster.name}' to rejoin the failed nodes"
            raise RestoreRefused(f"{instance.name} has a primary on {primary}", where=node, hint=hint)
        copy = await inspect_copy(machine, await locate_copy(machine, instance.paths))
        if copy.data is None or copy.half_rewound:
            what = f"{instance.name} has no data that can be trusted"
            hint = "choose another node, or use --from-archive"
            raise RestoreRefused(what, where=node, hint=hint, code="no-usable-data")
        loss = f"other nodes may have commits after {copy.written}"
        loss = "it has every acknowledged commit" if copy.marks and copy.marks.must_lead else loss
        address = find_client_address(cluster.node(node))
        text = f"{instance.name}: promote {node} without the cluster, at {address}:{instance.port}; {loss}"
        steps.append(PlannedStep("standalone", instance.name, text, loss))
    return Restore(tuple(steps), partial(_carry_out, machine, cluster))


async def _carry_out(machine: Node, cluster: Cluster, progress: Progress) -> None:
    with progress.step("stop", machine.name):
        await stop_node(cluster, machine)
    for instance in (instance for instance in cluster.instances if machine.name in instance.nodes):
        with progress.step("standalone", instance.name):
            await _promote(machine, instance)


async def _choose_timeline(machine: Node, instance: Instance) -> None:
    """Undo an interrupted archive recovery, and make the copy's next timeline higher than any in the archive."""
    await put_old_data_back(machine, instance.paths)
    has_archive = instance.archive and (await machine.run(["test", "-e", FETCH], check=False)).status == 0
    timelines = [1, *await list_histories(machine, instance.paths.data)]
    highest = (await ask_archive(machine, instance.name, timelines)).taken if has_archive else 0
    await prepare_timeline(machine, instance.paths, highest)


async def _prepare_promotion(machine: Node, instance: Instance, unit: str) -> None:
    """Start the copy as a standby in the systemd ``unit``, outside Pacemaker, and replay all its WAL.

    In a synchronous pair, the copy is only then recorded as the sole one that may be promoted.
    """
    paths = instance.paths
    # Without its pair's keeper, a consumer of a failover slot would wait for the lost standby.
    settings = SETTINGS + " -c synchronized_standby_slots=" * instance.failover_slots
    ends = ("Conflicts=corosync.service", "Before=corosync.service")

    async def start(limits: str) -> None:
        options = settings + limits
        await pg_ctl.start_to_stay(machine, paths, settings=options, properties=ends, name=unit, is_lone_standby=True)

    async def stop() -> None:
        command, what = ["systemctl", "stop", unit], f"the stop of {instance.name}"
        await wait_for_servers(machine, command, [paths.data], what=what, check=False)  # the unit may not exist

    if instance.is_pair:
        await record_run_by_hand(machine, instance.name, await read_marks(machine, instance.name))
    await make_standby(machine, paths)
    await machine.run(["rm", "-f", STREAM_FIRST.format(instance.name)], user="postgres")
    await replay_all_wal(machine, paths, start, stop)
    if instance.is_pair:
        marks = {machine.name: await read_marks(machine, instance.name)}
        await declare_sole([machine], instance.name, machine.name, marks, is_forced=True)


async def _promote(machine: Node, instance: Instance) -> None:
    """Promote a copy outside Pacemaker, without an SQL login while it is a standby, and wait for a test commit.

    It may then archive WAL, although no cluster has promoted it. Safe to repeat.
    """
    paths, unit = instance.paths, STANDALONE.replace("*", instance.name)
    is_running = not (await machine.run(["systemctl", "is-active", "--quiet", unit], check=False)).status
    if not is_running:
        await _choose_timeline(machine, instance)
    if not is_running or await is_standby(machine, paths):
        await _prepare_promotion(machine, instance, unit)
    await machine.run(["rm", "-f", paths.stray], user="postgres")  # the next cold start would rank this copy last
    await waive_permit(machine, paths.data)
    await record_data_choice(machine, instance.name)
    promote = ["sh", "-c", PROMOTE.format(timeout_s=UNLIMITED_S), paths.programs, paths.data]
    await wait_for_servers(machine, promote, [paths.data], what=f"the promotion of {instance.name}", user="postgres")

    async def has_committed() -> bool:
        done = await psql(machine, instance.port, "select txid_current()", programs=paths.programs, check=False)
        return done.status == 0

    hint = f"'journalctl -t postgres-{instance.name}' on that node has the server's log"
    await wait_until(has_committed, deadline_s=READY_S, what=f"a commit of {instance.name}", hint=hint)
