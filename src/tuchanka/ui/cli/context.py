"""Connects a command to the API: its call, and the terminal as the call's frontend."""

import os
import shlex
import shutil
import sys
from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Annotated

import typer

from tuchanka.api.call import Call, Frontend
from tuchanka.base.errors import DeploymentError, TuchankaError
from tuchanka.cluster.deployment.progress import Progress
from tuchanka.ui.cli.options import Globals, list_deployment_words, settings, worded
from tuchanka.ui.cli.output import sure
from tuchanka.ui.default_file import VARIABLE, read_variable
lazy from tuchanka.ui.cli.file_choice import choose_deployment, is_implied
lazy from tuchanka.ui.cli.progress import TerminalProgress

Clusters = Annotated[list[str] | None, typer.Argument(help="The names of clusters.", show_default="all")]
Targets = Annotated[list[str] | None, typer.Argument(help="The names of clusters or nodes.", show_default="all")]


class TerminalFrontend(Frontend):
    """Prints on standard error, and asks at the terminal unless ``--yes`` was given."""

    def __init__(self, *, yes: bool, call: Globals | None = None) -> None:
        """With ``yes``, confirmations are not asked for. The commands in warnings are adapted to the ``call``."""
        self._yes, self._call = yes, call or Globals()

    def show_progress(self) -> AbstractContextManager[Progress]:
        """Return live progress lines for a ``with`` block."""
        return TerminalProgress()

    def warn(self, text: str) -> None:
        """Print a warning."""
        sys.stderr.write(f"tuchanka: warning: {worded(self._call, text)}\n")

    def inform(self, text: str) -> None:
        """Print a line."""
        sys.stderr.write(f"{text}\n")

    def confirm(self, action: str) -> None:
        """Return only if ``--yes`` was given or the user answers yes."""
        sure(action, yes=self._yes)

    def become_root(self, purpose: str) -> None:
        """At a terminal, replace this process by the same command under sudo.

        sudo drops ``TUCHANKA_TOPOLOGY``, so the new command gets options for the deployment that was chosen.
        """
        chosen = list_deployment_words(self._call) if self._call.is_chosen else []
        if sys.stdin.isatty() and sys.stderr.isatty() and shutil.which("sudo"):
            sys.stderr.write(f"tuchanka: {purpose} needs root: running sudo, which may ask for your password\n")
            sys.stderr.flush()
            program = sys.orig_argv[1 : len(sys.orig_argv) - len(sys.argv) + 1]
            os.execvp("sudo", ["sudo", sys.executable, *program, *chosen, *sys.argv[1:]])  # noqa: S606 - this program
        elif chosen and read_variable():
            self.warn(f"sudo does not pass {VARIABLE} on, so add {shlex.join(chosen)}")


def call_of(context: typer.Context, *, yes: bool = False) -> Call:
    """Return the ``Call`` (global options and state) of this command for the API, set up to talk to the terminal.

    ``yes`` answers its confirmations. The first use also chooses a default file or lab, and allows for slow machines.
    """
    call = settings(context)
    call.lock_name = context.info_name or ""
    is_first = not isinstance(call.frontend, TerminalFrontend)
    if yes or is_first:
        call.frontend = TerminalFrontend(yes=yes, call=call)
    if is_first:
        call.allow_slow_machines()
        call.is_implied = is_implied
        choose_deployment(call, context.command_path.partition(" ")[2], context.params)
    return call


def tell(failed: Sequence[TuchankaError]) -> None:
    """Raise the errors of the items that could not be read, after the other items have been shown."""
    if len(failed) == 1:
        raise failed[0]
    if failed:
        raise DeploymentError("; ".join(map(str, failed)))
