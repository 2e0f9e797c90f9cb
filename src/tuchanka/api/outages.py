"""``measure_outages``: measures any PostgreSQL service from Python."""

import uuid
from collections.abc import Callable

from tuchanka.api import results
from tuchanka.api.events import EventFrontend, Listener
from tuchanka.api.measuring import measure_around
from tuchanka.api.running import run
from tuchanka.api.workers import run_async, run_in_worker
from tuchanka.base.errors import InputError
from tuchanka.measure.analysis.verdict import judge
from tuchanka.measure.client.target import Target
from tuchanka.measure.events.kinds import Event as Recorded
from tuchanka.measure.ranges import length
from tuchanka.measure.session.session import EFFECT_S, MeasureOptions, Session


def measure_outages(
    conninfo: str,
    action: Callable[[], object] | None = None,
    *,
    duration_s: float | None = None,
    rate: float = 10.0,
    table: str | None = None,
    effect_s: float = EFFECT_S,
    on_event: Listener | None = None,
) -> results.Measurement:
    """Measure the write outages and the lost commits of any PostgreSQL service, given a libpq connection string.

    The measurement lasts for ``duration_s``, or until writes are steady again after ``action``, which is called in a
    worker thread. It writes ``rate`` rows a second into a table that it creates and drops, or into ``table``.
    It is a problem if ``action`` has no effect within ``effect_s``; 0 requires no effect.
    """
    if (action is None) == (duration_s is None):
        raise InputError("the end of the measurement is undefined", hint="pass either action or duration_s")
    if not 1 <= rate <= 100 or (duration_s is not None and duration_s <= 0):
        raise InputError(
            "rate or duration_s is out of range", hint="pass a rate of 1 to 100, and a positive duration"
        )
    target = Target.of(conninfo)
    options = MeasureOptions(
        target,
        name=target.place,
        run=uuid.uuid4().hex[:8],
        rate=rate,
        duration_s=duration_s,
        table=table,
        nodes=target.each(),
        command="action" if action else "",
        effect_s=effect_s,
    )
    history: list[Recorded] = []
    session = Session(options, history.append, EventFrontend(on_event))
    failure = run_in_worker(lambda: run(measure_around(session, lambda: run_async(action or (lambda: None)))))
    if failure is not None:
        raise failure
    return results.Measurement(
        outages_s=tuple(outage.away_s for outage in session.over),
        acknowledged=session.commits.outcomes["acknowledged"],
        lost=length(session.commits.lost) if session.counted else None,
        indeterminate=session.commits.outcomes["indeterminate"],
        problems=tuple(problem for verdict in judge(history) for problem in verdict.problems),
    )
