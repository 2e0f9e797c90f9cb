"""The command that judges histories of transactions."""

import json
import re
from pathlib import Path
from typing import Annotated

import typer
from rich.console import Console

from tuchanka.base.errors import InputError, UnknownName
from tuchanka.base.files import printable
from tuchanka.measure.analysis.transactions.judge import MODELS, Judge
from tuchanka.measure.analysis.transactions.reading import read_history
from tuchanka.measure.analysis.transactions.story import as_data, example, folded, often
from tuchanka.ui.cli.options import settings

IN_A_RUN = ("transactions*.jsonl", "transactions*.jsonl.gz", "history.edn", "history.edn.gz")
"""The files that --workload writes, and those in a directory of Jepsen's store."""


def anomalies(
    context: typer.Context,
    histories: Annotated[
        list[Path],
        typer.Argument(
            metavar="HISTORY...", help="A run's directory, or files in JSON lines or EDN, optionally gzipped."
        ),
    ],
    model: Annotated[
        str, typer.Option(metavar="MODEL", help=f"The consistency model to check: {', '.join(MODELS)}.")
    ] = "strict-serializable",
) -> None:
    """Check recorded transactions against a consistency model, and show the anomalies.

    The exit status is 1 if there is an anomaly.
    """
    if model not in MODELS:
        raise UnknownName("model", model, list(MODELS))
    is_valid = True
    for path in [file for given in histories for file in _find_histories(given)]:
        with Console(stderr=True).status("reading the history") as status:
            history = read_history(path)
            status.update(f"checking {len(history.transactions):,} transactions")
            detected = Judge(history).check(model)
        is_valid &= not detected
        if settings(context).json:
            data = {
                "history": str(path),
                "model": model,
                "valid": not detected,
                "anomalies": [anomaly.name for anomaly in detected],
                "transactions": len(history.transactions),
                "found": [as_data(history, anomaly) for anomaly in detected],
            }
            typer.echo(json.dumps(data))
            continue
        count = f"{len(history.transactions):,} transactions"
        typer.echo(f"{printable(str(path))}: {count}, {model} {'is broken' if detected else 'holds'}")
        for anomaly in detected:
            typer.echo("\n".join(folded(f"{anomaly.words} ({anomaly.name}{often(anomaly.times)})")))
            for line in example(history, anomaly.example).lines():
                typer.echo(f"  {line}")
    if not is_valid:
        raise typer.Exit(1)


def _find_histories(path: Path) -> list[Path]:
    """Return a file itself, or a run directory's transaction histories in trial order; ``InputError`` if none."""
    if not path.is_dir():
        return [path]
    files = [file for pattern in IN_A_RUN for file in path.glob(pattern)]
    if not files:
        raise InputError(
            "has no history of transactions",
            where=printable(str(path)),
            hint="record one with the option --workload of measure or test",
        )
    return sorted(files, key=lambda file: ([int(number) for number in re.findall(r"[0-9]+", file.name)], file.name))
