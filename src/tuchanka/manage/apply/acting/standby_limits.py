"""Raises the limits of standbys: ahead of the primary, or after an unfinished change has left them unable to replay.

While ``apply`` changes a parameter in ``AT_LEAST``, the standbys have the higher value. A failover promotes one of
them, and every server with the lower value then pauses at the WAL record of that promotion. Only a restart with the
higher value gets it past that record, even if the change is to end with the lower value.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.configuration import configuration_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.cluster.state import ClusterState
from tuchanka.machines.base import Node
from tuchanka.manage.apply.planning.server import AT_LEAST
from tuchanka.manage.apply.transition import READY_S, SEE_STATUS
from tuchanka.node.postgres.controldata import least_settings
from tuchanka.node.postgres.psql import psql, skip_to_json
from tuchanka.postgres import readiness
from tuchanka.postgres.known import amount
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

RUNNING = readiness.together(
    {"limits": readiness.OF_SERVER["settings"], "replayed": "coalesce(pg_last_wal_replay_lsn() - '0/0', 0)"}
)
IN_FILES = "select json_object_agg(name, setting order by seqno) from pg_file_settings where name ~ '^max_';\n"


@dataclass(frozen=True, slots=True)
class Limits:
    """The limits that a server is ``running`` with and has last ``read`` in the WAL, and its replayed LSN."""

    running: Mapping[str, int]
    read: Mapping[str, int]
    replayed: int


@dataclass(frozen=True, slots=True)
class LowStandby:
    """A standby, and the values that it ``needs`` to replay its primary's WAL."""

    instance: Instance
    node: str
    needs: Mapping[str, int]


def find_needed_limits(standby: Limits, primary: Limits) -> dict[str, int]:
    """Return parameter → value for each limit, such as max_connections, that is too low to replay WAL. Pure."""
    least = {name: max(value, standby.read[name]) for name, value in primary.running.items()}
    return {name: value for name, value in least.items() if value > standby.running[name]}


async def find_low_standbys(deployment: Deployment, cluster: Cluster, state: ClusterState) -> list[LowStandby]:
    """Return the running standbys that can't replay WAL because a limit, such as max_connections, is too low."""
    low_standbys = []
    for instance in cluster.instances:
        observed = state.instance(instance.name)
        standbys = [copy.node for copy in observed.copies if copy.role == "standby" and copy.in_recovery]
        if not (observed.writable_primary and standbys):
            continue
        nodes = map(deployment.machine, (observed.writable_primary.node, *standbys))
        primary, *others = await together(*(_read_limits(node, instance) for node in nodes))
        for node, standby in zip(standbys, others, strict=True):
            if primary and standby and (needs := find_needed_limits(standby, primary)):
                low_standbys.append(LowStandby(instance, node, needs))
    return low_standbys


async def raise_limits(deployment: Deployment, cluster: Cluster, low: LowStandby, progress: Progress) -> None:
    """Restart a standby with the higher limits, such as max_connections, that its replay needs; wait for that."""
    with progress.step("restart", low.node) as note:
        note(f"with a higher {', '.join(low.needs)}, to replay the primary's WAL")
        await configuration_of(cluster).raise_limits(deployment, low.instance, low.node, low.needs)
        await _wait_for_limits(deployment.machine(low.node), low.instance, low.needs)


async def restart_with_limits(
    deployment: Deployment, instance: Instance, node: str, limits: Mapping[str, int]
) -> None:
    """Restart a standby that still replays with higher ``limits``, such as max_connections; wait for that.

    Patroni restarts only a standby that has paused. It must have the limits in its DCS, and is told to restart here.
    """
    cluster, machine = deployment.topology.cluster_of(node), deployment.machine(node)

    async def are_in_files() -> bool:
        done = await psql(machine, instance.port, IN_FILES, programs=instance.paths.programs, check=False)
        values = json.loads(skip_to_json(done.stdout) or "{}")
        return all(amount(values.get(name, "0"), "", whole=True) >= value for name, value in limits.items())

    await configuration_of(cluster).raise_limits(deployment, instance, node, limits)
    what = f"a higher {', '.join(limits)} in the files of {instance.name} on {node}"
    await wait_until(are_in_files, deadline_s=READY_S, interval_s=0.5, what=what, hint=SEE_STATUS)
    if not _runs_with(await _read_limits(machine, instance), limits):
        await configuration_of(cluster).restart_in_place(deployment, cluster, instance, node)
    await _wait_for_limits(machine, instance, limits)


def _runs_with(observed: Limits | None, least: Mapping[str, int]) -> bool:
    """Say whether a server has answered, and runs with at least these values of its limits. Pure."""
    return observed is not None and all(observed.running[name] >= value for name, value in least.items())


async def _wait_for_limits(machine: Node, instance: Instance, least: Mapping[str, int]) -> None:
    """Wait until a restarting standby runs with at least these limits, for as long as its replay advances."""
    position = 0

    async def has_limits() -> bool:
        nonlocal position
        limits = await _read_limits(machine, instance)
        position = limits.replayed if limits else position
        return _runs_with(limits, least)

    await wait_until(
        has_limits,
        deadline_s=READY_S,
        interval_s=1,
        what=f"the restart of {instance.name} on {machine.name} with a higher {', '.join(least)}",
        remaining=lambda: {machine.name: -position},
        hint=SEE_STATUS,
    )


async def _read_limits(machine: Node, instance: Instance) -> Limits | None:
    """Return a server's limits, such as max_connections, as running and in pg_control; ``None`` if unreadable."""
    paths = instance.paths
    with suppress(MachineError, DeadlineExceeded):
        answer = skip_to_json((await psql(machine, instance.port, RUNNING, programs=paths.programs)).stdout)
        argv = ["env", "LC_ALL=C", f"{paths.programs}/pg_controldata", paths.data]
        read = least_settings((await machine.run(argv, user="postgres")).stdout)
        if answer and read.keys() >= AT_LEAST:
            report = json.loads(answer)
            return Limits(report["limits"], read, report["replayed"])
    return None
