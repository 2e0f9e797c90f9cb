"""The record that makes a directory a state folder, and has the number of its format."""

from dataclasses import dataclass, field
from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.state_store.record import RAW_MARKER, Record

FIRST_PROVIDER = "nspawn"


@dataclass(frozen=True, slots=True)
class Marker:
    """What is recorded about a deployment as a whole.

    ``founded`` is the time of its creation. Relative paths in a lab's topology begin at the directory ``beside``.
    ``profiles`` maps each timing profile that the deployment has used to that profile's timeouts at its first use.
    With ``plain_uris``, clients may have neither the DNS names nor the CA, so ``uri`` prints addresses by default.
    """

    format: int
    provider: str
    founded: float = 0.0
    beside: str | None = None
    profiles: dict[str, dict[str, int]] = field(default_factory=dict)
    plain_uris: bool = False
    # 0.4.0 reads these two. Of another version it would advise 'destroy'; the folder's revision makes it refuse.
    version: int = 2
    defaults: int = 2


MARKER = Record(RAW_MARKER.name, Marker)


def guess_provider(folder: Path) -> str:
    """Return the provider of a lab that is to be destroyed, whose records may be damaged or of any format."""
    try:
        return str((RAW_MARKER.read(folder) or {}).get("provider", FIRST_PROVIDER))
    except DeploymentError:
        return FIRST_PROVIDER
