"""Which version of tuchanka has written the files of a machine, and the refusal to change newer ones.

Builds between two releases have no reliable order, so a revision number counts the changes of the machines' files.
"""

from dataclasses import dataclass
from pathlib import Path

import tuchanka
from tuchanka.base.errors import DeploymentError
from tuchanka.base.files import printable
from tuchanka.cluster.state_store.record import TextRecord, make_damage_error

REVISION = 84
"""Revision 1 is every version that recorded none."""
STAMP = TextRecord("revision")
"""Names the newest version that has changed any machine, or has migrated the state folder."""


@dataclass(frozen=True, slots=True)
class Stamp:
    """A ``revision`` of the machines' files, and the ``version`` of tuchanka that has written them."""

    revision: int = 1
    version: str = ""

    def __str__(self) -> str:
        return f"{self.revision} {self.version}"

    @property
    def description(self) -> str:
        """The tuchanka version and the revision of its machine files, as a message shows them."""
        return f"{self.version or 'an early version'} (revision {self.revision})"


def own_stamp() -> Stamp:
    """Return this tuchanka's version, and the revision of the files that it writes on machines."""
    return Stamp(REVISION, str(tuchanka.__version__))


def parse_stamp(text: str) -> Stamp:
    """Parse "REVISION VERSION", which says which tuchanka wrote a machine's files; other text means revision 1."""
    revision, _, version = text.strip().partition(" ")
    return Stamp(int(revision), printable(version)[:40]) if revision.isdecimal() else Stamp()


def refuse_newer(stamp: Stamp, where: str) -> None:
    """Raise ``DeploymentError`` if the stamp is of a newer tuchanka, whose files this version would undo."""
    if stamp.revision > REVISION:
        what = (
            f"was changed by tuchanka {stamp.description}, which is newer than this version "
            f"({own_stamp().description})"
        )
        raise DeploymentError(what, where=where, hint="upgrade tuchanka on this computer", code="newer-version")


def read_stamp(folder: Path) -> Stamp:
    """Return the newest tuchanka version and file revision that has changed the deployment; raise if damaged."""
    text = STAMP.read(folder)
    stamp = parse_stamp(text or "")
    if text is not None and stamp == Stamp():
        raise make_damage_error(folder, STAMP.name)
    return stamp


def stamp_folder(folder: Path) -> None:
    """Record that this version is about to write files on the machines; the caller holds the lock."""
    if read_stamp(folder).revision < REVISION:
        STAMP.write(folder, f"{own_stamp()}\n")
