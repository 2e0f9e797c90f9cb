"""Progress on the terminal: a live line per running step, a plain line per finished one, all on standard error."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Annotated, Self

import typer
from rich.console import Console
from rich.progress import Progress as Bars
from rich.progress import SpinnerColumn, TextColumn, TimeElapsedColumn
from rich.text import Text

from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.logbook import log_step
from tuchanka.node.postgres.work_state import Measurement, thin_out
from tuchanka.node.postgres.work_unit import limit_rate, parse_rate


def _limit_rate(context: typer.Context, text: str | None) -> None:
    """Apply ``--max-rate``, if given, as the limit on data transfers until the command ends."""
    if text is not None:
        context.with_resource(limit_rate(parse_rate(text)))


MaxRate = Annotated[
    str | None,
    typer.Option(
        "--max-rate",
        metavar="RATE",
        help="Limit each base backup, rewind or restore to this rate in bytes per second, such as 50MB.",
        callback=_limit_rate,
        show_default=False,
    ),
]
"""An option that takes effect by itself, for the whole command."""


class TerminalProgress:
    """Shows steps while they run, and how long each took. In a pipe, long work prints a line now and then."""

    def __init__(self) -> None:
        self.console = Console(stderr=True, highlight=False)
        self.bars = Bars(
            SpinnerColumn(),
            TextColumn("{task.fields[stage]:<10}"),
            TextColumn("{task.fields[node]:<14}"),
            TimeElapsedColumn(),
            TextColumn("{task.fields[note]}", style="dim"),
            console=self.console,
            transient=True,
            disable=not self.console.is_terminal,
        )

    def __enter__(self) -> Self:
        self.bars.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.bars.stop()

    @contextmanager
    def step(self, stage: str, node: str = "") -> Iterator[Note]:
        """Show a spinner during the block, then its result and duration; yield a function that sets its note."""
        began = time.monotonic()
        task = self.bars.add_task(stage, stage=stage, node=node, note="", total=None)
        notes = [""]

        def print_line(text: str) -> None:
            self.console.print(Text(f"… {stage:<10} {node:<14} {text}"), soft_wrap=True)

        print_now_and_then = thin_out(print_line)

        def note(text: str) -> None:
            notes[0] = text
            self.bars.update(task, note=text[:80])
            if isinstance(text, Measurement) and not self.console.is_terminal:
                print_now_and_then(text)

        mark, style = "✗", "red"
        try:
            yield note
            mark, style = "✓", "green"
        finally:
            self.bars.remove_task(task)
            log_step(stage, node, began, failed=mark == "✗")
            took = f"{time.monotonic() - began:6.1f} s"
            last = (
                f"  {notes[0]}"
                if stage in {"restore", "slots", "unlogged"} or stage.startswith("trial ") or mark == "✗"
                else ""
            )
            # In one go: what lies above the live lines has to be whole lines, or they are written over it.
            line = Text.assemble((mark, style), f" {stage:<10} {node:<14} {took}", (last, "dim"))
            self.console.print(line, soft_wrap=True)
