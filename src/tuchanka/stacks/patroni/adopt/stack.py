"""Patroni as it runs an adopted cluster: with its own units and configuration."""

import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from tuchanka.base.errors import DeploymentError, RestoreRefused, SwitchoverRefused
from tuchanka.base.files import File
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.operate import Operation, Unfinished
from tuchanka.cluster.contract.restore import PlannedStep, Restore
from tuchanka.cluster.contract.stack import Stack
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.machines.base import make_ready
from tuchanka.node.postgres.long_work import run_long, wait_for_servers
from tuchanka.stacks.common.adopted import begin_empty_audit, complete_state
from tuchanka.stacks.common.server_progress import ServerProgress
from tuchanka.stacks.patroni import operate, planned_work
from tuchanka.stacks.patroni.names import STANDBY_DROP_IN, InstanceNames, instances_on, units
from tuchanka.stacks.patroni.settings import settings_of
from tuchanka.stacks.patroni.stack import Patroni
from tuchanka.stacks.patroni.state import PatroniCopy, PatroniState
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

REWIND_LOOPS = 3
"""A Patroni that can rewind a copy has begun within so many of its loops."""
PUT_ASIDE = Path(__file__).with_name("put_aside.sh").read_text(encoding="utf-8")
NEVER_STARTS = "# 'tuchanka unstandby' removes this file.\n[Unit]\nConditionPathExists=!/\n"
"""Keeps a unit stopped across a reboot, and leaves it enabled or disabled as its owner has it."""


def _patroni_units(cluster: Cluster, node: str) -> dict[str, str]:
    """Return each Patroni unit of a node → the drop-in that keeps it stopped; raise if a unit is unknown."""
    instances = instances_on(cluster, node)
    for instance in instances:
        if not (instance.found and instance.found.units):
            what = f"the systemd unit of {instance.name}'s Patroni is not known"
            raise DeploymentError(what, where=node, hint="set found.units in the topology")
    names = (InstanceNames(instance).patroni for instance in instances)
    return {unit: f"/etc/systemd/system/{unit}.d/{STANDBY_DROP_IN}" for unit in names}


async def _start(deployment: Deployment, cluster: Cluster, node: str) -> None:
    """Power a node on, remove the drop-ins that keep its Patroni stopped in standby mode, and start its units."""
    machine = deployment.machine(node)
    await make_ready(machine)
    await machine.run(["rm", "-f", *_patroni_units(cluster, node).values()])
    await machine.run(["systemctl", "daemon-reload"])
    await machine.run(["systemctl", "start", *units(deployment.topology, node)], timeout=operate.START_S)


def find_stuck(state: PatroniState, node: str) -> tuple[str, str] | None:
    """Return the instance and reason if a copy on the node has diverged or fails to start; else ``None``. Pure."""
    for instance in state.instances:
        copy = instance.copy(node)
        if isinstance(copy, PatroniCopy) and (copy.diverged or copy.doing == "start failed"):
            return instance.name, copy.diverged or copy.stopped
    return None


def refuse_base_backup(state: PatroniState, instance: str, node: str) -> str:
    """Return why a base backup must not replace the copy; empty if it has diverged from a live primary. Pure."""
    observed = state.instance(instance)
    copy, primary = observed.copy(node), observed.writable_primary
    if instance in state.paused:
        return "Patroni is paused"
    if primary is None or primary.node == node:
        return "no other node has a running primary"
    if copy is None or not copy.is_ahead:
        return "a base backup may not correct that"
    return ""


async def _copy_anew(deployment: Deployment, instance: Instance, node: str, progress: Progress) -> str:
    """Rename a copy's data so that Patroni takes a base backup; return why that failed, or an empty string.

    ``patronictl reinit`` would delete the data, which has commits that the primary lacks.
    """
    machine, paths, unit = deployment.machine(node), instance.paths, InstanceNames(instance).patroni

    async def put_aside(verb: str) -> tuple[str, str]:
        argv = ["sh", "-c", PUT_ASIDE, "aside", verb, paths.programs, paths.data]
        done = await run_long(machine, argv, what="the renaming of the data", user="postgres", check=False)
        return done.stdout.strip(), (" ".join(done.stderr.split()) or "the renaming failed") if done.status else ""

    _, why_not = await put_aside("check")
    if why_not:
        return why_not
    with progress.step("base backup", node) as note:
        await wait_for_servers(machine, ["systemctl", "stop", unit], [paths.data], what="the stop of Patroni")
        old, why_not = await put_aside("rename")
        await machine.run(["systemctl", "start", *units(deployment.topology, node)], timeout=operate.START_S)
        note(old and f"the old data is in {old}; delete it when you no longer need it")
    return why_not


async def _restore(deployment: Deployment, cluster: Cluster, node: str, progress: Progress) -> None:
    """Start a node's units, and wait until its copies stream.

    If Patroni doesn't rewind a diverged copy, its data directory is renamed, so that Patroni takes a base backup.

    Raises:
        RestoreRefused: Patroni doesn't repair a copy, and a base backup is unsafe or would not help.
    """
    copied: set[str] = set()
    while stuck := await _wait_for_return(deployment, cluster, node, progress):
        instance, state = cluster.instance(stuck[0]), await operate.observe(deployment, cluster)
        why_not = "a base backup has not helped" if instance.name in copied else ""
        why_not = why_not or refuse_base_backup(state, instance.name, node)
        if why_not := why_not or await _copy_anew(deployment, instance, node, progress):
            names, member = InstanceNames(instance), cluster.node(node).known_as or node
            hint = (
                f"read Patroni's log; 'patronictl -c {names.config} reinit {names.scope} {member}' deletes the data"
            )
            raise RestoreRefused(f"{' '.join(stuck)}, and {why_not}", where=node, hint=hint)
        copied.add(instance.name)


