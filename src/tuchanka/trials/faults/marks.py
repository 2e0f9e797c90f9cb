"""What was begun and not taken back yet: kept in the lab's folder, for the healing after a kill.

Planned operations: a node in standby, or a cluster in maintenance, may be so because an administrator wants it. Only
what has a mark is taken back. And whole faults: without a mark there is nothing to look for on any machine.
"""

import shutil
from pathlib import Path

from tuchanka.cluster.deployment.model import Deployment


def _folder(deployment: Deployment) -> Path:
    return deployment.path / "begun"


def mark(deployment: Deployment, operation: str, target: str) -> None:
    """Note that the operation is about to begin."""
    file = _folder(deployment) / f"{operation}.{target}"
    file.parent.mkdir(exist_ok=True)
    file.touch()


def unmark(deployment: Deployment, operation: str, target: str) -> None:
    """Note that nothing of the operation is left; safe to repeat."""
    (_folder(deployment) / f"{operation}.{target}").unlink(missing_ok=True)


def has_mark(deployment: Deployment, operation: str, target: str) -> bool:
    """Say whether the operation was begun on the target, and not taken back."""
    return (_folder(deployment) / f"{operation}.{target}").exists()


def has_any_mark(deployment: Deployment, operation: str) -> bool:
    """Say whether the operation was begun on any target, and not taken back."""
    return any(_folder(deployment).glob(f"{operation}.*"))


def unmark_all(deployment: Deployment, operation: str) -> None:
    """Note that nothing of the operation is left on any target."""
    for file in _folder(deployment).glob(f"{operation}.*"):
        file.unlink(missing_ok=True)


def forget(deployment: Deployment) -> None:
    """Note that nothing is left of any operation: the disks are those of before."""
    shutil.rmtree(_folder(deployment), ignore_errors=True)
