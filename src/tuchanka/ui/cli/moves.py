"""``tuchanka move``: databases go to another instance while they serve."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from functools import partial
from typing import Annotated

import typer
from rich.text import Text

from tuchanka.api.opening import locate_lab, lock_deployment, open_as_deployed
from tuchanka.api.operating import run_with_consent
from tuchanka.api.running import run
from tuchanka.base.sizes import size
from tuchanka.base.waiting import truth, wait_until
from tuchanka.cluster.deployment.folder import LabBusy, StateFolder
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.rejoin import pause_rejoin
from tuchanka.manage.moves import engine, record
from tuchanka.manage.moves.engine import Handed
from tuchanka.manage.moves.hand_over import Difference
from tuchanka.manage.moves.plan import examine, find_request
from tuchanka.manage.moves.record import Move
from tuchanka.manage.moves.side import PATIENCE_S
from tuchanka.manage.operations import move as moving
from tuchanka.topology.remarks import counted
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.operations import LoseSlots
from tuchanka.ui.cli.options import Yes, settings, worded
from tuchanka.ui.cli.output import dump_state, show, show_json, show_result, sure
from tuchanka.ui.cli.progress import TerminalProgress
from tuchanka.ui.tui.table import make_table

move_app = typer.Typer(no_args_is_help=True, help="Move databases to another instance by logical replication.")
What = Annotated[str, typer.Argument(help="INSTANCE.DATABASE, or an INSTANCE with all its databases.")]
Budget = Annotated[
    float,
    typer.Option("--budget", help="Cutover time limit in seconds; if exceeded, the source stays active.", min=0.1),
]
SIGNS = {"no": Text("refused", "red"), "mind": Text("warning", "yellow"), "note": Text("", "dim")}
SHOWN = 5
"""Of what the other side keeps."""
COPYING = "'tuchanka start'"
"""The lock's holder while a move copies databases."""


@move_app.command("plan")
def move_plan(
    context: typer.Context, what: What, to: Annotated[str, typer.Option(help="The target instance.")]
) -> None:
    """Check a move of databases to another instance, and show its obstacles and side effects.

    Example: [bold]tuchanka move plan shop.orders --to shop2[/]
    """
    deployment = open_as_deployed(call_of(context))
    asked = run(find_request(deployment, what, to))
    points = run(examine(asked))
    if settings(context).json:
        show_json([dump_state(point) for point in points])
    else:
        table = make_table("", "where", "what", "what to do")
        table.title, table.title_justify = f"{what} → {to}", "left"
        for point in points:
            table.add_row(SIGNS[point.weight], point.where, point.what, worded(settings(context), point.hint))
        show(table)
    if any(point.weight == "no" for point in points):
        raise typer.Exit(1)


@move_app.command("start")
def move_start(
    context: typer.Context,
    what: What,
    to: Annotated[str | None, typer.Option(help="The target instance.", show_default=False)] = None,
) -> None:
    """Copy the databases to the target, and keep replicating their changes.

    Example: [bold]tuchanka move start shop.orders --to shop2[/]
    """
    with _held_in_turn(context) as held, TerminalProgress() as progress:
        move = run(moving.start_move(held, what, to, progress))
    show_result(context, asdict(move), f"{what}: {move.following} follows {move.serving}")


@contextmanager
def _held_in_turn(context: typer.Context) -> Iterator[Deployment]:
    """Lock the deployment; in a lab, wait while another command copies databases."""
    with ExitStack() as stack:
        while True:
            try:
                held = stack.enter_context(lock_deployment(call_of(context)))
                break
            except LabBusy as busy:
                if not busy.holder.startswith(COPYING):
                    raise
                free = truth(StateFolder(locate_lab(call_of(context))).free)
                with TerminalProgress() as progress, progress.step("wait", busy.what):
                    run(wait_until(free, deadline_s=PATIENCE_S, interval_s=1.0, what="the end of another copy"))
        yield held


