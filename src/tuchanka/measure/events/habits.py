"""The events of a load with habits: which habits a trial had, and what their invariants and pg_amcheck showed."""

from dataclasses import field

from tuchanka.measure.events.kinds import Event, define_event


@define_event("habits-chosen")
class HabitsChosen(Event):
    """The trial's ``habits`` with their invariants, and the reason for each habit that was ``left_out``.

    ``table_bytes`` is the size of the large table, and ``lead_s`` how long the habits ran before the fault.
    """

    trial: int
    instance: str
    habits: dict[str, str]
    left_out: dict[str, str] = field(default_factory=dict)
    table_bytes: int = 0
    lead_s: float = 0.0


@define_event("invariant-checked")
class InvariantChecked(Event):
    """A habit's invariant was tested on ``nodes``; it has ``violations``, or ``problems`` prevented a test.

    ``rounds`` ended well, and ``failed`` rounds did not. The primary lacks ``lost`` acknowledged rounds.
    """

    trial: int
    habit: str
    nodes: list[str]
    violations: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)
    rounds: int = 0
    failed: int = 0
    lost: int = 0


@define_event("amcheck-run")
class AmcheckRun(Event):
    """pg_amcheck read the load's databases on a node; ``problem`` says why it could not finish."""

    trial: int
    node: str
    corruptions: list[str] = field(default_factory=list)
    problem: str = ""
