"""Makes a node of an adopted cluster a standby again, with the cluster's own agent and replication account.

No data is deleted: a copy that can't follow the primary is put aside, and replaced with a base backup.
"""

from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path

from tuchanka.base.errors import DeploymentError, RestoreRefused
from tuchanka.cluster.contract.restore import PlannedStep, Restore
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.unknowns import find_node_unknowns
from tuchanka.machines.base import make_ready
from tuchanka.node.postgres.controldata import ControlData, lsn, parse_controldata, parse_history
from tuchanka.node.postgres.discarded_wal import HISTORY
from tuchanka.node.postgres.long_work import run_long
from tuchanka.node.postgres.psql import psql
from tuchanka.stacks.pacemaker.adopt.tools import Tools, has_lock_file
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate import control
from tuchanka.topology.types import Cluster, Instance

COPY_ANEW = Path(__file__).with_name("copy_anew.sh").read_text(encoding="utf-8")
REFUSED = 3
"""The exit status with which that script gives a reason and a hint."""
COPY, REJOIN = "base-backup", "rejoin"


def why_copy_anew(data: ControlData, history: Mapping[int, str]) -> str:
    """Return why stopped data can't follow a primary with this timeline history; empty if it may. Pure."""
    if data.crashed:
        return "it was a primary that was not shut down, so it may have commits that the new primary lacks"
    if data.timeline in history and lsn(data.position) > lsn(history[data.timeline]):
        return f"it has WAL after {history[data.timeline]}, where the primary's timeline begins"
    if data.state == "shut down" and data.timeline not in history:
        return "it was a primary, and the new primary's history doesn't show where it ended"
    return ""


def is_in_order(state: PacemakerState, instance: Instance, node: str) -> bool:
    """Say whether a node has the instance's primary, or a standby that streams. Pure."""
    copy = state.instance(instance.name).copy(node)
    return copy is None or copy.role == "primary" or (copy.role == "standby" and copy.state == "streaming")


async def _judge(deployment: Deployment, state: PacemakerState, instance: Instance, node: str) -> str:
    """Return why a copy needs a base backup; empty if it needs none.

    Raises:
        RestoreRefused: the copy belongs to another database.
    """
    seen, paths, machine = state.instance(instance.name), instance.paths, deployment.machine(node)
    if (copy := seen.copy(node)) and copy.diverged:
        return f"it {copy.diverged}"
    shown = await machine.run(
        ["env", "LC_ALL=C", f"{paths.programs}/pg_controldata", paths.data], user="postgres", check=False
    )
    if shown.status:
        return "it has no readable control file"
    data = parse_controldata(shown.stdout, where=node)
    question = f"select system_identifier from pg_control_system(); select {HISTORY};"  # noqa: S608 - constants
    primary = deployment.machine(seen.primary or "")
    answer = await psql(primary, instance.port, question, programs=paths.programs, sockets=paths.sockets)
    system, _, history = answer.stdout.partition("\n")
    if system != data.system:
        what = f"{paths.data} has the system identifier {data.system}, but the primary has {system}"
        raise RestoreRefused(what, where=node, hint="check the mounts; --force puts that data aside")
    # The control file of a base backup that was never started is that of a running primary.
    is_new = await machine.run(["ls", f"{paths.data}/backup_label", f"{paths.data}/standby.signal"], check=False)
    return why_copy_anew(data, parse_history(history)) if is_new.status else ""


def _refusals(state: PacemakerState, instances: list[Instance], node: str) -> Iterator[tuple[str, str]]:
    for unknown in find_node_unknowns(state, node):
        yield unknown, "repeat the command when the nodes answer"
    if state.maintenance:
        yield "the cluster is in maintenance", f"run 'tuchanka maintenance off {state.name}'"
    if state.node(node).unclean:
        yield "the node waits to be fenced", "wait for the fencing"
    for seen in (state.instance(instance.name) for instance in instances):
        primary, copy = seen.copy(seen.primary or ""), seen.copy(node)
        if primary is None or primary.in_recovery is not False:
            yield (
                f"{seen.name} has no primary",
                "tuchanka doesn't choose an adopted cluster's primary; start it manually",
            )
        if copy and copy.writes_outside:
            yield f"{seen.name} takes writes outside the cluster", "stop that server"


