"""The events that make a history the record of a drill: who ran it, its objectives, and the user's application."""

import getpass
import os
import socket
from dataclasses import field
from typing import Literal

from tuchanka.measure.events.kinds import Event, define_event

AttemptOutcome = Literal["ok", "failed", "silent", "ended"]
NOT_TESTED = "not tested"


@define_event("drill-started")
class DrillStarted(Event):
    """Who started the run on which host, and the objectives of the trials that follow; null means no objective.

    ``max_lost`` is a number of commits. ``application`` is ``probe`` or ``client`` if the user's program took part.
    ``note`` is shown below the report's headline. A failover that ``is_simulated`` is one of ``try``.
    """

    user: str
    host: str
    application: str = ""
    max_outage_s: float | None = None
    max_lost: int | None = None
    max_lost_s: float | None = None
    note: str = ""
    is_simulated: bool = False


@define_event("attempt")
class Attempt(Event):
    """One attempt of the user's application, which began at about ``due``; its outcome was known at ``t``.

    ``silent``: the application has reported nothing for much longer than usual. ``ended``: the client has exited.
    """

    instance: str
    due: float
    outcome: AttemptOutcome
    error: str = ""


@define_event("application-timed-out")
class ApplicationTimedOut(Event):
    """The application had not recovered when the wait for it ended, although the database had."""

    trial: int


@define_event("connections-observed")
class ConnectionsObserved(Event):
    """The application's connections at the end of a trial of ``try``; ``statements`` have succeeded since the fault.

    ``waiting`` has the query of each connection that waits for the dead primary, and ``stale`` counts the other
    connections to the old primary. Channels and advisory locks from before the fault are ``missing``, or were
    ``replaced`` under another name. ``was_silent`` and ``failed_over`` describe the fault.

    ``strikes`` counts the connections that were broken after the failover, by the state of the protocol.
    ``fatal_strike`` is the state after which the application did not recover. A client whose work was done before
    the strikes ended has ``finished_in_round``.
    """

    trial: int
    statements: int = 0
    waiting: list[str] = field(default_factory=list)
    stale: int = 0
    missing: list[str] = field(default_factory=list)
    replaced: dict[str, str] = field(default_factory=dict)
    was_silent: bool = False
    failed_over: bool = True
    strikes: dict[str, int] = field(default_factory=dict)
    fatal_strike: str = ""
    finished_in_round: int = 0


@define_event("keys-compared")
class KeysCompared(Event):
    """The keys that the application has ``acknowledged``, compared with the rows of the query of ``--keys``.

    The ``lost`` keys were acknowledged within ``lost_s`` seconds; ``duplicated`` keys have several rows.
    """

    trial: int
    acknowledged: int
    lost: int = 0
    lost_s: float = 0.0
    duplicated: int = 0
    lost_examples: list[str] = field(default_factory=list)
    duplicated_examples: list[str] = field(default_factory=list)


@define_event("application-logged")
class ApplicationLogged(Event):
    """The first and the last lines of the application's output, with their local times and without secrets."""

    trial: int
    lines: list[str]


def identify_operator() -> tuple[str, str]:
    """Return the user who started this program, also through sudo, and the name of this host."""
    try:
        user = os.environ.get("SUDO_USER") or getpass.getuser()
    except KeyError, OSError:  # containers often run with a user ID that has no name
        user = str(os.getuid())
    return user, socket.gethostname()
