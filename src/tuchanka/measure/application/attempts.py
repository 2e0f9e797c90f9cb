"""Turns what the user's program reports, and its silence, into ``Attempt`` events. Pure."""

import math
import re
from collections import deque
from collections.abc import Callable, Sequence
from statistics import median

from tuchanka.measure.application.environment import mask_secrets
from tuchanka.measure.events.drill import Attempt, AttemptOutcome

START_S = 60.0
"""How long an application may take to its first success."""
SILENT_S, SILENT_PACES, UNKNOWN_PACE_S = 1.0, 3, 10.0
"""Silence is a failure after a second or three usual intervals, and after ten seconds while no interval is known."""
LEAST_INTERVAL_S = 0.05
"""A faster application is sampled, so that it can't fill the history."""
LONGEST_ERROR = 300
NO_RESULT = "no attempt has ended"
EXITED = "the client ended with status"

RESULT = re.compile(r"(?:(ok)|fail\w*)\b[\s:,-]*(.*)", re.IGNORECASE)
ESCAPES = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
CONTROL = re.compile(r"[\s\x00-\x1f\x7f-\x9f]+")
NAMES_ERROR = re.compile(
    r"(?:error|exception|fatal|panic)(?: \[\w+\])?:|^[\w.]+\.(?:errors|exceptions)\.\w+:", re.IGNORECASE
)


def clean_line(line: str) -> str:
    """Return a line of output without colours and control characters."""
    return CONTROL.sub(" ", ESCAPES.sub("", line)).strip()


def find_error(lines: Sequence[str]) -> str:
    """Return the line of a program's output that best explains its failure: the last error, or the last line."""
    texts = [text for text in map(clean_line, lines) if text]
    return next((text for text in reversed(texts) if NAMES_ERROR.search(text)), texts[-1] if texts else "")


def is_clean_exit(attempt: Attempt) -> bool:
    """Whether an attempt records that the client has exited with status 0."""
    return attempt.outcome == "ended" and attempt.error.partition(":")[0] == f"{EXITED} 0"


class AttemptRecorder:
    """Gives ``sink`` the attempts of one application, in order of time.

    Failures before the first success belong to the application's start, and are recorded only if it never succeeds.
    """

    def __init__(
        self,
        instance: str,
        sink: Callable[[Attempt], None],
        now: float,
        password: str = "",
        is_silence_a_failure: Callable[[], bool] = lambda: True,
    ) -> None:
        self._is_silence_a_failure = is_silence_a_failure
        self._instance, self._sink, self._password = instance, sink, password
        self._last = now
        self._last_ok: float | None = None
        self._intervals: deque[float] = deque(maxlen=5)
        self._recorded: dict[AttemptOutcome, float] = {}
        self._start_error = ""
        self._exit = self._failure = self._unrecorded = ""
        self._other_lines: deque[str] = deque(maxlen=50)

    @property
    def pace_s(self) -> float | None:
        """The usual time between two successes, once it is known."""
        return median(self._intervals) if self._intervals else None

    def add_line(self, now: float, line: str) -> bool:
        """Take a line of a client's output; return whether the line reports an attempt."""
        text = clean_line(line)
        if not (found := RESULT.match(text)):
            self._other_lines.append(text)
            if NAMES_ERROR.search(text):
                self._unrecorded = text
            return False
        self._other_lines.clear()
        if found[1]:
            self.add_success(now)
        else:
            self.add_failure(now, found[2] or self._unrecorded or "the client gave no reason")
        return True

    def explain_exit(self, last_line: str) -> str:
        """Return the last error of a client that has exited. Errors before its last success don't count."""
        error = find_error([*self._other_lines, last_line])
        return error if NAMES_ERROR.search(error) else self._failure or error

    def add_success(self, now: float) -> None:
        """Record an attempt that succeeded."""
        self._failure = self._unrecorded = ""
        if self._record(now, "ok", ""):
            if self._last_ok is not None:
                self._intervals.append(now - self._last_ok)
            self._last_ok = now

    def add_failure(self, now: float, error: str) -> None:
        """Record an attempt that failed."""
        self._last_ok, self._failure = None, error
        if "ok" in self._recorded:
            self._unrecorded = "" if self._record(now, "failed", error) else error
        else:
            self._start_error = error

    def add_exit(self, now: float, error: str) -> None:
        """Record that the client has exited; the failure lasts from now on."""
        self._exit = error
        self._record(now, "ended", error)

    def check_silence(self, now: float) -> None:
        """Record a failure if the application has reported nothing for too long; call this often."""
        silent_s, pace_s = now - self._last, self.pace_s
        limit_s = UNKNOWN_PACE_S if pace_s is None else max(SILENT_S, SILENT_PACES * pace_s)
        if self._exit:
            if silent_s >= SILENT_S:
                self._record(now, "ended", self._exit)
        elif "ok" not in self._recorded:
            if silent_s >= (SILENT_S if self._recorded else START_S):
                self._record_bad_start(now)
        elif silent_s >= limit_s and self._is_silence_a_failure():
            self._record(now, "silent", self._unrecorded or NO_RESULT)
            self._unrecorded = ""

    def close(self, now: float) -> None:
        """Record the failure of an application that has not got beyond its start."""
        if not self._recorded:
            self._record_bad_start(now)

    def _record_bad_start(self, now: float) -> None:
        self._record(now, "failed", self._start_error or "the application reported no attempt")

    def _record(self, now: float, outcome: AttemptOutcome, error: str) -> bool:
        if now - self._recorded.get(outcome, -math.inf) < LEAST_INTERVAL_S:
            return False
        due = min(now, self._last + (self.pace_s or 0.0))
        self._recorded[outcome] = self._last = now
        hidden = error.replace(self._password, "*") if self._password else error
        self._sink(Attempt(now, self._instance, due, outcome, mask_secrets(hidden)[:LONGEST_ERROR]))
        return True
