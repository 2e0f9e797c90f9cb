"""The random administrator: hypothesis draws steps, and looks for the shortest sequence that ends wrong."""

import contextlib
import math
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import hypothesis
from hypothesis import HealthCheck, Phase, Verbosity
from hypothesis import strategies as st
from hypothesis.errors import Flaky
from hypothesis.internal.conjecture import engine
from hypothesis.stateful import RuleBasedStateMachine, rule, run_state_machine_as_test

from tests.random import steps
from tests.random.mortal import Wrong

STEPS = 30
"""Of an episode, with those that make no sense when they are drawn."""
EPISODES = 6
"""Of a seed."""


@dataclass(frozen=True)
class Room:
    """Where he acts: how an episode begins, what he does there, and what has to hold after each step.

    Hypothesis draws only some kinds of steps in each episode. Where a search has time for few episodes, ``mixed``
    draws from all kinds.
    """

    begin: Callable[[], AbstractContextManager[Any]]
    steps: Mapping[str, steps.Step]
    judge: Callable[[Any, str], None]
    mixed: bool = False

    def play(self, name: str, *drawn: int, **named: int) -> None:
        """Run an episode of one step, which has to make sense; a failure carries the episode's story."""
        with self.begin() as world:
            try:
                said = self.steps[name](world, *drawn, **named)
                assert said
                self.judge(world, said)
            except (Wrong, AssertionError) as error:
                error.add_note("\n".join(world.story))
                raise


@dataclass
class Search:
    """What a search has done: how often each step, and the shortest story that ended wrong, if one has.

    ``ends`` is when it begins nothing new, on the monotonic clock; ``note`` is told each story that is
    shorter, ``each`` every step.
    """

    ends: float
    note: Callable[[str], object]
    each: Callable[[str], object]
    most: float = math.inf
    done: Counter[str] = field(default_factory=Counter)
    found: tuple[str, list[str]] | None = None

    @property
    def over(self) -> bool:
        """Whether time or steps are up. Once something is found, the shortest way there is looked for."""
        return self.found is None and (time.monotonic() > self.ends or sum(self.done.values()) >= self.most)

    def keep(self, why: str, story: list[str]) -> None:
        if self.found is None or len(story) <= len(self.found[1]):
            self.found = why, story
            self.note(told(why, story))


def told(why: str, story: Sequence[str]) -> str:
    """Return a story as people read it."""
    lines = "\n".join(f"{'' if line.startswith(' ') else '  '}{line}" for line in story)
    return f"{why}\nThe shortest way there:\n{lines}"


class Administrator(RuleBasedStateMachine):
    """One episode. The world is made with its first step."""

    def __init__(self, room: Room, search: Search) -> None:
        super().__init__()
        self.room = room
        self.search = search
        self.stack = contextlib.ExitStack()
        self.world: Any = None

    def do(self, name: str, **drawn: int) -> None:
        if self.search.over:
            return
        if self.world is None:
            self.world = self.stack.enter_context(self.room.begin())
        story = self.world.story
        before = len(story)
        try:
            said = self.room.steps[name](self.world, **drawn)
            if said is None:
                del story[before:]
                return
            story.insert(before, said)
            self.search.done[name] += 1
            self.search.each("\n".join(story[before:]))
            self.room.judge(self.world, said)
        except Wrong as error:
            if len(story) == before or story[before].startswith(" "):
                story.insert(before, name.replace("_", " "))
            self.search.keep(str(error), list(story))
            raise

    @rule()
    def nothing(self) -> None:
        """What hypothesis tries first, and puts in the place of steps that it leaves out: the simplest of all."""

    def teardown(self) -> None:
        self.stack.close()


def machine(room: Room) -> type[Administrator]:
    """Return the administrator with a rule for each step, or with one rule for all."""
    drawn = {name: steps.arguments(function) for name, function in room.steps.items()}
    rules = {name: rule(**arguments)(_method(name)) for name, arguments in drawn.items()}
    if room.mixed:
        any_step = st.one_of([st.tuples(st.just(name), st.fixed_dictionaries(drawn[name])) for name in drawn])
        rules = {"do_any": rule(step=any_step)(lambda self, step: self.do(step[0], **step[1]))}
    return type("RandomAdministrator", (Administrator,), rules)


def _method(name: str) -> Callable[..., None]:
    def method(self: Administrator, **drawn: int) -> None:
        self.do(name, **drawn)

    method.__name__ = name
    return method


def search(
    room: Room,
    *,
    seed: int,
    seconds: float,
    most: float = math.inf,
    shrink_s: float = 300,
    note: Callable[[str], object] = lambda _: None,
    each: Callable[[str], object] = lambda _: None,
) -> Search:
    """Run episodes for so many seconds, and ``most`` so many steps, those of one seed after another.

    Raises:
        Wrong: one ended wrong; with the shortest sequence that did, and its seed.
    """
    found = Search(time.monotonic() + seconds, note, each, most)
    engine.MAX_SHRINKING_SECONDS = int(shrink_s)
    made = machine(room)
    chosen = hypothesis.settings(
        database=None,
        deadline=None,
        max_examples=EPISODES,
        stateful_step_count=STEPS,
        phases=[Phase.generate, Phase.shrink],
        print_blob=False,
        report_multiple_bugs=False,
        suppress_health_check=list(HealthCheck),
        verbosity=Verbosity.quiet,
    )
    while not found.over:
        made._hypothesis_internal_use_seed = seed  # type: ignore[attr-defined]
        with contextlib.suppress(Wrong, Flaky):
            run_state_machine_as_test(_Factory(made, partial(made, room, found)), settings=chosen)  # type: ignore[arg-type]
        if found.found:
            raise Wrong(f"seed {seed}: {told(*found.found)}")
        seed += 1
    return found


class _Factory:
    """What hypothesis calls for a new machine: it looks for the seed there."""

    def __init__(self, made: type[Administrator], make: Callable[[], Administrator]) -> None:
        self._hypothesis_internal_use_seed = made._hypothesis_internal_use_seed  # type: ignore[attr-defined]
        self.__name__ = made.__name__
        self.make = make

    def __call__(self) -> Administrator:
        return self.make()
