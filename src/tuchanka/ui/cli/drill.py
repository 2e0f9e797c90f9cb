"""The options that ``try``, ``measure`` and ``test`` share: the user's application, and the objectives."""

import re
import shlex
from collections.abc import Iterator, Mapping
from typing import Annotated

import typer

from tuchanka.base.errors import InputError
from tuchanka.measure.analysis.objectives import Objectives
from tuchanka.measure.application.environment import mask_secrets
from tuchanka.measure.application.program import Application
from tuchanka.ui.cli.options import seconds_of

WorkloadText = Annotated[
    str | None,
    typer.Option(
        metavar="KIND[:TPS]",
        help="Also check transactions for anomalies: append or bank; see 'tuchanka anomalies --help'.",
        show_default="none",
    ),
]
IsolationText = Annotated[
    str | None,
    typer.Option(metavar="LEVEL", help="Isolation level of --workload, or all.", show_default="the server's default"),
]
Probe = Annotated[
    str | None,
    typer.Option(
        metavar="COMMAND", help="Your program, run for each beat; status 0 is success.", show_default="none"
    ),
]
Client = Annotated[
    str | None,
    typer.Option(
        metavar="COMMAND",
        help="Your program, kept running; it prints ok or fail for each attempt.",
        show_default="none",
    ),
]
MaxOutage = Annotated[
    str | None, typer.Option(metavar="TIME", help="Fail if an outage is longer (RTO): 10s, 2m.", show_default="none")
]
MaxLost = Annotated[
    str | None,
    typer.Option(
        metavar="N|TIME",
        help="Fail if more is lost (RPO): a number of commits, or a time such as 5s.",
        show_default="none",
    ),
]
YEAR_S = 366 * 86400
NOT_REPEATED = {"out", "yes"}


def application_of(probe: str | None, client: str | None) -> Application | None:
    """Return the application of ``--probe`` or ``--client``.

    Raises:
        InputError: both are given, or the command is empty.
    """
    if probe is not None and client is not None:
        hint = "pass only one of these options"
        raise InputError("--probe and --client exclude each other", hint=hint, code="conflicting-options")
    if probe is None and client is None:
        return None
    application = Application("client", client) if client is not None else Application("probe", probe or "")
    if not application.command.strip():
        hint = "pass a shell command"
        raise InputError("the command is empty", where=f"--{application.kind}", hint=hint, code="command-missing")
    return application


def objectives_of(max_outage: str | None, max_lost: str | None) -> Objectives:
    """Return the objectives of ``--max-outage`` and ``--max-lost``.

    Raises:
        InputError: a value is neither a time nor a number.
    """
    outage_s = None if max_outage is None else limit_of(max_outage, "--max-outage")
    if max_lost is None:
        return Objectives(outage_s)
    if re.fullmatch(r"[0-9]{1,15}", max_lost):
        return Objectives(outage_s, max_lost=int(max_lost))
    if not max_lost.endswith(("s", "m", "h")):
        raise InputError(
            f"{max_lost[:40]!r} is neither a number of commits nor a time", where="--max-lost", hint="use 0, 50 or 5s"
        )
    return Objectives(outage_s, max_lost_s=limit_of(max_lost, "--max-lost"))


def limit_of(text: str, option: str) -> float:
    """Return the seconds of a time that may be zero.

    Raises:
        InputError: it isn't a time.
    """
    if re.fullmatch(r"0+(\.0+)?[hms]?", text):
        return 0.0
    hint = "use a form such as 0.5s, 10s or 2m"
    try:
        seconds = seconds_of(text)
    except InputError as error:
        raise InputError(error.what, where=option, hint=hint) from None
    if seconds > YEAR_S:
        raise InputError("is longer than a year", where=option, hint=hint)
    return seconds


def repeat_command(context: typer.Context, shown: Mapping[str, object] | None = None) -> str:
    """Return the running command with every option that differs from its default, and with its secrets masked.

    ``shown`` replaces the values of parameters, by their names.
    """
    return shlex.join(["tuchanka", context.info_name or "", *repeat_options(context, shown or {})])


def repeat_options(context: typer.Context, shown: Mapping[str, object]) -> Iterator[str]:
    """Yield the words of ``repeat_command`` that follow the command's name; ``shown`` drops a parameter by None."""
    for parameter in context.command.params:
        value = {**context.params, **shown}.get(parameter.name or "")
        if parameter.name in NOT_REPEATED or value is None or value == parameter.default:
            continue
        name = [parameter.opts[0]] if parameter.param_type_name == "option" else []
        for item in value if isinstance(value, list | tuple) else [value]:
            yield from name
            if item is not True:
                yield f"{item:g}" if isinstance(item, float) else mask_secrets(str(item))
