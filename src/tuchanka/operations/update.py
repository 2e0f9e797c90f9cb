"""A rolling update of packages: node by node, the one with the most primaries last, each primary by a switchover.

A node is in standby and without the cluster stack while its packages change. A file in the lab's folder names it, so
that a run that was killed can be gone on with: that node comes first then.
"""

import json
import shutil
from collections.abc import Collection, Sequence
from functools import partial
from pathlib import Path

from tuchanka.cluster.health import problems
from tuchanka.cluster.state import ClusterState
from tuchanka.files import write_atomically
from tuchanka.lab.lab import Deployment
from tuchanka.lab.progress import Progress
from tuchanka.operations.outage import Gap, watch_outage
from tuchanka.operations.packages import AptState, Change, OwnApt, install_packages
from tuchanka.providers.base import Node, Power, make_ready
from tuchanka.topology.types import Cluster, Instance
from tuchanka.waiting import together

REBOOT = "/run/reboot-required"


def order(state: ClusterState, begun: str | None = None) -> tuple[str, ...]:
    """Return the nodes in the order in which they are updated. Pure."""
    primaries = [instance.primary for instance in state.instances]
    return tuple(sorted((node.name for node in state.nodes), key=lambda name: (name != begun, primaries.count(name))))


async def plan_update(lab: Deployment, cluster: Cluster, progress: Progress) -> dict[str, tuple[Change, ...]]:
    """Return node → what would change there, in the order of the update; nothing is changed.

    Nodes without a change are left out, unless their update was begun.

    Raises:
        HostError: no mirror can be asked.
    """
    begun = node_under_way(lab, cluster)

    async def ask_mirror(name: str) -> tuple[Change, ...]:
        with progress.step("packages", name):
            return await _apt_state(lab, name).changes(lab.machine(name))

    names = order(await lab.stack_of(cluster).observe(lab, cluster), begun)
    found = dict(zip(names, await together(*map(ask_mirror, names)), strict=True))
    return {name: changes for name, changes in found.items() if changes or name == begun}


async def update(
    lab: Deployment, cluster: Cluster, planned: Collection[str] | None, progress: Progress, *, measure: bool = True
) -> dict[str, Gap]:
    """Update the nodes that ``plan_update`` has named, and return what that cost each instance.

    Without a plan every node goes through the same with the packages that it has. A cluster that isn't healthy,
    because a run was killed, is updated to its end without a measurement.

    Raises:
        SwitchoverRefused: nobody could take over what a node has.
        CommandFailed: apt failed; its node is in standby, and the next run goes on there.
    """
    state = await lab.stack_of(cluster).observe(lab, cluster)
    gaps: dict[str, Gap] = {}

    async def update_watching(instances: Sequence[Instance]) -> None:
        if instances:
            *others, last = instances
            if gap := (await watch_outage(lab, cluster, last, partial(update_watching, others), progress)).gap:
                gaps[last.name] = gap
        else:
            for name in order(state) if planned is None else planned:
                await _update_node(lab, cluster, name, progress, fetch=planned is not None)

    await update_watching(cluster.instances if measure and not problems(state, cluster) else ())
    return gaps


async def _update_node(lab: Deployment, cluster: Cluster, name: str, progress: Progress, *, fetch: bool) -> None:
    """Install a node's packages while others serve, and wait until the cluster is healthy with it again."""
    machine = lab.machine(name)
    if fetch:
        with progress.step("fetch", name):
            await _apt_state(lab, name).give(machine)
    absence = await lab.stack_of(cluster).plan_absence(lab, cluster, name)
    write_atomically(_memory(lab, cluster), json.dumps(name))
    await absence.leave(progress)
    with progress.step("install", name):
        await install_packages(machine)
    await _restart(machine, progress)
    with progress.step("healthy", cluster.name) as note:
        await absence.rejoin(note)
    _memory(lab, cluster).unlink(missing_ok=True)
    if fetch and isinstance(apt := _apt_state(lab, name), AptState):
        shutil.rmtree(apt.root)


async def _restart(machine: Node, progress: Progress) -> None:
    """Restart the machine if a package asks for that; a server's owner is told."""
    if (await machine.run(["test", "-e", REBOOT], check=False)).status != 0:
        return
    with progress.step("restart", machine.name) as note:
        if isinstance(machine, Power):
            await machine.shut_down()
            await make_ready(machine)
        else:
            note("left to you: a package asks for a reboot")


def _apt_state(lab: Deployment, node: str) -> AptState | OwnApt:
    return OwnApt() if lab.topology.on_servers else AptState(lab.path / "packages" / node)


def node_under_way(lab: Deployment, cluster: Cluster) -> str | None:
    """Return the node whose update was begun, and not ended."""
    file = _memory(lab, cluster)
    return str(json.loads(file.read_text())) if file.exists() else None


def _memory(lab: Deployment, cluster: Cluster) -> Path:
    return lab.path / f"update-{cluster.name}.json"
