"""``tuchanka forget``: deletes what ``apply`` has kept aside."""

from typing import Annotated

import typer

from tuchanka.api.opening import lock_deployment
from tuchanka.api.running import run
from tuchanka.base.sizes import size
from tuchanka.manage.apply.acting import kept
from tuchanka.ui.cli.context import call_of
from tuchanka.ui.cli.options import Yes, settings
from tuchanka.ui.cli.output import show, show_json, sure
from tuchanka.ui.cli.progress import TerminalProgress


def forget(
    context: typer.Context,
    yes: Yes = False,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only list what would be deleted.")] = False,
) -> None:
    """Delete the data directories and lab machines that [bold]apply --prune[/] has set aside (alias: purge)."""
    with lock_deployment(call_of(context)) as deployment:
        found = run(kept.find_leftovers(deployment))
        if settings(context).json:
            copies = [{"machine": one.machine, "folder": one.folder, "bytes": one.size_bytes} for one in found.copies]
            show_json({"copies": copies, "machines": found.machines, "not_asked": [*map(str, found.silent)]})
        else:
            lines = [f"{one.machine}: {one.folder} ({size(one.size_bytes)})" for one in found.copies]
            lines += (f"{name}: the whole machine" for name in found.machines)
            for line in (*(lines or ["nothing is kept aside"]), *(f"not checked: {error}" for error in found.silent)):
                show(line)
        if not dry_run:
            if found.copies or found.machines:
                sure("delete the listed data permanently", yes=yes)
            with TerminalProgress() as progress:
                run(kept.delete_leftovers(deployment, found, progress))
