"""The context of one command or API call: which deployment it is about, and how it talks to its caller."""

import re
from contextlib import AbstractContextManager, ExitStack, nullcontext
from dataclasses import dataclass, field
from pathlib import Path

from tuchanka.base.errors import NotConfirmed
from tuchanka.cluster.deployment.progress import Progress, Silent
lazy from tuchanka.machines.slowness import STRETCHES, wait_for_slow_machines

LIVE_VIEWS = frozenset({"mon", "metrics", "serve"})
"""The commands that look again and again, and so wait for no slow machine; ``serve`` has its own rule."""
REPORTS = frozenset({"status", "alarms", "diagram", "events", "explain"})
"""The commands that wait only briefly, because they are used during an outage and can report "unknown"."""


class Frontend:
    """Receives progress, warnings and questions. This base class shows nothing and refuses every question."""

    def show_progress(self) -> AbstractContextManager[Progress]:
        """Return a context manager that yields the progress display; this default shows nothing.

        Questions are asked only outside of its block.
        """
        return nullcontext(Silent())

    def warn(self, text: str) -> None:
        """Show the user a problem that doesn't stop the call; this default does nothing."""

    def inform(self, text: str) -> None:
        """Show the user an intermediate result; this default does nothing."""

    def confirm(self, action: str) -> None:
        """Return only if the caller accepts an ``action`` that may lose data; this default always refuses.

        An example of an action is "start prod with pg1's copy".

        Raises:
            NotConfirmed: the caller doesn't accept it.
        """
        raise NotConfirmed(f"this would {action}", hint="pass confirm=True to proceed")

    def become_root(self, purpose: str) -> None:
        """Restart the program as root for this ``purpose`` if possible, or else return; this default returns."""


@dataclass
class Call:
    """The arguments and the state of one command or API call.

    ``lab`` is a lab's state directory and ``topology`` the topology file. ``command`` decides whether the call is
    permitted on servers; ``lock_name`` is what other users see while it holds the lock. ``text`` caches the
    topology file, because a pipe can be read only once. ``resources`` are released when the call ends; the lock on
    servers is among them unless the call ``ends_process``.
    """

    lab: Path | None = None
    topology: Path | None = None
    command: str = ""
    lock_name: str = ""
    without_majority: bool = False
    ends_process: bool = False
    frontend: Frontend = field(default_factory=Frontend)
    resources: ExitStack = field(default_factory=ExitStack)
    text: str | None = None
    adopted: bool = False
    managed: bool = True
    warned: bool = False
    knows_new_defaults: bool = False

    def allow_slow_machines(self) -> None:
        """Extend the timeouts for slow machines until the call ends: briefly for reports, never for live views."""
        if self.command not in LIVE_VIEWS:
            stretches = STRETCHES[:1] if self.command in REPORTS else STRETCHES
            self.resources.enter_context(wait_for_slow_machines(stretches, self.frontend.inform))

    @property
    def topology_folder(self) -> Path | None:
        """The base of relative paths in the topology: the file's directory, or for a pipe the working directory."""
        if self.topology is None:
            return None
        return Path() if self.topology.is_relative_to("/dev") else self.topology.parent


def by_hand(text: str, *, managed: bool = False) -> str:
    """Return a message with "fix that manually" in place of commands that an adopted cluster doesn't support.

    An adopted cluster was not deployed by tuchanka; more commands work on it if it is ``managed``.
    """
    commands = "up|fence|cluster" if managed else "restore|up|unstandby|maintenance|switchover|fence"
    text = text if managed else re.sub(r"'tuchanka logs [^']+'", "its journal", text)
    text = re.sub(r"^Pacemaker retries a failed server[^;]*; ", "", text)  # by a lab's failure-timeout
    return re.sub(
        rf"(?:\brun )?'tuchanka (?:{commands})\b[^']*'[^;\n]*",
        "fix that manually",
        text,
    )
