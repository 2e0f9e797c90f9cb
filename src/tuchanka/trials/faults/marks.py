"""Records which faults and planned operations a trial has begun, so that they can be healed after a kill.

An administrator may have put a node into standby, or a cluster into maintenance, on purpose. So only a marked
operation is undone, and no machine is searched for a fault that has no mark.
"""

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.state_store.record import Marks

BEGUN = Marks("begun")


def mark(deployment: Deployment, operation: str, target: str) -> None:
    """Record on disk that a fault or operation is about to begin on ``target``, so that healing undoes it."""
    BEGUN.add(deployment.path, f"{operation}.{target}")


def unmark(deployment: Deployment, operation: str, target: str) -> None:
    """Record that a fault or an operation on the target has been undone."""
    BEGUN.discard(deployment.path, f"{operation}.{target}")


def has_mark(deployment: Deployment, operation: str, target: str) -> bool:
    """Say whether a trial has begun this fault or operation on ``target``, and has not undone it yet."""
    return f"{operation}.{target}" in BEGUN.read(deployment.path)


def has_any_mark(deployment: Deployment, operation: str) -> bool:
    """Say whether the operation was begun on any target, and not undone."""
    return any(name.startswith(f"{operation}.") for name in BEGUN.read(deployment.path))


def unmark_all(deployment: Deployment, operation: str) -> None:
    """Record that a fault or an operation has been undone on all targets."""
    for name in BEGUN.read(deployment.path):
        if name.startswith(f"{operation}."):
            BEGUN.discard(deployment.path, name)


def forget(deployment: Deployment) -> None:
    """Delete all records of begun faults and operations (marks), after a rollback has undone them."""
    BEGUN.clear(deployment.path)
