"""The checks of a trial: each is a pure function that looks for one kind of violation."""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal, get_args

PromiseOutcome = Literal["kept", "violated", "not checked"]
OUTCOMES: tuple[PromiseOutcome, ...] = get_args(PromiseOutcome)


@dataclass(frozen=True, slots=True)
class CheckResult:
    """One check: ``promise`` is what the topology promises, in words; ``detail`` what was seen, or why nothing was.

    A check that couldn't be made is "not checked": it isn't a pass. It is a problem only if it is ``required``,
    which it isn't if the trial had nothing to check, or did not come to its end.
    """

    name: str
    promise: str
    outcome: PromiseOutcome
    detail: str = ""
    required: bool = True

    @property
    def is_problem(self) -> bool:
        """Whether this check fails its trial: it is required, and was violated or could not be made."""
        return self.required and self.outcome != "kept"


@dataclass(frozen=True, slots=True)
class Judgement:
    """How one check came out, without its promise."""

    outcome: PromiseOutcome
    detail: str = ""
    required: bool = True


def judged(harm: Iterable[str], unknown: Iterable[str] = (), seen: str = "") -> Judgement:
    """Return a check's verdict: "violated" for any ``harm``, else "not checked" for any ``unknown``, else "kept".

    Those messages become the verdict's detail; ``seen`` is the detail of a check that passes.
    """
    violations, missing = list(dict.fromkeys(harm)), list(dict.fromkeys(unknown))
    if violations:
        return Judgement("violated", "; ".join(violations))
    return Judgement("not checked", "; ".join(missing)) if missing else Judgement("kept", seen)
