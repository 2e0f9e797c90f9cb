"""Answers yes when a repair or planned work asks about a loss that depends on timing, or that a test has arranged."""

import re
import subprocess
from collections.abc import Callable, Sequence

QUESTION = re.compile(
    r"this would (discard (the|any) commits|lose the logical slot \S+ of \S+ "
    r"\((it lacks the option|slot synchronization needs|it stays|the primary returns))"
)
"""It leaves out the questions of a cold start, and those about a slot that should survive a failover."""


def run_consenting(
    run: Callable[[Sequence[str]], subprocess.CompletedProcess[str]], words: Sequence[str]
) -> subprocess.CompletedProcess[str]:
    """Run a command of the program, and once more with ``--yes`` if it has stopped at such a question."""
    done = run(words)
    is_asking = done.returncode == 2 and "pass --yes" in done.stderr and QUESTION.search(done.stderr)
    return run([*words, "--yes"]) if is_asking else done
