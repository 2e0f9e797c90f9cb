"""A node that runs nothing: it answers from a table, and tells what was done to it in which order."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from tests.fake_machines import Answer, FakeMachine, FakeProvider, Step
from tuchanka.base.runner import Completed
from tuchanka.node.postgres.work_unit import CLIENT

FAILS = Completed(1, "", "")
Reply = Answer | str
"""A text is the output of a command that succeeds."""


def _describe(step: Step) -> str:
    has_script = step.stdin.startswith("#")
    return f"{step.what} {'' if has_script else step.stdin}".strip()


class RecordingNode(FakeMachine):
    """``replies`` maps a pattern to the reply of the commands that have it, or to successive replies.

    The first matching pattern counts. A command's input belongs to the command, unless that input is a script.
    """

    def __init__(self, *replies: Mapping[str, Reply | list[Reply]]) -> None:
        super().__init__("a", FakeProvider(self._reply))
        self.on = True
        self.replies = [
            (pattern, [*reply] if isinstance(reply, list) else [reply])
            for table in replies
            for pattern, reply in table.items()
        ]

    def _reply(self, step: Step) -> Answer | None:
        for pattern, left in self.replies:
            if re.search(pattern, _describe(step)):
                reply = left.pop(0) if len(left) > 1 else left[0]
                return Completed(0, reply, "") if isinstance(reply, str) else reply
        return None

    async def run(self, argv: Sequence[str], **options: Any) -> Completed:
        """Also record the requests to a unit of long work."""
        if CLIENT in argv:
            self._take("run", f"unit {argv[4]}")
        return await super().run(argv, **options)

    def note(self, text: str) -> None:
        """Record what the user is told among the commands."""
        self._take("note", f"note: {text}")

    def list_effects(self, names: Mapping[str, str]) -> list[str]:
        """Return, for each step, the first name whose pattern the step has; other steps are left out."""
        found = (
            next((name for name, pattern in names.items() if re.search(pattern, _describe(step))), "")
            for step in self.provider.steps
        )
        return [name for name in found if name]

    def find_all(self, pattern: str) -> list[str]:
        """Return what the pattern finds in all steps, in order."""
        return [found for step in self.provider.steps for found in re.findall(pattern, _describe(step))]
