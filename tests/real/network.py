"""Keeps commands off the host's network, where the addresses of a lab or a bed may belong to real machines."""

from collections.abc import Sequence
from pathlib import Path


def is_client(words: Sequence[str]) -> bool:
    """Return whether a command of tuchanka connects to addresses directly; the others use SSH or enter the lab."""
    return not {"ready", "measure"}.isdisjoint(words)


def confine(namespace: Path | None, *command: str | Path) -> list[str]:
    """Return a command line that runs in a network namespace, and fails if that namespace does not exist.

    With ``None``, the command gets a new namespace that has only a loopback. The command keeps its process id.
    """
    if namespace is None:
        return ["unshare", "--net", "--", "sh", "-ec", 'ip link set lo up; exec "$@"', "confine", *map(str, command)]
    return ["nsenter", f"--net={namespace}", "--", *map(str, command)]
