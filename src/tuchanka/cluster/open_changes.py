"""The changes that were begun and have not ended, as the state folder and each node record them. Pure.

A change is unfinished as soon as its command fails, or after ``LEASE_S`` without a sign of that command. A switchover
and a forced start hold nothing, so only an interruption leaves them unfinished.
"""

import json
import shlex
from collections.abc import Iterable
from dataclasses import asdict, dataclass, fields, replace
from typing import Literal

from tuchanka.base.advice import Words

FILE = "/var/lib/tuchanka/open-changes.json"
LEASE_S = 30
"""A command rewrites the nodes' files several times within this time, for as long as the command runs."""
SHOW = f"[ ! -e {FILE} ] || {{ echo $(($(date +%s) - $(stat -c %Y {FILE}))); cat {FILE}; }}"
"""Prints the age of a node's file, and the file."""


@dataclass(frozen=True, slots=True)
class OpenChange:
    """A change that is ``running``, has lost its command, or is ``waiting`` for its next command by design.

    A later command with the same ``subject`` takes the change over. While a change ``has_control``, the servers are
    not as the cluster expects them, and ordinary remedies could do harm.
    """

    subject: str
    clusters: tuple[str, ...]
    resume: Words
    undo: Words = ()
    holds: tuple[str, ...] = ()
    state: Literal["running", "unfinished", "waiting"] = "running"
    has_control: bool = False
    step: str = ""
    user: str = ""
    began: str = ""
    error: str = ""

    def advise(self) -> str:
        """Say what the change holds, and how it goes on."""
        parts = [f"it holds {', '.join(self.holds)}"] if self.holds else []
        if self.state != "running":
            ways = {"continue": self.resume, "go back": self.undo}
            parts += (f"to {aim}, run 'tuchanka {shlex.join(words)}'" for aim, words in ways.items() if words)
        return "; ".join(parts)

    def __str__(self) -> str:
        return ": ".join(filter(None, (self.describe(), self.advise())))

    def describe(self) -> str:
        """Say how far the change has come."""
        standing = {
            "running": f"is at the step {self.step}",
            "unfinished": f"is unfinished at the step {self.step} ({self.error or 'its command has ended'})",
            "waiting": "waits for its next command",
        }[self.state]
        return f"the {self.subject}, begun by {self.user} at {self.began}, {standing}"

    def abandon(self) -> "OpenChange":
        """Return the change as it is when no command works on it."""
        return replace(self, state="unfinished") if self.state == "running" else self


def format_changes(serial: int, changes: Iterable[OpenChange]) -> str:
    """Return the text of a record. Of several records, that with the highest ``serial`` holds."""
    return json.dumps({"serial": serial, "changes": [*map(asdict, changes)]})


def parse_changes(text: str) -> tuple[int, tuple[OpenChange, ...]]:
    """Read a record, without the members of a later release. A damaged record must stop no repair, so it is empty."""
    names = {field.name for field in fields(OpenChange)}
    try:
        stored = json.loads(text)
        members = (
            {key: tuple(value) if isinstance(value, list) else value for key, value in change.items() if key in names}
            for change in stored["changes"]
        )
        return int(stored["serial"]), tuple(OpenChange(**own) for own in members)  # type: ignore[arg-type]
    except (ValueError, KeyError, TypeError, AttributeError):
        return 0, ()


def join_changes(cluster: str, answers: Iterable[str]) -> tuple[OpenChange, ...]:
    """Return a cluster's changes, given what ``SHOW`` has printed on its nodes."""
    records = []
    for age, _, text in (answer.strip().partition("\n") for answer in answers):
        serial, changes = parse_changes(text)
        records.append((serial, age.isdecimal() and int(age) < LEASE_S, changes))
    _, is_fresh, changes = max(records, key=lambda record: record[:2], default=(0, False, ()))
    return tuple(change if is_fresh else change.abandon() for change in changes if cluster in change.clusters)
