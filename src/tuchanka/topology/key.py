"""How a field of the topology is written in its file. Plain data: the nodes' programs have no pydantic."""

from dataclasses import KW_ONLY, MISSING, Field, dataclass
from typing import Any, Literal, TypeAlias

ChangeKind: TypeAlias = Literal[
    "never",
    "in place",  # new files or settings, with at most a restart
    "members",  # a node, an instance, the witness or a fencing device is added or removed
    "services",  # an optional service is added or reconfigured
    "machine",  # the witness or a machine for services is replaced, or on servers gets another address
    "repository",  # the archive is copied to another repository host, or to another directory there
    "VIP",  # the primary's is added, removed or readdressed, under the same conditions as the next kind
    "network",  # the client network is added or removed, by itself
    "proxy",  # added, removed or reconfigured, together with its packages, secrets and units
    "replicas",  # added, removed or reconfigured; a replica that does not answer is updated later
    "standby VIPs",  # added, removed or readdressed, unless a certificate or a service names the VIPs
    "directory",  # only to another spelling of the same path
    "on servers",  # in place on servers, never in a lab
    "fence agent",  # in place, unless a cluster has fencing devices
]
"""How ``apply`` changes a key of a running deployment; ``manage.apply.planning.scope`` has each kind's conditions."""


@dataclass(frozen=True, slots=True, eq=False)
class Key:
    """What makes a field a key of the file: ``port: Annotated[int, Key("TCP port", "Port")]``.

    ``meaning`` is what editors show, and the table of docs/reference/topology.md. ``value`` names the type in
    ``values`` that checks it, or each of its elements; ``names`` the one for the names in a table that is keyed by
    them. ``called`` is the file's word where it has another. ``default`` counts where the field has none of its own:
    ``None`` for what may be absent, ``{}`` for a table with all of its defaults. ``least`` and ``most`` bound a
    number or a length.

    ``change`` says how ``apply`` changes the key; for a table, how it adds or removes the table. ``all_keys`` says
    the same for a table and for every key in it that has no ``change``. A key with neither is never changed, and
    ``hint`` may tell the user what to do then; ``fixed_keys`` has the reason.
    """

    meaning: str
    value: str = ""
    _: KW_ONLY
    names: str = ""
    called: str = ""
    default: Any = ...
    least: int | None = None
    most: int | None = None
    change: ChangeKind | None = None
    all_keys: ChangeKind | None = None
    hint: str = ""


def key_of(field: Field[Any]) -> Key | None:
    """Return the ``Key`` annotation of a dataclass field; ``None`` for a derived field that the file lacks."""
    return next((mark for mark in getattr(field.type, "__metadata__", ()) if isinstance(mark, Key)), None)


def default_of(field: Field[Any], key: Key) -> Any:
    """Return the default of a key that the file omits; ``...`` if the key is required."""
    return field.default if key.default is ... and field.default is not MISSING else key.default
