"""Connects a command to the API: its call, and the terminal as the call's frontend."""

import os
import shutil
import sys
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import Annotated

import typer

from tuchanka.api.call import Call, Frontend
from tuchanka.base.errors import DeploymentError, TuchankaError
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.ui.cli.options import settings, worded
from tuchanka.ui.cli.output import sure
lazy from tuchanka.ui.cli.lab_choice import choose_lab
lazy from tuchanka.ui.cli.progress import TerminalProgress

Clusters = Annotated[list[str] | None, typer.Argument(help="The names of clusters.", show_default="all")]
Targets = Annotated[list[str] | None, typer.Argument(help="The names of clusters or nodes.", show_default="all")]


class TerminalFrontend(Frontend):
    """Prints on standard error, and asks at the terminal unless ``--yes`` was given."""

    def __init__(self, *, yes: bool, reword: Callable[[str], str] = str) -> None:
        """With ``yes``, confirmations are not asked for; ``reword`` adapts the commands that warnings suggest."""
        self._yes, self._reword = yes, reword

    def show_progress(self) -> AbstractContextManager[Progress]:
        """Return live progress lines for a ``with`` block."""
        return TerminalProgress()

    def warn(self, text: str) -> None:
        """Print a warning."""
        sys.stderr.write(f"tuchanka: warning: {self._reword(text)}\n")

    def inform(self, text: str) -> None:
        """Print a line."""
        sys.stderr.write(f"{text}\n")

    def confirm(self, action: str) -> None:
        """Return only if ``--yes`` was given or the user answers yes."""
        sure(action, yes=self._yes)

    def become_root(self, purpose: str) -> None:
        """At a terminal, replace this process by the same command under sudo."""
        if sys.stdin.isatty() and sys.stderr.isatty() and shutil.which("sudo"):
            sys.stderr.write(f"tuchanka: {purpose} needs root: running sudo, which may ask for your password\n")
            sys.stderr.flush()
            os.execvp("sudo", ["sudo", sys.executable, *sys.orig_argv[1:]])  # noqa: S606 - this very program


def call_of(context: typer.Context, *, yes: bool = False) -> Call:
    """Return the ``Call`` (global options and state) of this command for the API, set up to talk to the terminal.

    ``yes`` answers its confirmations. The first use also chooses a default lab, and allows for slow machines.
    """
    call = settings(context)
    call.lock_name = context.info_name or ""
    is_first = not isinstance(call.frontend, TerminalFrontend)
    if yes or is_first:
        call.frontend = TerminalFrontend(yes=yes, reword=partial(worded, call))
    if is_first:
        call.allow_slow_machines()
        choose_lab(call, context.params)
    return call


def tell(failed: Sequence[TuchankaError]) -> None:
    """Raise the errors of the items that could not be read, after the other items have been shown."""
    if len(failed) == 1:
        raise failed[0]
    if failed:
        raise DeploymentError("; ".join(map(str, failed)))
