"""What a node's automatic rejoin tells ``status`` and the monitors. Pure."""

import json
from contextlib import suppress
from typing import NamedTuple

from tuchanka.base.advice import Words


class RejoinReport(NamedTuple):
    """``state`` is a label of ``decision.State``; it is empty if the node could not decide."""

    reason: str = ""
    needs_administrator: bool = False
    state: str = ""
    owner: str = ""
    remedy: Words = ()

    @property
    def text(self) -> str:
        """The reason for the rejoin's state in one line, with that state and who is in charge of the servers."""
        return f"{self.reason} (state: {self.state}; owner: {self.owner})" if self.state else self.reason

    @property
    def is_restoring(self) -> bool:
        """Whether the node is doing work that grows with its data."""
        return self.state in {"restoring", "copying"}


def format_report(report: RejoinReport) -> str:
    """Return the rejoin's report as the line of JSON that its status file holds."""
    return json.dumps(report._asdict()) + "\n"


def parse_report(text: str) -> RejoinReport:
    """Parse the rejoin's status file, which a healthy node lacks; an invalid text gives an empty report."""
    with suppress(ValueError, KeyError, TypeError):
        members = json.loads(text.strip().rpartition("\n")[2])  # the previous release writes a sentence first
        return RejoinReport(*(members[name] for name in RejoinReport._fields))._replace(remedy=(*members["remedy"],))
    return RejoinReport()
