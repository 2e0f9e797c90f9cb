"""What a command that measures does for the live page."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import typer

from tuchanka.measure.events.kinds import Event
from tuchanka.ui.cli.options import settings, worded
from tuchanka.ui.serve.register import announce_run, page_address


@contextmanager
def on_the_page(
    context: typer.Context, folder: Path, *, duration_s: float | None = None, rounds: int | None = None
) -> Iterator[Callable[[Event], None]]:
    """Announce a run whose history is there, and print where it can be watched.

    Only a terminal gets the token: anything else may be a log that others read.
    """
    terminal = sys.stderr.isatty()
    if address := page_address(with_token=terminal):
        typer.echo(f"live page: {address}", err=True)
    elif terminal:
        typer.echo(worded(settings(context), "live page: run 'tuchanka serve' in another terminal"), err=True)
    with announce_run(folder, duration_s=duration_s, rounds=rounds) as show:
        yield show
