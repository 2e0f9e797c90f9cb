"""``tuchanka update`` and ``reboot``: newer packages and kernels, without a longer outage than a switchover's."""

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from functools import partial
from typing import Annotated

import typer

from tuchanka.api.opening import lock_deployment
from tuchanka.api.operating import run_with_consent
from tuchanka.api.running import run
from tuchanka.base.errors import InputError
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.logical_slots import find_slot_losses
from tuchanka.machines.systems.system import Change
from tuchanka.manage.operations import update as rolling_update
from tuchanka.manage.operations.outage import Gap
from tuchanka.manage.operations.reboot import refuse_without_spare_vote
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.operations import words
from tuchanka.ui.cli.options import AcceptLoss, settings
from tuchanka.ui.cli.output import show, show_advice, show_json
from tuchanka.ui.cli.progress import TerminalProgress


def update(
    context: typer.Context,
    cluster: Annotated[str, typer.Argument(help="The name of a cluster.")],
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only list the packages of each node.")] = False,
    reboot: Annotated[bool, typer.Option("--reboot", help="Reboot each machine after updating it.")] = False,
    witness: Annotated[bool, typer.Option("--witness", help="Also update the witness, after the nodes.")] = False,
    yes: AcceptLoss = False,
) -> None:
    """Update a cluster's packages node by node, the primary last, and then its replicas.

    Example: [bold]tuchanka update prod[/]
    """
    call = call_of(context, yes=yes)
    with lock_deployment(call) as deployment:
        chosen = deployment.topology.cluster(cluster)
        voters = [deployment.topology.witness.name] if chosen.witness and deployment.topology.witness else []
        included, skipped = (voters, []) if witness else ([], voters)
        gaps: dict[str, Gap] = {}
        with TerminalProgress() as progress:
            nodes = run(rolling_update.plan_update(deployment, chosen, progress, reboot=reboot))
            others = run(rolling_update.plan_others(deployment, chosen, included, progress, reboot=reboot))
        if not dry_run:
            work = partial(rolling_update.update_cluster, deployment, chosen, nodes, others=others, reboot=reboot)
            gaps = run_with_consent(call, work)
        asked = dict.fromkeys((*(node.name for node in chosen.nodes), *included, *others))
        due = run(rolling_update.find_reboots_due(deployment, [*asked]))
    planned = nodes | others
    if settings(context).json:
        show_json(
            {
                "cluster": cluster,
                "nodes": {node: [asdict(change) for change in changes] for node, changes in planned.items()},
                "instances": {name: asdict(gap) for name, gap in gaps.items()},
                "needs_reboot": due,
                "skipped": skipped,
            }
        )
    else:
        _show_update(cluster, planned, gaps, dry_run=dry_run)
        for name in due:
            command = f"update {cluster} --reboot" if deployment.topology.is_replica(name) else f"reboot {name}"
            show_advice(context, f"{name} needs a reboot: run 'tuchanka {command}'")
        for name in skipped:
            show(f"the witness {name} was skipped: pass --witness to update it")
    if any(gap.lost for gap in gaps.values()):
        raise typer.Exit(1)


def _show_update(
    cluster: str, planned: Mapping[str, Sequence[Change]], gaps: Mapping[str, Gap], *, dry_run: bool
) -> None:
    """Print a rolling update's package changes by node for a dry run, or else each instance's outage (``gaps``)."""
    if not planned:
        show(f"{cluster}: every package is up to date")
    elif dry_run:
        for node, changes in planned.items():
            show(f"{node}: {len(changes)} packages")
            for change in changes:
                show(f"  {change.package}  {change.old or 'new'} → {change.new}")
    else:
        show(f"{cluster}: {', '.join(planned)} updated, in this order")
        for name, gap in gaps.items():
            show(f"  {name}: {words(gap)}")


def reboot(
    context: typer.Context,
    node: Annotated[str, typer.Argument(help="A node, or the witness.")],
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check that a reboot is safe now.")] = False,
    yes: AcceptLoss = False,
) -> None:
    """Reboot a node while the other nodes serve, and wait until it has rejoined.

    Example: [bold]tuchanka reboot pg1[/]
    """
    call = call_of(context, yes=yes)
    with lock_deployment(call) as deployment:
        topology, gaps = deployment.topology, dict[str, Gap]()
        if topology.is_node(node):
            cluster = topology.cluster_of(node)
            if dry_run:
                run(stack_of(cluster).plan_absence(deployment, cluster, node))
                for loss in run(find_slot_losses(deployment, cluster.instances, [node])):
                    call.frontend.warn(f"this would {loss.action}")
            else:
                gaps = run_with_consent(call, partial(rolling_update.reboot_node, deployment, cluster, node))
        elif topology.machine(node) != topology.witness:
            in_lab = "run 'tuchanka shut-down' and 'tuchanka power-on' instead"
            hint = in_lab if topology.environment.owns_machines else f"run 'systemctl reboot' on {node}"
            raise InputError("is neither a node nor the witness", where=node, hint=hint)
        elif dry_run:
            run(refuse_without_spare_vote(deployment, node))
        else:
            with TerminalProgress() as progress:
                run(rolling_update.reboot_witness(deployment, node, progress))
    if settings(context).json:
        instances = {name: asdict(gap) for name, gap in gaps.items()}
        show_json({"node": node, "rebooted": not dry_run, "instances": instances})
    else:
        show(f"{node} can be rebooted now" if dry_run else f"{node} was rebooted, and has rejoined")
        for name, gap in gaps.items():
            show(f"  {name}: {words(gap)}")
    if any(gap.lost for gap in gaps.values()):
        raise typer.Exit(1)
