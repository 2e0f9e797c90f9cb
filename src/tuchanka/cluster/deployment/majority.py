"""Which state of a deployment counts, and how many machines make a lock. Pure.

A command starts with the lock on more than half of the voters, and continues while it has at least half. Any two
such sets share a machine, so no second command can start, and the next command sees the newest serial number.
"""

import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from tuchanka.base.errors import DeploymentError

OVERRIDE = "--without-majority"
OVERRIDE_STEP = 1_000_000
"""Added to the serial number under ``OVERRIDE``, so that the state supersedes that of the unreachable machines."""
VERSION_LINE = re.compile(r"(\d+) (\w+) (\w+)", re.ASCII)


@dataclass(frozen=True, slots=True, order=True)
class Version:
    """The ``serial`` number of a state, the ID of its ``deployment``, and the hash of its ``content``."""

    serial: int = 0
    deployment: str = ""
    content: str = ""

    def __str__(self) -> str:
        return f"{self.serial} {self.deployment} {self.content}" if self.serial else ""


def version_in(text: str) -> Version:
    """Parse ``str(version)``; any other text stands for no state."""
    found = VERSION_LINE.fullmatch(text.strip())
    return Version(int(found[1]), found[2], found[3]) if found else Version()


def deployment_of(versions: Mapping[str, Version]) -> str:
    """Return the nodes' deployment ID, empty if none has a state; raise ``DeploymentError`` if they have several."""
    having = {node: version.deployment for node, version in versions.items() if version.serial}
    if len({*having.values()}) > 1:
        hint = "specify servers of a single deployment"
        what = "these servers belong to different deployments"
        raise DeploymentError(what, where=", ".join(having), hint=hint, code="other-deployment")
    return next(iter(having.values()), "")


def newest_of(nodes: Mapping[str, Version], witnessed: Collection[Version] = ()) -> Version:
    """Return the version that counts, given those of the nodes and of the witness.

    Two versions share a serial number if a command lost its lock in the middle of a write. The version of the later
    command is on more machines.
    """
    votes = [*nodes.values(), *witnessed]
    return max(votes, key=lambda vote: (vote.serial, votes.count(vote), vote in witnessed), default=Version())


def to_fetch(own: Version, nodes: Mapping[str, Version], witnessed: Collection[Version] = ()) -> str | None:
    """Return the node whose state replaces the local copy; ``None`` if the copy is as new, or newer."""
    available = [version for version in witnessed if version == own or version in nodes.values()]
    newest = newest_of(nodes, available)
    if newest == own or not newest.serial or newest.serial < own.serial:
        return None
    return next(node for node, version in nodes.items() if version == newest)


def may_start(voters: Collection[str], locked: Collection[str]) -> bool:
    """Say whether a command has the lock on more than half of the voters."""
    return 2 * len({*voters} & {*locked}) > len(voters)


def may_continue(voters: Collection[str], locked: Collection[str]) -> bool:
    """Say whether a command still has the lock on so many voters that no other command can start."""
    return 2 * len({*voters} & {*locked}) >= len(voters)
