"""The table of the commands that work in a lab, on deployed servers, on an adopted cluster, and with each stack."""

from collections.abc import Iterator
from importlib import import_module

from tests.docs.commands import PROGRAM
from tuchanka.api.opening import ADOPTED, DEPLOYED, MANAGED
from tuchanka.topology.traits import NAMES

WITHOUT_TOPOLOGY = frozenset({"adopt", "anomalies", "completion", "init", "report", "try"})
ONLY_SERVERS = frozenset({"acceptance", "hand-back", "leave", "staging", "watchdog"})
REQUIRED_PARTS = {"fence": "fencer", "upgrade": "reconfigurer"}
"""Command → the optional part of a stack that the command requires."""
COLUMNS = (
    "commands",
    "lab",
    "deployed servers",
    "adopted cluster",
    "with `managed`",
    *(name.capitalize() for name in NAMES),
)


def check_support(command: str) -> Iterator[bool]:
    """Yield whether the command works, for each column after the first."""
    yield command not in ONLY_SERVERS
    yield command in DEPLOYED | WITHOUT_TOPOLOGY
    yield command in ADOPTED | WITHOUT_TOPOLOGY
    yield command in MANAGED | WITHOUT_TOPOLOGY
    part = REQUIRED_PARTS.get(command)
    for name in NAMES:
        yield part is None or getattr(import_module(f"tuchanka.stacks.{name}.stack").STACK, part) is not None


def list_support() -> list[list[str]]:
    """Return a row for each group of commands that work in the same places, the most widely supported first."""
    groups: dict[tuple[bool, ...], list[str]] = {}
    for command in sorted(PROGRAM.commands):
        groups.setdefault(tuple(check_support(command)), []).append(f"`{command}`")
    return [
        [", ".join(commands), *("yes" if works else "no" for works in places)]
        for places, commands in sorted(groups.items(), reverse=True)
    ]
