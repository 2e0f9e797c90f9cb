"""The outages of the user's application, found in its attempts. Pure."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from tuchanka.measure.analysis.advice import find_advice
from tuchanka.measure.analysis.beats import STABLE_S
from tuchanka.measure.analysis.outages import count_from
from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.application.attempts import NO_RESULT
from tuchanka.measure.events.drill import Attempt

LAST_ERRORS = 3


@dataclass(frozen=True, slots=True)
class ApplicationOutage:
    """From the first failed attempt to the success after which no attempt failed; ``over`` is None if none came."""

    began: float
    over: float | None


class ApplicationWatch:
    """Follows an application's attempts. ``outages`` have ended; ``last`` is the latest attempt.

    ``pause_s`` is the time between the last two successes in a row, and ``longest_pause_s`` the longest such time.

    Failures that are less than ``STABLE_S`` apart belong to one outage: a pool in which only some connections work
    has not recovered.
    """

    def __init__(self) -> None:
        self.outages: list[ApplicationOutage] = []
        self.last: Attempt | None = None
        self.has_succeeded = False
        self.error = ""
        self.pause_s = self.longest_pause_s = 0.0
        self.last_success = -math.inf
        self._began: float | None = None
        self._good_since: float | None = None
        self._longest_lull_s = 0.0

    def feed(self, attempt: Attempt) -> None:
        """Take the next attempt."""
        if self.last and self.last.outcome == attempt.outcome == "ok":
            self.pause_s = attempt.t - self.last.t
            self.longest_pause_s = max(self.longest_pause_s, self.pause_s)
        self.last = attempt
        if attempt.outcome == "ok":
            self.has_succeeded, self.last_success = True, attempt.t
            if self._good_since is None:
                self._good_since = attempt.t
            if self._began is not None and attempt.t - self._good_since >= STABLE_S:
                self.outages.append(ApplicationOutage(self._began, self._good_since))
                self._began = None
            return
        if self._began is None:
            self._began, self._longest_lull_s = attempt.due, 0.0
        elif self._good_since is not None:
            self._longest_lull_s = max(self._longest_lull_s, attempt.t - self._good_since)
        self._good_since, self.error = None, attempt.error

    @property
    def current(self) -> ApplicationOutage | None:
        """The outage that has not been over for ``STABLE_S`` yet.

        It counts as over once the successes have lasted twice as long as any run of successes within the outage.
        """
        if self._began is None:
            return None
        return ApplicationOutage(self._began, self._good_since if self._good_s >= 2 * self._longest_lull_s else None)

    @property
    def has_ended(self) -> bool:
        """Whether the client has exited."""
        return self.last is not None and self.last.outcome == "ended"

    @property
    def _good_s(self) -> float:
        return -math.inf if self.last is None or self._good_since is None else self.last.t - self._good_since

    def is_steady(self, since: float, stable_s: float = STABLE_S) -> bool:
        """Whether every attempt has succeeded for ``stable_s``, and the last of them after ``since``."""
        failing = self.current is not None and self.current.over is None
        return self.last is not None and self.last.t >= since and self._good_s >= stable_s and not failing


@dataclass(frozen=True, slots=True)
class ApplicationFigures:
    """How the application fared in a trial. ``outage_s`` is its longest outage: 0 for none, None if it never ended.

    ``started``: an attempt succeeded. ``errors`` are the last different errors of that outage, the latest first.
    """

    outage_s: float | None
    started: bool
    errors: tuple[str, ...]
    advice: tuple[str, ...]

    @property
    def recovered(self) -> bool:
        """Whether the application worked again after every outage."""
        return self.outage_s is not None


def find_last_error(errors: Sequence[str]) -> str:
    """Return the first of the ``errors`` that the application has reported itself, or else its silence."""
    return min(errors, key=lambda error: error == NO_RESULT, default="")


def application_outages(trial: TrialRecord) -> list[ApplicationOutage]:
    """Return the application's outages, except those that were over before the fault."""
    watch = ApplicationWatch()
    for attempt in trial.attempts:
        watch.feed(attempt)
    outages = [*watch.outages, *filter(None, [watch.current])]
    return [outage for outage in outages if outage.over is None or outage.over >= (trial.injected or 0.0)]


def application_figures(trial: TrialRecord) -> ApplicationFigures | None:
    """Return how the application fared; None if the trial had no application."""
    if trial.drill is None or not trial.drill.application:
        return None
    outages = application_outages(trial)
    lengths = [outage.over - count_from(trial, outage.began) for outage in outages if outage.over is not None]
    never = trial.application_timed_out or len(lengths) < len(outages)
    spans = [(outage.began, outage.over or math.inf) for outage in outages]
    began, over = max(spans, key=lambda span: span[1] - span[0], default=(math.inf, math.inf))
    failures = [attempt for attempt in trial.attempts if attempt.outcome != "ok" and began <= attempt.t <= over]
    errors = tuple(dict.fromkeys(attempt.error for attempt in reversed(failures)))[:LAST_ERRORS]
    started = not trial.attempts or any(attempt.outcome == "ok" for attempt in trial.attempts)
    seen = trial.connections
    if never and seen:  # the application has got over its earlier errors
        advice = find_advice([find_last_error(errors)], seen) or find_advice(errors[:1], seen)
    else:
        advice = find_advice(errors[:1], seen) or find_advice(errors, seen)
    return ApplicationFigures(
        outage_s=None if never else max(lengths, default=0.0),
        started=started,
        errors=errors,
        advice=advice if started else (),
    )
