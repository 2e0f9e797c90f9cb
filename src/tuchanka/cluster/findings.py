"""A finding is one thing that is wrong with a cluster. ``health.list_findings`` makes the list of them. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, replace

from tuchanka.base.advice import Words


@dataclass(frozen=True, slots=True)
class Finding:
    """``code`` names the kind of problem, and ``subject`` the cluster, machine, instance, copy or VIP that has it.

    ``says`` and ``todo`` are for people; programs use the other fields. An advisory finding stops no planned work.
    The finding explains the ``alarms`` of its subject, or those of the whole cluster if it ``is_general``.
    ``observer`` is the machine that found it, at ``observed_at`` in seconds since 1970.
    """

    code: str
    subject: str
    says: str
    todo: str = ""
    remedy: Words = ()
    _: KW_ONLY
    alarms: tuple[str, ...] = ()
    is_general: bool = False
    is_advisory: bool = False
    observer: str = ""
    observed_at: float | None = None

    @property
    def text(self) -> str:
        """The line of ``status``."""
        return f"{self.says}: {self.todo}" if self.todo else self.says

    def explains(self, alarm: str, about: str) -> bool:
        """Say whether this finding is a cause of an alarm. A copy's finding also concerns its instance."""
        return alarm in self.alarms and (
            self.is_general or about in {self.subject, self.subject.partition(" on ")[0]}
        )


def list_service_findings(lines: Mapping[str, Sequence[str]]) -> list[Finding]:
    """Return a finding for each line that the checks of a machine's services have printed."""
    return [
        Finding("service", machine, line, alarms=("ServiceFailing",), observer=machine)
        for machine in lines
        for line in lines[machine]
    ]


def stamp_findings(findings: Iterable[Finding], observer: str, observed_at: float) -> tuple[Finding, ...]:
    """Complete the findings with the time of the reports, and with the machine that has compared those reports."""
    return tuple(
        replace(finding, observer=finding.observer or observer, observed_at=finding.observed_at or observed_at)
        for finding in findings
    )
