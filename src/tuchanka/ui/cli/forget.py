"""``tuchanka forget``: deletes what ``apply`` has kept aside."""

from typing import Annotated

import typer

from tuchanka.api.opening import lock_deployment
from tuchanka.api.running import run
from tuchanka.base.sizes import size
from tuchanka.manage.apply.acting import kept
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import Yes
from tuchanka.ui.cli.output import show_result, sure
from tuchanka.ui.cli.progress import TerminalProgress


def forget(
    context: typer.Context,
    yes: Yes = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only list what would be deleted.")] = False,
) -> None:
    """Delete the data directories and lab machines that [bold]apply --prune[/] has set aside (alias: purge)."""
    with lock_deployment(call_of(context)) as deployment:
        leftovers = run(kept.find_leftovers(deployment))
        copies = [
            {"machine": copy.machine, "folder": copy.folder, "bytes": copy.size_bytes} for copy in leftovers.copies
        ]
        data = {"copies": copies, "machines": leftovers.machines, "not_asked": [*map(str, leftovers.silent)]}
        lines = [f"{copy.machine}: {copy.folder} ({size(copy.size_bytes)})" for copy in leftovers.copies]
        lines += (f"{name}: the whole machine" for name in leftovers.machines)
        unchecked = (f"not checked: {error}" for error in leftovers.silent)
        show_result(context, data, *(lines or ["nothing is kept aside"]), *unchecked)
        if not dry_run:
            if leftovers.copies or leftovers.machines:
                sure("delete the listed data permanently", yes=yes)
            with TerminalProgress() as progress:
                run(kept.delete_leftovers(deployment, leftovers, progress))
