"""The events that make a history the record of a drill: who ran it, its objectives, and the user's application."""

import getpass
import os
import socket
from dataclasses import dataclass
from typing import ClassVar, Literal

from tuchanka.measure.events.kinds import Event

AttemptOutcome = Literal["ok", "failed", "silent", "ended"]


@dataclass(frozen=True, slots=True)
class DrillStarted(Event):
    """Who started the run on which host, and the objectives of the trials that follow; null means no objective.

    ``max_lost`` is a number of commits. ``application`` is ``probe`` or ``client`` if the user's program took part.
    ``note`` is shown below the report's headline.
    """

    kind: ClassVar[str] = "drill-started"
    user: str
    host: str
    application: str = ""
    max_outage_s: float | None = None
    max_lost: int | None = None
    max_lost_s: float | None = None
    note: str = ""


@dataclass(frozen=True, slots=True)
class Attempt(Event):
    """One attempt of the user's application, which began at about ``due``; its outcome was known at ``t``.

    ``silent``: the application has reported nothing for much longer than usual. ``ended``: the client has exited.
    """

    kind: ClassVar[str] = "attempt"
    instance: str
    due: float
    outcome: AttemptOutcome
    error: str = ""


@dataclass(frozen=True, slots=True)
class ApplicationTimedOut(Event):
    """The application had not recovered when the wait for it ended, although the database had."""

    kind: ClassVar[str] = "application-timed-out"
    trial: int


def identify_operator() -> tuple[str, str]:
    """Return the user who started this program, also through sudo, and the name of this host."""
    try:
        user = os.environ.get("SUDO_USER") or getpass.getuser()
    except (KeyError, OSError):  # containers often run with a user ID that has no name
        user = str(os.getuid())
    return user, socket.gethostname()
