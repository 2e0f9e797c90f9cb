"""Refuses other commands after ``leave`` has stopped the clusters for good."""

from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.state_store.journal import LeaveEntry, read_entry


def refuse_while_leaving(folder: Path, deployment: str) -> None:
    """Raise ``DeploymentError`` after an interrupted ``leave``: a cluster must not start beside a plain server."""
    if leaving := read_entry(folder, LeaveEntry()).leaving:
        hint = f"run 'tuchanka leave{'' if leaving.primaries else ' --no-server'}' to complete the removal"
        raise DeploymentError(
            "the deployment is partly removed", where=deployment, hint=hint, code="leave-unfinished"
        )
