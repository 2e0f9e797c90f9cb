"""Gives orders to the keepers on a replica, and follows their reports. The work goes on if the command is killed."""

import json
from collections.abc import Sequence
from dataclasses import dataclass

from tuchanka.base.errors import DeadlineExceeded, DeploymentError, MachineError, RestoreRefused
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.waiting import wait_until
from tuchanka.cluster.contract.restore import PlannedStep
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.machines.base import Node
from tuchanka.machines.servers import without_login_retries
from tuchanka.machines.slowness import await_answer, sum_timeouts
from tuchanka.node.postgres.long_work import Meter, run_long
from tuchanka.node.postgres.work_unit import find_work, wait_for_work
from tuchanka.node.replica import files
from tuchanka.node.replica.server import observe_server
from tuchanka.node.restore.primary import prepare_primary
from tuchanka.services.replicas import describe_copy
from tuchanka.topology.instance import Instance

LOGIN_S, QUIET_S = 10.0, 300.0
WRITE = """umask 022; mkdir -p "${0%/*}"; printf %s "$1" > "$0.new"; sync "$0.new"
mv "$0.new" "$0"; sync "${0%/*}" "${0%/*/*}"
"""


@dataclass(frozen=True, slots=True)
class CopyReport:
    """The state of an instance on a replica; ``committed_at`` is the time of its last commit, if that is known."""

    replica: str
    instance: str
    state: str
    reason: str
    replayed: str | None = None
    committed_at: float | None = None


async def find_silence(machine: Node) -> str:
    """Return why a machine does not answer soon; empty if it answers."""
    try:
        with without_login_retries():
            work = machine.run(["true"], timeout=sum_timeouts(2 * LOGIN_S))
            done = await await_answer(machine, work, subject="a command", timeout_s=LOGIN_S)
    except (MachineError, DeadlineExceeded) as error:
        return error.what
    return "" if done else f"no answer within {LOGIN_S:g} s"


async def read_mark(machine: Node, path: str, user: str | None = None) -> str:
    """Return the stripped text of a file on the machine, or "" if it is missing. It is logged, so has no secrets."""
    return (await machine.run(["sh", "-c", '[ ! -e "$0" ] || cat "$0"', path], user=user)).stdout.strip()


async def has_data_file(machine: Node, paths: InstancePaths, name: str) -> bool:
    """Say whether the data directory has a file; a directory that can't be listed is an error."""
    return name in (await machine.run(["ls", paths.data], user="postgres")).stdout.splitlines()


async def write_mark(machine: Node, path: str, text: str, user: str | None = None) -> None:
    """Write a small, world-readable file on the machine atomically and durably, as ``user`` if given."""
    await machine.run(["sh", "-ec", WRITE, path, text], user=user)


async def restart_keeper(machine: Node, instance: Instance) -> None:
    """Restart the daemon that manages an instance on a replica, and delete its old report; PostgreSQL runs on."""
    script = 'systemctl stop "$0"; rm -f "$1"; systemctl start "$0"'
    await machine.run(["sh", "-ec", script, files.KEEPER.format(instance.name), files.REPORT.format(instance.name)])


async def wait_for_keeper(machine: Node, instance: Instance, note: Note) -> None:
    """Wait until a replica's daemon (keeper) reports that its copy follows the primary or has ended its recovery.

    The wait lasts as long as the work makes progress. Raise ``DeploymentError`` if the daemon waits for an
    administrator.
    """
    state, reason, meter = "", "", Meter(machine, servers=[instance.paths.data])

    async def has_news() -> bool:
        nonlocal state, reason
        state, _, reason = (await read_mark(machine, files.REPORT.format(instance.name))).partition(" ")
        note(reason)
        await meter.measure()
        return state not in {"", "working"} or bool(await find_work(machine, instance.paths))

    while state in {"", "working"}:
        await wait_for_work(machine, instance.paths, note)
        await wait_until(
            has_news,
            deadline_s=QUIET_S,
            interval_s=1,
            what=f"the replica of {instance.name} on {machine.name}",
            why_not=lambda: reason,
            remaining=lambda: meter.remaining,
            hint="the replica goes on trying; run 'tuchanka replicas' for its state",
        )
    if state == "waiting":
        raise DeploymentError(reason, where=machine.name, hint=f"the command is 'tuchanka restore {machine.name}'")


