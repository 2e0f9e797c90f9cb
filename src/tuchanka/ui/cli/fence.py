"""``tuchanka fence``: trying what is to fence a node."""

from dataclasses import asdict
from typing import Annotated

import typer
from rich.table import Table
from rich.text import Text

from tuchanka.api.opening import lock_deployment
from tuchanka.api.running import run
from tuchanka.cluster.contract.fence import DeviceAnswer
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.logical_slots import find_slot_losses
from tuchanka.manage.operations import fence as fencing
from tuchanka.measure.events.journal import Fencing
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import Yes, settings, worded
from tuchanka.ui.cli.output import show, show_json, show_result, sure
from tuchanka.ui.cli.progress import TerminalProgress
from tuchanka.ui.tui.table import make_table


def fence(
    context: typer.Context,
    node: Annotated[str, typer.Argument(help="The name of a node.")],
    dry_run: Annotated[
        bool, typer.Option("--dry-run", help="Only query the power state from the fencing device.")
    ] = False,
    yes: Yes = False,
) -> None:
    """Fence a node through Pacemaker, or test its fencing device.

    Example: [bold]tuchanka fence pg1 --dry-run[/]
    """
    with lock_deployment(call_of(context)) as deployment:
        holds = _try(context, deployment, node) if dry_run else _fence(context, deployment, node, yes=yes)
    if not holds:
        raise typer.Exit(1)


def _try(context: typer.Context, deployment: Deployment, node: str) -> bool:
    """Print what the node's fencing device reports; return whether it is reachable and gives no wrong state."""
    cluster = deployment.topology.cluster_of(node)
    with TerminalProgress() as progress:
        test = run(fencing.try_device(deployment, cluster, node, progress))
    agent, answers, true, states, holds = test.agent, test.answers, test.true, test.states, test.holds
    if settings(context).json:
        show_json({"node": node, "true": true, "holds": holds, "asked": [asdict(answer) for answer in answers]})
    else:
        show(_table(answers, true))
        wrong = f"its device says {'/'.join(sorted(states))}" if states else "no node can reach its fencing device"
        right = f"reports the correct state: {true}" if true else f"says {'/'.join(sorted(states))}"
        show(f"{node}: {agent} {right}" if holds else f"{node}: {wrong}, and the node is {true or 'unknown'}")
    return holds


def _table(answers: tuple[DeviceAnswer, ...], true: str) -> Table:
    """Tabulate the fencing device's answer to each node, in red if it differs from the ``true`` power state."""
    table = make_table("asked by", "says", "took")
    for answer in answers:
        says = Text(answer.says, "" if answer.says == true else "red") if answer.says else Text(answer.problem, "red")
        table.add_row(answer.by, says, f"{answer.seconds:.2f} s")
    return table


def _fence(context: typer.Context, deployment: Deployment, node: str, *, yes: bool) -> bool:
    """Confirm and fence the node; return false only if the machine is known not to have stopped."""
    cluster = deployment.topology.cluster_of(node)
    plan = run(fencing.plan_fencing(deployment, cluster, node))
    sure(f"fence {node}{_cost(deployment, plan.primaries, node)}", yes=yes)
    with TerminalProgress() as progress:
        record, stopped = run(fencing.fence_node(deployment, cluster, node, plan, progress))
    seen = None if record is None else {**asdict(record), "seconds": record.seconds}
    show_result(
        context,
        {"node": node, "by": plan.by, "stopped": stopped, "fencing": seen},
        _words(node, record, stopped),
        worded(settings(context), f"run 'tuchanka restore {node}' to bring the node back"),
    )
    return stopped is None or bool(stopped)


def _cost(deployment: Deployment, primaries: tuple[str, ...], node: str) -> str:
    """Return the prompt's clause on a fencing's primaries, outage and losses; empty without primaries."""
    if not primaries:
        return ""
    cluster = deployment.topology.cluster_of(node)
    predicted = stack_of(cluster).predict(deployment.topology, cluster, "failover")
    about = f", a write outage of about {predicted.seconds:.0f} s" if predicted else ""
    instances = [*map(cluster.instance, primaries)]
    losses = [f"; this may lose the last commits of {held.name}" for held in instances if not held.synchronous]
    losses += (f"; this will {loss.action}" for loss in run(find_slot_losses(deployment, instances, [node])))
    return f", which has the primary of {', '.join(primaries)}{about}{''.join(losses)}"


def _words(node: str, seen: Fencing | None, stopped: tuple[str, ...] | None) -> str:
    """Describe a fencing; ``stopped`` has the reasons of the machine's actual stops, or is ``None`` if unknown."""
    how = "" if seen is None else f" by {seen.by}, through {seen.how or 'an unknown method'}"
    took = "" if seen is None or seen.seconds is None else f", in {seen.seconds:.2f} s"
    truth = "" if stopped is None else ": Pacemaker considers the node fenced, but it never stopped"
    truth = f": it really stopped ({', '.join(stopped)})" if stopped else truth
    return f"{node} was fenced{how}{took}{truth}"