async def _wait_for_return(
    deployment: Deployment, cluster: Cluster, node: str, progress: Progress
) -> tuple[str, str] | None:
    """Start a node's units, and return ``None`` once its copies stream, or (instance, reason) if one stays stuck."""
    stuck: tuple[str, str] | None = None
    since: float | None = None
    missing, servers = tuple[str, ...](), ServerProgress(deployment, cluster)

    async def is_back() -> bool:
        nonlocal since, missing, stuck
        state = await operate.observe(deployment, cluster)
        await servers.measure(state)
        if stuck := find_stuck(state, node):
            since = since or time.monotonic()
            if time.monotonic() - since > REWIND_LOOPS * settings_of(cluster).loop_wait:
                return True
        missing = operate.missing(state, node)
        note(", ".join(missing))
        return not missing

    with progress.step("restore", node) as note:
        await _start(deployment, cluster, node)
        await wait_until(
            is_back,
            deadline_s=operate.HEALTHY_S,
            interval_s=0.5,
            what=f"the return of {node}",
            why_not=lambda: ", ".join(missing),
            remaining=servers.remaining,
            hint="run 'tuchanka status' for details",
        )
    return stuck


class AdoptedPatroni(Patroni):
    """Only the members that ``api.opening`` permits for an adopted cluster are replaced."""

    async def observe(self, deployment: Deployment, cluster: Cluster, *, thorough: bool = False) -> PatroniState:
        """Return the state from Patroni's API, PostgreSQL and etcd; ``thorough`` adds readiness for a failover."""
        state = await operate.observe(deployment, cluster, thorough=thorough)
        return await complete_state(deployment, cluster, state) if thorough else state

    async def put_in_standby(self, deployment: Deployment, cluster: Cluster, node: str) -> Operation:
        """Return an operation that switches the node's primaries over, and stops its Patroni across reboots."""
        state, drop_ins = await planned_work.running(deployment, cluster), _patroni_units(cluster, node)
        if state.paused:
            hint = f"run 'tuchanka maintenance off {cluster.name}'"
            what = "Patroni is paused, and would leave PostgreSQL running"
            raise SwitchoverRefused(what, where=node, hint=hint, code="patroni-paused")
        for instance in instances_on(cluster, node):
            staying = [
                copy for copy in state.instance(instance.name).copies if copy.node != node and copy.role != "stopped"
            ]
            if instance.synchronous and settings_of(cluster).synchronous_mode_strict and len(staying) < 2:
                what = f"commits of {instance.name} would wait without end: no synchronous standby would be left"
                raise SwitchoverRefused(what, where=node, hint="see 'tuchanka status'")
        switches = planned_work.switches_away(state, cluster, node)

        async def work(note: Note) -> PatroniState:
            for switch in switches:
                await self.catch_up(deployment, cluster, switch, note)
                await self.switch_over(deployment, cluster, switch, note)
            machine, data = deployment.machine(node), [instance.paths.data for instance in cluster.instances]
            await machine.put(dict.fromkeys(drop_ins.values(), File(NEVER_STARTS)))
            await machine.run(["systemctl", "daemon-reload"])
            await wait_for_servers(machine, ["systemctl", "stop", *drop_ins], data, what="the stop of Patroni")
            return await operate.observe(deployment, cluster)

        return work

    async def take_out_of_standby(self, deployment: Deployment, cluster: Cluster, node: str) -> Operation:
        """Return an operation that starts Patroni on the node, and waits until the cluster is healthy."""

        async def work(note: Note) -> PatroniState:
            await _start(deployment, cluster, node)
            return await operate.wait_healthy(deployment, cluster, note=note)

        return work

    async def end_planned_work(self, deployment: Deployment, cluster: Cluster, work: Unfinished, node: str) -> bool:
        """End the standby mode of ``node``, or Patroni's pause, as ``work`` says; false if Patroni runs nowhere."""
        if work != "standby":
            return await planned_work.take_back(deployment, cluster, work, node)
        await _start(deployment, cluster, node)
        return True

    async def plan_restore(
        self, deployment: Deployment, cluster: Cluster, node: str, instance: str | None = None, *, force: bool = False
    ) -> Restore:
        """Return a plan without listed steps: it starts the node's units, and Patroni rewinds or copies."""
        return Restore((), partial(_restore, deployment, cluster, node))

    async def restore_all(
        self, deployment: Deployment, cluster: Cluster, progress: Progress, *, force: bool, away: Sequence[str]
    ) -> tuple[PlannedStep, ...]:
        """Start and repair the nodes that are not in standby mode or unreachable (``away``); return no steps."""
        state = await operate.observe(deployment, cluster)
        nodes = [node.name for node in state.nodes if not node.standby and node.name not in away]
        await together(*(_start(deployment, cluster, node) for node in nodes))
        for node in nodes:
            await _restore(deployment, cluster, node, progress)
        return ()

    async def bring_up(self, deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
        """Start the units that don't run, except on nodes in standby, and wait until the cluster is healthy."""
        with progress.step("healthy", cluster.name) as note:
            for node in (await operate.observe(deployment, cluster)).nodes:
                if not node.stack_running:
                    await _start(deployment, cluster, node.name)
            await operate.wait_healthy(deployment, cluster, note=note)

    begin_audit = staticmethod(begin_empty_audit)


STACK: Stack = AdoptedPatroni()