@move_app.command("status")
def move_status(context: typer.Context) -> None:
    """Show the progress and the replication lag of all moves.

    The exit status is 1 if a copy has to be restarted.
    """
    deployment = open_as_deployed(call_of(context))
    statuses = [run(engine.standing(deployment, move)) for move in record.read_all(deployment.path)]
    if settings(context).json:
        show_json([asdict(status) for status in statuses])
    elif not statuses:
        show("nothing is being moved")
    else:
        table = make_table("move", "serves", "follows", "state", "copied", "behind", "lag")
        for status in statuses:
            move = status.move
            state = Text(status.wrong, "red") if status.wrong else move.state
            copied = f"{status.tables - status.left} of {status.tables} tables"
            lag = "> 5 s" if status.delay_s is None else f"{status.delay_s:.3f} s"
            if status.left or status.wrong:
                lag = ""
            table.add_row(move.name, move.serving, move.following, state, copied, size(status.behind), lag)
        show(table)
    if any(status.wrong for status in statuses):
        raise typer.Exit(1)


@move_app.command("cut")
def move_cut(
    context: typer.Context,
    what: What,
    budget: Budget = 2.0,
    take_vip: Annotated[
        bool, typer.Option("--take-vip", help="Swap the VIPs of both instances, so that clients follow.")
    ] = False,
    yes: LoseSlots = False,
) -> None:
    """Cut over to the target; the source then replicates from the target.

    Example: [bold]tuchanka move cut shop.orders[/]
    """
    _hand(context, what, budget, back=False, take_vip=take_vip, yes=yes)


@move_app.command("back")
def move_back(context: typer.Context, what: What, budget: Budget = 2.0, yes: LoseSlots = False) -> None:
    """Cut back to the source, keeping all writes since the cutover.

    Example: [bold]tuchanka move back shop.orders[/]
    """
    _hand(context, what, budget, back=True, yes=yes)


def _hand(context: typer.Context, what: str, budget: float, *, back: bool, yes: bool, take_vip: bool = False) -> None:
    """Cut a move over to its target, or ``back`` to its source, within ``budget`` seconds, and print the result."""
    call = call_of(context, yes=yes)
    with lock_deployment(call) as deployment:
        # Unlike the long copy, a cutover is planned work that may restart the servers.
        run(pause_rejoin(deployment, command="move back" if back else "move cut"))
        done = run_with_consent(
            call, partial(moving.cut_over, deployment, what, budget, back=back, take_vip=take_vip)
        )
    if done.handed is None:
        show_result(context, asdict(done.move), f"{what}: nothing to do, {done.move.serving} serves")
    else:
        _tell(context, done.move, done.handed)


def _tell(context: typer.Context, move: Move, handed: Handed) -> None:
    """Print a cutover's outage and the comparison of both sides; exit with status 1 if a table differs."""
    if settings(context).json:
        show_json({**asdict(move), **asdict(handed)})
    else:
        show(f"{move.name}: {move.serving} serves after {handed.gap_s:.2f} s, and {move.following} follows")
        for line in move.kept[:SHOWN]:
            show(f"  {move.serving}: {line}")
        if len(move.kept) > SHOWN:
            show(f"  {move.serving}: {len(move.kept) - SHOWN} more; pass --json to list all")
        show_comparison(handed.rows, handed.differences)
        if move.upgrades:
            version = move.serving.partition("@")[2]
            show(f"  also set this for {move.name} in your topology file: postgresql = {version}")
    if handed.differences:
        raise typer.Exit(1)


def show_comparison(rows: int, differences: Sequence[Difference]) -> None:
    """Print the tables that differ between a move's source and target, and the number of rows compared."""
    for difference in differences:
        show(Text(str(difference), "red"))
    differ = "1 table differs" if len(differences) == 1 else f"{len(differences) or 'no'} tables differ"
    show(f"  {counted(rows, 'row')} compared, {differ}")


@move_app.command("finish")
def move_finish(context: typer.Context, what: What, yes: Yes = False) -> None:
    """End a move, and drop the inactive copy of the databases.

    Example: [bold]tuchanka move finish shop.orders[/]
    """
    with lock_deployment(call_of(context)) as held, TerminalProgress() as progress:
        deployment, move = run(moving.settle_move(held, record.find(held.path, what), progress))
        sure(f"remove {', '.join(move.databases)} from {move.following}; {move.serving} stays active", yes=yes)
        run(moving.finish_move(deployment, move, progress))
    show_result(context, asdict(move), f"{what}: the move is finished, and {move.serving} has the only copy")
