"""The IDs in the paths of a deployment's own archives, as its state has them."""

import json
import secrets
import time
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import write_atomically
from tuchanka.cluster.deployment.folder import StateFolder


@dataclass(frozen=True, slots=True)
class ArchiveIds:
    """The ID of all archives, except those of the ``instances`` that have begun another archive.

    A deployment whose archive is older than these IDs has the empty ID, and keeps the base path. ``origins`` maps an
    instance that was restored from another archive to that archive's path, and to its newest WAL segment then.
    """

    default: str = ""
    instances: Mapping[str, str] = field(default_factory=dict)
    origins: Mapping[str, tuple[str, str]] = field(default_factory=dict)

    def find_id(self, instance: str) -> str:
        """Return the ID of the instance's archive."""
        return self.instances.get(instance, self.default)


def make_archive_id() -> str:
    """Return a new ID. It begins with the time in UTC, so that people can tell archives apart."""
    return f"{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}-{secrets.token_hex(3)}"


def _locate_file(folder: StateFolder) -> Path:
    return folder.path / "archives.json"


def read_archive_ids(folder: StateFolder) -> ArchiveIds:
    """Return the deployment's IDs, or raise ``DeploymentError`` if their file is damaged."""
    try:
        stored = json.loads(_locate_file(folder).read_text(encoding="utf-8"))
        origins = {instance: (path, newest) for instance, (path, newest) in stored["origins"].items()}
        return ArchiveIds(stored["default"], dict(stored["instances"]), origins)
    except FileNotFoundError:
        return ArchiveIds()
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        what, hint = "the IDs of the archives can't be read", "restore the file from a copy of the state"
        raise DeploymentError(what, where=str(_locate_file(folder)), hint=hint, code="state-unreadable") from error


def write_archive_ids(folder: StateFolder, ids: ArchiveIds) -> None:
    """Replace the deployment's IDs."""
    write_atomically(_locate_file(folder), json.dumps(asdict(ids)))
