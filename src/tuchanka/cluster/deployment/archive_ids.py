"""The IDs in the paths of a deployment's own archives, as its state has them."""

import secrets
import time
from collections.abc import Mapping
from dataclasses import dataclass, field

from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.state_store.record import Record


@dataclass(frozen=True, slots=True)
class ArchiveIds:
    """The ID of all archives, except those of the ``instances`` that have begun another archive.

    An archive with the empty ID is at the base path. ``origins`` maps an instance that was restored from another
    archive to that archive's path, and to its newest WAL segment then.
    """

    default: str = ""
    instances: Mapping[str, str] = field(default_factory=dict)
    origins: Mapping[str, tuple[str, str]] = field(default_factory=dict)

    def find_id(self, instance: str) -> str:
        """Return the ID of the instance's archive."""
        return self.instances.get(instance, self.default)


RECORD = Record("archives.json", ArchiveIds)


def make_archive_id() -> str:
    """Return a new ID. It begins with the time in UTC, so that people can tell archives apart."""
    return f"{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}-{secrets.token_hex(3)}"


def read_archive_ids(folder: StateFolder) -> ArchiveIds:
    """Return the IDs in the paths of the deployment's WAL archives; raise ``DeploymentError`` if damaged."""
    return RECORD.read(folder.path) or ArchiveIds()


def write_archive_ids(folder: StateFolder, ids: ArchiveIds) -> None:
    """Record in the state folder the IDs that are part of the paths of the deployment's WAL archives."""
    RECORD.write(folder.path, ids)
