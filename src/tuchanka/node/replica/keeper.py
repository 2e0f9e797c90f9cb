"""The keeper of one copy on a replica: in each round it observes, decides, acts and reports."""

import asyncio
import time

from tuchanka.base.errors import TuchankaError
from tuchanka.base.runner import Runner
from tuchanka.node.replica.actor import Actor
from tuchanka.node.replica.decision import Memory, ReplicaFacts, State, decide, remember, remember_failure
from tuchanka.node.replica.files import ReplicaSettings
from tuchanka.node.replica.observer import Observer, describe_error
from tuchanka.node.restore.node_state import KeptInstance

NEXT_STEP_S, ROUND_S, RETRY_S = 1, 5, 60
PASSING = frozenset({"no-primary", "two-primaries", "state-unknown", "not-yet"})
PAUSES_S = {
    **dict.fromkeys((State.RESTORING, State.DROPPING_OLD, State.RELEASING, State.COPYING), NEXT_STEP_S),
    **dict.fromkeys((State.NOT_STARTING, State.ABANDONED), RETRY_S),
}


class Keeper:
    """An order ends with the report that ends its command, so that a ``force`` never applies to later data."""

    def __init__(self, machine: Runner, settings: ReplicaSettings, kept: KeptInstance) -> None:
        self.observer, self.actor = Observer(machine, settings, kept), Actor(machine, settings, kept)
        self.memory, self.state = Memory(time.monotonic()), State.UNKNOWN

    async def run(self) -> None:
        """Run until the unit is stopped. A command that leaves a request restarts the unit."""
        while True:
            pause_s = await self.take_round()
            await asyncio.sleep(pause_s)

    async def take_round(self) -> float:
        """Take one step, and return the seconds until the next round."""
        facts = await self.observer.observe()
        before, self.state = self.state, decide(facts, self.memory)
        word, text = self.state.value.report, self.state.value.text.format(facts)
        if word == "working" and not (before is self.state is State.RESTORING):  # a retry keeps its last error
            self._report(facts, word, text)
        try:
            await self.actor.act(self.state, facts)
        except TuchankaError as error:
            is_passing = error.code in PASSING
            self.memory = remember_failure(self.memory, time.monotonic())
            self._report(facts, "working" if is_passing else "waiting", describe_error(error))
            return ROUND_S if is_passing else RETRY_S
        self.memory = remember(self.memory, facts, self.state, time.monotonic())
        if facts.request and self.state in {State.RESTORING, State.REBUILDING}:
            self.actor.end_request()
        if word != "working":
            self._report(facts, word, text)
        return PAUSES_S.get(self.state, ROUND_S)

    def _report(self, facts: ReplicaFacts, word: str, text: str) -> None:
        if word != "working" and (facts.request or facts.failure):
            self.actor.end_request()
        self.actor.report(word, text)
