"""What was begun and not taken back yet: kept in the lab's folder, for the healing after a kill.

Planned operations: a node in standby, or a cluster in maintenance, may be so because an administrator wants it. Only
what has a mark is taken back. And whole faults: without a mark there is nothing to look for on any machine.
"""

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.state_store.record import Marks

BEGUN = Marks("begun")


def mark(deployment: Deployment, operation: str, target: str) -> None:
    """Note that the operation is about to begin."""
    BEGUN.add(deployment.path, f"{operation}.{target}")


def unmark(deployment: Deployment, operation: str, target: str) -> None:
    """Note that nothing of the operation is left; safe to repeat."""
    BEGUN.discard(deployment.path, f"{operation}.{target}")


def has_mark(deployment: Deployment, operation: str, target: str) -> bool:
    """Say whether the operation was begun on the target, and not taken back."""
    return f"{operation}.{target}" in BEGUN.read(deployment.path)


def has_any_mark(deployment: Deployment, operation: str) -> bool:
    """Say whether the operation was begun on any target, and not taken back."""
    return any(name.startswith(f"{operation}.") for name in BEGUN.read(deployment.path))


def unmark_all(deployment: Deployment, operation: str) -> None:
    """Note that nothing of the operation is left on any target."""
    for name in BEGUN.read(deployment.path):
        if name.startswith(f"{operation}."):
            BEGUN.discard(deployment.path, name)


def forget(deployment: Deployment) -> None:
    """Note that nothing is left of any operation: the disks are those of before."""
    BEGUN.clear(deployment.path)
