"""Starts a banned instance from one of its copies, in a cluster that keeps running."""

from dataclasses import replace

from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.node.crm import make_score_command
from tuchanka.node.restore.pair_marks import declare_sole, read_marks
from tuchanka.node.restore.scores import BEST_SCORE
from tuchanka.stacks.pacemaker.observe.nodes import observe
from tuchanka.stacks.pacemaker.observe.state import PacemakerState
from tuchanka.stacks.pacemaker.operate import control
from tuchanka.stacks.pacemaker.restore import bans, cold_start
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster


async def promote_copy(
    deployment: Deployment, cluster: Cluster, instance: Instance, best: str, note: Note, *, is_forced: bool
) -> None:
    """Have Pacemaker start and promote the copy on the node ``best``, and wait until it accepts writes.

    ``instance`` lists only reachable nodes. In a synchronous pair, that copy is first declared the only promotable
    one; ``is_forced`` says that it may lack acknowledged commits.
    """
    name, nodes, machine = instance.name, [*map(deployment.machine, instance.nodes)], deployment.machine(best)
    if instance.is_pair:
        marks = dict(zip(instance.nodes, await together(*(read_marks(node, name) for node in nodes)), strict=True))
        await declare_sole(nodes, name, best, marks, is_forced=is_forced)
        restart_keeper = ["systemctl", "try-restart", f"pair-keeper@{name}.service"]
        await together(*(node.run(restart_keeper) for node in nodes if node.name != best))
    state = await observe(deployment, cluster)
    is_online = state.node(best).stack_running and state.node(best).online
    contact = machine if is_online else (await control.find_contact(deployment, cluster)).machine
    scores = (
        make_score_command(name, node, BEST_SCORE if node == best else None) for node in cluster.instance(name).nodes
    )
    await together(*map(contact.run, scores))
    if name in state.node(best).failures:
        await contact.run(["crm_resource", "--cleanup", "--resource", name, "--node", best])
    await control.join_node(cluster, machine)
    await bans.lift_ban(contact, name, best)

    def find_missing(state: PacemakerState) -> str:
        return "" if state.instance(name).writable_primary else f"{name} has no primary yet"

    await control.wait_for(deployment, cluster, find_missing, f"the promotion of {name} on {best}", note)


async def start_again(
    deployment: Deployment, cluster: Cluster, cold: cold_start.ColdPlan, progress: Progress
) -> None:
    """Start the instances that have no primary in a running cluster, from the copies that ``cold`` chose."""
    instances = tuple(map(cluster.instance, cold.best))
    with progress.step("stop", ", ".join(cold.best)) as note:
        for instance in instances:
            await bans.ban_copies(deployment, cluster, instance.name, {*instance.nodes} - {*cold.away}, note)
    await cold_start.prepare_copies(deployment, replace(cluster, instances=instances), cold, progress)
    for instance in instances:
        answering = replace(instance, nodes=tuple(node for node in instance.nodes if node not in cold.away))
        with progress.step("start", instance.name) as note:
            best, is_forced = cold.best[instance.name], instance.name in cold.losses
            await promote_copy(deployment, cluster, answering, best, note, is_forced=is_forced)