async def plan_node(
    deployment: Deployment, cluster: Cluster, node: str, only: str | None = None, *, force: bool = False
) -> Restore:
    """Plan the restore of a node; with ``force``, each copy that doesn't stream gets a base backup.

    Raises:
        RestoreRefused: there is no primary to follow, or the node has other data.
    """
    state = (await control.find_contact(deployment, cluster)).state
    if not state.node(node).stack_running:  # it may still be booting
        await make_ready(deployment.machine(node))
        state = (await control.find_contact(deployment, cluster)).state
    instances = [own for own in cluster.instances if node in own.nodes and only in {None, own.name}]
    for what, hint in _refusals(state, instances, node):
        raise RestoreRefused(what, where=node, hint=hint)
    steps = []
    for instance in instances:
        is_running = is_in_order(state, instance, node)
        if not is_running and (
            why := "--force was given" if force else await _judge(deployment, state, instance, node)
        ):
            text = f"{instance.name}: rename the data to {instance.paths.data}.before-TIME, and copy the primary"
            steps.append(PlannedStep(COPY, instance.name, text, why))
        if not is_running or instance.name in state.node(node).failures:
            steps.append(PlannedStep(REJOIN, instance.name, f"{instance.name}: clear the failures on {node}"))
    if not state.node(node).stack_running:
        steps.append(PlannedStep("start", "", f"start the cluster on {node}"))
    return Restore(tuple(steps), partial(_carry_out, deployment, cluster, node, steps))


async def _copy_anew(deployment: Deployment, tools: Tools, instance: Instance, node: str, progress: Progress) -> None:
    """The ban keeps Pacemaker away from the data, also if the node reboots or this command is killed."""

    def still_runs(state: PacemakerState) -> str:
        copy = state.instance(instance.name).copy(node)
        return f"{instance.name} runs on {node}" if copy and copy.role != "stopped" else ""

    source, paths = "", instance.paths
    if has_lock_file(instance):  # that agent writes primary_conninfo only when it starts the server
        host, user = (
            await tools.read_parameter(instance, "master_ip"),
            await tools.read_parameter(instance, "repuser"),
        )
        source = f"host={host} port={instance.port} user={user or 'postgres'}"
    with progress.step("base backup", node) as note:
        await tools.ban(instance, node)
        await control.wait_for(deployment, tools.cluster, still_runs, f"the stop of {instance.name} on {node}", note)
        argv = ["sh", "-c", COPY_ANEW, "copy", paths.programs, paths.data, paths.config, source]
        done = await run_long(deployment.machine(node), argv, what="the base backup", user="postgres", check=False)
        if done.status:
            what, _, hint = " ".join(done.stderr.split()).rpartition("; ")
            if done.status != REFUSED:
                what, hint = f"the base backup failed: {' '.join(done.stderr.split())}", "correct that, and repeat"
            raise DeploymentError(f"{what} ({instance.name} stays banned from the node)", where=node, hint=hint)
        note(
            done.stdout.strip() and f"the old data is in {done.stdout.strip()}; delete it when you no longer need it"
        )


async def _carry_out(
    deployment: Deployment, cluster: Cluster, node: str, steps: list[PlannedStep], progress: Progress
) -> None:
    machine, contact = deployment.machine(node), await control.find_contact(deployment, cluster)
    tools = Tools(contact.machine, cluster)
    for instance in (cluster.instance(step.instance) for step in steps if step.action == COPY):
        await _copy_anew(deployment, tools, instance, node, progress)
    rejoining = [cluster.instance(step.instance) for step in steps if step.action == REJOIN]
    with progress.step("restore", node) as note:
        for instance in rejoining:
            if has_lock_file(instance) and not is_in_order(contact.state, instance, node):
                folder = await tools.read_parameter(instance, "tmpdir", "/var/lib/pgsql/tmp")
                await machine.run(["rm", "-f", f"{folder}/PGSQL.lock"], user="postgres")
            await tools.lift_ban(instance, node)
            if contact.state.node(node).online:
                await tools.forget_failures(instance, node)
        if not contact.state.node(node).stack_running:
            units = ["corosync", *["corosync-qdevice"] * cluster.witness, "pacemaker"]
            await control.start_units(machine, *units)

        def missing(state: PacemakerState) -> str:
            if not state.node(node).online:
                return f"{node} is not online"
            lacking = [
                own.name for own in rejoining if not (state.node(node).standby or is_in_order(state, own, node))
            ]
            return f"{lacking[0]} on {node} is not streaming; --force takes a base backup" if lacking else ""

        await control.wait_for(deployment, cluster, missing, f"the return of {node}", note)
