"""The command that reports on what was measured, and what every measurement prints at its end."""

import sys
import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated

import typer
from rich.text import Text

from tuchanka.base.errors import InputError, UnknownName
from tuchanka.cluster.contract.stack import journal_rules
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.ui.cli.options import Out, settings
from tuchanka.ui.cli.output import new_folder, show
from tuchanka.ui.report.console import conclusions, has_phases, phases_table, results
from tuchanka.ui.report.other_systems import OtherSystem, read
from tuchanka.ui.report.runs import Note, Report, read_report
from tuchanka.ui.report.wording import clean
from tuchanka.ui.report.write import write
from tuchanka.ui.serve.register import announce_report


def show_report(context: typer.Context, report: Report, *, tables: bool = True, phases: bool = False) -> None:
    """Print a report that has been written: its ``tables`` or only its conclusions.

    With ``phases``, print where the time went, if there are few trials.
    """
    if settings(context).json:
        typer.echo((report.out / "summary.json").read_text(encoding="utf-8"), nl=False)
        return
    for table in results(report) if tables else conclusions(report):
        show(table)
    # Of more trials, where the time of each went is for the page alone.
    for verdict in report.verdicts if phases and len(report.verdicts) <= 5 else ():
        if has_phases(verdict):
            show(phases_table(verdict))
    if report.incomplete:
        show(Text(clean(report.incomplete), "bold yellow"))
    show(f"report: {report.out / 'report.html'}")


@contextmanager
def signs_of_life(every_s: float = 2.0) -> Iterator[Note]:
    """Yield a function that sets a progress note; a thread prints the latest note to stderr every ``every_s``."""
    notes, done, began = deque(["reading"], maxlen=1), threading.Event(), time.monotonic()
    wipe, end = ("\r\x1b[K", "") if sys.stderr.isatty() else ("", "\n")

    def tell() -> None:
        while not done.wait(every_s):
            typer.echo(f"{wipe}{time.monotonic() - began:3.0f} s  {notes[0][:70]}{end}", err=True, nl=False)

    teller = threading.Thread(target=tell)
    teller.start()
    try:
        yield notes.append
    finally:
        done.set()
        teller.join()
        typer.echo(wipe, err=True, nl=False)


def report(
    context: typer.Context,
    folders: Annotated[list[Path], typer.Argument(metavar="DIR...", help="Directories with a history.jsonl.")],
    compare: Annotated[bool, typer.Option("--compare", help="Compare each run with the first; don't merge.")] = False,
    other_systems: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Figures of other systems, for comparison.", show_default="none"),
    ] = None,
    out: Out = None,
) -> None:
    """Write the report of recorded runs again, or merge or compare several runs.

    The exit status is 1 if a trial did not pass, or a run is incomplete.

    Example: [bold]tuchanka report DIR[/]
    """
    if compare and len(folders) < 2:
        raise InputError("--compare needs two runs or more", hint="use tuchanka report --compare BEFORE AFTER")
    others = read(other_systems) if other_systems else ()
    into = folders[0] if len(folders) == 1 and out is None else new_folder(out, "compared" if compare else "merged")
    with signs_of_life() as note:
        made = read_report(folders, into, journal_rules(), compare=compare, other_systems=others, note=note)
        left_out = list(_left_out(made, others, str(other_systems)))
        into.mkdir(parents=True, exist_ok=True)
        note(f"writing the report of {len(made.trials)} trials")
        write(made)
    announce_report(into)
    for words in left_out:
        typer.echo(f"tuchanka: {words}", err=True)
    show_report(context, made)
    if made.result != "passed":
        raise typer.Exit(1)


def _left_out(made: Report, others: Iterable[OtherSystem], file: str) -> Iterator[str]:
    """Yield a warning for each cluster in ``--other-systems`` that no trial has; raise for an unknown fault."""
    faults = list(dict.fromkeys((*CATALOGUE, *(verdict.subject.fault for verdict in made.verdicts))))
    clusters = {verdict.subject.cluster for verdict in made.verdicts}
    for system in others:
        for name in system.named_faults:
            if name not in faults:
                error = UnknownName("fault", name, faults, listed_by="tuchanka fault list")
                error.where = f"{file}: {system.name}"
                raise error
        for name in system.clusters.keys() - clusters:
            yield f"{file}: {system.name}: no trial has the cluster {name!r}, so its figures are omitted"
