"""Imports the local copy of a state that an earlier version has kept under the deployment's name alone."""

import shutil

from tuchanka.cluster.deployment import state_copy
from tuchanka.cluster.deployment.folder import StateFolder


def import_copy_without_id(namesake: StateFolder) -> None:
    """Copy the directory ``NAME`` to ``NAME.ID``, since it may have changes that have not reached the nodes.

    ``namesake`` is any copy of that name. The old directory stays in place for the version that has made it.
    """
    old = StateFolder(state_copy.strip_id(namesake))
    version = state_copy.read_version(old)
    if not version.serial:
        return
    new = state_copy.copy_of(namesake, version.deployment)
    with state_copy.lock_copy(new):
        if not state_copy.read_version(new).serial:
            skipped = shutil.ignore_patterns(state_copy.VERSION.name, "*.lock")
            shutil.copytree(old.path, new.path, dirs_exist_ok=True, ignore=skipped)
            state_copy.write_version(new, version)
