"""Commands for the administrator's day: planned moves of primaries, nodes and whole clusters."""

from dataclasses import asdict, dataclass
from functools import partial
from typing import Annotated, Literal

import typer

from tuchanka.api.deployment import Output, open_for_command
from tuchanka.api.opening import lock_deployment
from tuchanka.api.operating import run_with_consent
from tuchanka.api.running import run
from tuchanka.cluster.contract.operate import Switch
from tuchanka.manage.operations.outage import Gap, Watched
from tuchanka.manage.operations.standby import put_in_standby, set_maintenance, take_out_of_standby
from tuchanka.postgres.prewarm import PREWARM_S
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import AcceptLoss, settings
from tuchanka.ui.cli.output import show, show_json, show_result
from tuchanka.ui.cli.progress import TerminalProgress

Node = Annotated[str, typer.Argument(help="The name of a node.")]
LoseSlots = Annotated[bool, typer.Option("--yes", help="Don't ask before a logical slot is lost.")]


def switchover(
    context: typer.Context,
    instance: Annotated[str, typer.Argument(help="The name of an instance.")],
    to: Annotated[str | None, typer.Option(help="The new primary's node.", show_default="the best standby")] = None,
    prewarm: Annotated[
        int,
        typer.Option(
            min=0, metavar="SECONDS", help="Time limit for reading the primary's cached blocks on the standby first."
        ),
    ] = PREWARM_S,
    yes: LoseSlots = False,
) -> None:
    """Move an instance's primary to a standby, and measure the write outage.

    Example: [bold]tuchanka switchover shop[/]
    """
    deployment = open_for_command(call_of(context, yes=yes), _SwitchoverOutput(instance, settings(context).json))
    downtime = deployment.switchover(instance, to=to, prewarm_s=prewarm).downtime
    if downtime is not None and downtime.lost:
        raise typer.Exit(1)


@dataclass
class _SwitchoverOutput(Output):
    instance: str
    as_json: bool

    def show_switchover(self, done: Watched[Switch]) -> None:
        instance, switch, gap = self.instance, done.result, done.gap
        if self.as_json:
            show_json(
                {
                    "instance": instance,
                    "from": switch.source,
                    "to": switch.target,
                    "moved": not switch.done,
                    **(asdict(gap) if gap else {}),
                }
            )
        elif switch.done:
            show(f"{instance}: nothing to do, {switch.target} is the primary")
        else:
            show(f"{instance}: {switch.source} → {switch.target}, {words(gap) if gap else 'not measured'}")


def words(gap: Gap) -> str:
    """Describe an operation's write and read outages, and the fate of the test commits, in one line."""
    writes = "writes did not come back" if gap.write_s is None else f"write outage {gap.write_s:.2f} s"
    reads = "reads did not come back" if gap.read_s is None else f"read outage {gap.read_s:.2f} s"
    if "writes" in gap.unobserved:
        writes = "write outage unknown (the heartbeat stalled)"
    if "reads" in gap.unobserved:
        reads = "read outage unknown"
    counts = f"{gap.acknowledged} test commits acknowledged, {gap.lost} of them lost, {gap.indeterminate} unclear"
    counts += f", {gap.warned} acknowledged with a warning" if gap.warned else ""
    return f"{writes}, {reads}; {counts}"


def standby(context: typer.Context, node: Node, yes: LoseSlots = False) -> None:
    """Put a node in standby mode, which moves all primaries and VIPs off the node.

    Example: [bold]tuchanka standby pg1[/]
    """
    call = call_of(context, yes=yes)
    with lock_deployment(call) as deployment:
        state = run_with_consent(
            call, partial(put_in_standby, deployment, deployment.topology.cluster_of(node), node)
        )
    primaries = {instance.name: instance.primary for instance in state.instances}
    where = ", ".join(f"{name} on {primary}" for name, primary in primaries.items())
    line = f"{node} is in standby and runs nothing; {where}"
    show_result(context, {"node": node, "standby": True, "primaries": primaries}, line)


def unstandby(context: typer.Context, node: Node, yes: AcceptLoss = False) -> None:
    """End a node's standby mode, and wait until the cluster is healthy.

    Example: [bold]tuchanka unstandby pg1[/]
    """
    call = call_of(context, yes=yes)
    with lock_deployment(call) as deployment:
        cluster = deployment.topology.cluster_of(node)
        state = run_with_consent(call, partial(take_out_of_standby, deployment, cluster, node))
    primaries = {instance.name: instance.primary for instance in state.instances}
    line = f"{node} has left standby mode, {cluster.name} is healthy"
    show_result(context, {"node": node, "standby": False, "primaries": primaries}, line)


def maintenance(
    context: typer.Context,
    mode: Annotated[Literal["on", "off"], typer.Argument(help="The new mode.")],
    cluster: Annotated[str, typer.Argument(help="The name of a cluster.")],
) -> None:
    """Turn a cluster's maintenance mode on or off; in that mode there is no failover.

    Example: [bold]tuchanka maintenance on prod[/]
    """
    with lock_deployment(call_of(context)) as deployment:
        chosen = deployment.topology.cluster(cluster)
        with TerminalProgress() as progress:
            run(set_maintenance(deployment, chosen, mode, progress))
    if settings(context).json:
        show_json({"cluster": cluster, "maintenance": mode == "on"})
    elif mode == "on":
        show(f"{cluster} is in maintenance: PostgreSQL keeps running, without monitoring or failover")
    else:
        show(f"{cluster} is healthy, and failover is enabled again")