async def request_restore(deployment: Deployment, name: str, instance: Instance, request: str, note: Note) -> None:
    """Have the daemon (keeper) on the replica ``name`` restore its copy of the instance, and wait for the result.

    ``request`` is ``restore``, or ``force`` to discard data that only the replica has.
    """
    topology, machine = deployment.topology, deployment.machine(name)
    primary = await find_primary_node(deployment, topology.find_replica(name)[0], instance)
    await prepare_primary(deployment.machine(primary), describe_copy(topology, instance, primary))
    await write_mark(machine, files.REQUEST.format(instance.name), request)
    await restart_keeper(machine, instance)
    await wait_for_keeper(machine, instance, note)


async def plan_restore(deployment: Deployment, name: str, instance: Instance, request: str) -> list[PlannedStep]:
    """Return the steps by which the replica ``name`` would restore its copy of the instance, or raise its refusal.

    ``request`` is ``restore``, or ``force`` to discard data that only the replica has.
    """
    if deployment.topology.find_replica(name)[1].delay_s:
        text = f"{instance.name}: replace the data with a backup that is older than the delay"
        return [PlannedStep("delta", instance.name, text)] if request == "force" else []
    argv = [files.PROGRAM, "plan", instance.name, request]
    done = await run_long(deployment.machine(name), argv, what="the inspection of the replica", check=False)
    if done.status:
        kind = RestoreRefused if done.status == RestoreRefused.exit_status else DeploymentError
        raise kind(done.stderr.strip().rpartition("\n")[2].removeprefix(f"{name}: "), where=name)
    return [PlannedStep(action, instance.name, text) for action, text in json.loads(done.stdout)]


async def restore_replica(
    deployment: Deployment,
    name: str,
    instances: Sequence[Instance],
    progress: Progress,
    *,
    force: bool,
    dry_run: bool,
) -> tuple[PlannedStep, ...]:
    """Make a replica follow again, and return the steps; ``force`` discards data that only the replica has."""
    request, machine = "force" if force else "restore", deployment.machine(name)
    if not await read_mark(machine, files.SETTINGS):
        raise DeploymentError("is not installed as a replica", where=name, hint="run 'tuchanka apply'")
    if await read_mark(machine, files.DETACHING):
        hint = "repeat that command, or run 'tuchanka up' to cancel it"
        raise DeploymentError("its detach has begun", where=name, hint=hint, code="superseded")
    if await read_mark(machine, files.RESCUE):
        if not force:
            hint = "save what you need, then use --force"
            raise RestoreRefused("has a rescued copy", where=name, hint=hint, code="only-copy")
        instances = deployment.topology.find_replica(name)[0].instances
    with progress.step("restore", name) as note:
        steps = [step for instance in instances for step in await plan_restore(deployment, name, instance, request)]
        for instance in () if dry_run else instances:
            await request_restore(deployment, name, instance, request, note)
    return tuple(steps)


async def read_reports(deployment: Deployment, name: str) -> list[CopyReport]:
    """Return each instance's state and replay position on the replica ``name``, as its daemon (keeper) reports."""
    topology, machine, reports = deployment.topology, deployment.machine(name), []
    instances = topology.find_replica(name)[0].instances
    if silence := await find_silence(machine):
        return [CopyReport(name, instance.name, "unknown", silence) for instance in instances]
    for instance in instances:
        keeper = files.KEEPER.format(instance.name)
        if (await machine.run(["systemctl", "is-active", "--quiet", keeper], check=False)).status:
            reports.append(CopyReport(name, instance.name, "unknown", f"{keeper} does not run"))
            continue
        report = await read_mark(machine, files.REPORT.format(instance.name)) or "working its keeper starts"
        state, _, reason = report.partition(" ")
        server = await observe_server(machine, describe_copy(topology, instance, name))
        reports.append(CopyReport(name, instance.name, state, reason, server.replayed, server.committed_at))
    return reports
