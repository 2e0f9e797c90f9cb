"""Tells a client that has finished its work during the strikes from a client that a strike has ended.

The status alone cannot: Node.js also exits with 0 when it waits for a pool that has lost all of its slots.
"""

from collections.abc import Sequence
from contextlib import suppress
from enum import Enum, auto
from itertools import takewhile

from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.waiting import truth, wait_until
from tuchanka.measure.application.attempts import is_clean_exit
from tuchanka.measure.application.environment import environment_for
from tuchanka.measure.application.program import Application, run_application
from tuchanka.measure.events.drill import Attempt
from tuchanka.trials.pair.servers import Servers

MOST_FAILURES = 12
"""After a strike, each connection of a pool of ten may fail once, and so may the next login."""


class Ending(Enum):
    """How a client has ended. Only a run without faults can explain an ``UNCLEAR`` exit."""

    FINISHED = auto()
    UNCLEAR = auto()
    FAILED = auto()


def has_exited(attempts: Sequence[Attempt]) -> bool:
    """Whether the attempts end with the client's exit."""
    return bool(attempts) and attempts[-1].outcome == "ended"


def judge_ending(attempts: Sequence[Attempt], struck_at: float) -> Ending:
    """Judge a client that has stopped succeeding, by its attempts after the last strike. Pure."""
    if not attempts or not is_clean_exit(attempts[-1]):
        return Ending.FAILED
    outcomes = [attempt.outcome for attempt in attempts if attempt.t > struck_at]
    failures = list(takewhile(lambda outcome: outcome != "ok", reversed(outcomes))).count("failed")
    if failures > MOST_FAILURES:
        return Ending.FAILED
    if failures or "ok" not in outcomes:
        return Ending.UNCLEAR
    return Ending.FINISHED


async def can_finish(servers: Servers, client: Application, limit_s: float) -> bool:
    """Run a client without any fault, and return whether it exits with status 0 within a limit.

    The trial allows twice the time that it has taken so far. A client that also exits here has finished its work.
    """
    attempts: list[Attempt] = []
    environment = environment_for(servers.url, own_server=True) | servers.variables
    async with run_application(client, environment, "pair", attempts.append):
        with suppress(DeadlineExceeded):  # the result says so
            await wait_until(truth(lambda: has_exited(attempts)), deadline_s=limit_s, what="the client's exit")
        return any(map(is_clean_exit, attempts))
