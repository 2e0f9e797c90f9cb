"""Decides the status code of a role check. Pure. Source: Patroni, "Patroni REST API", health check endpoints."""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qs, urlsplit

OK, BAD_REQUEST, UNAVAILABLE = 200, 400, 503
UNITS = {"": 1, "B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}
OF_PRIMARY = frozenset({"/", "/primary", "/read-write", "/leader", "/master"})
OF_RUNNING_SERVER = frozenset({"/health", "/readiness", "/patroni"})
OF_STANDBY: Mapping[str, tuple[str, ...]] = {
    "/replica": (),
    "/read-only": (),
    **dict.fromkeys(("/sync", "/synchronous", "/read-only-sync"), ("sync",)),
    **dict.fromkeys(("/quorum", "/read-only-quorum"), ("quorum",)),
    **dict.fromkeys(("/async", "/asynchronous"), ("async", "potential")),
}
"""Path → the values of ``sync_state`` that it accepts, or none for any standby."""


@dataclass(frozen=True, slots=True)
class Role:
    """What a node knows of its server. ``name`` is empty if the server does not answer.

    ``is_confirmed``: the node has quorum, and Pacemaker has promoted the server if that is a primary. ``position`` is
    the WAL that is written or replayed. ``standbys`` maps a primary's streaming standbys to their ``sync_state``.
    ``is_inquorate``: Corosync runs, and says that the node has no quorum. ``is_rejecting``: the server
    rejects logins, because it starts, stops or recovers; Patroni's nearest state is ``starting``.
    """

    name: str = ""
    is_confirmed: bool = False
    position: int = 0
    standbys: Mapping[str, str] = field(default_factory=dict)
    is_inquorate: bool = False
    is_rejecting: bool = False

    def to_document(self) -> dict[str, Any]:
        """Return the keys of Patroni's document that apply here, and ``quorum`` if the node has lost that."""
        quorum = {"quorum": False} if self.is_inquorate else {}
        if not self.name:
            return {"state": "starting" if self.is_rejecting else "unknown", "role": "unknown", **quorum}
        replication = [{"application_name": name, "sync_state": state} for name, state in self.standbys.items()]
        xlog = {"location" if self.name == "primary" else "replayed_location": self.position}
        return {"state": "running", "role": self.name, "xlog": xlog, "replication": replication, **quorum}


def read_primary(document: Mapping[str, Any]) -> Role:
    """Return the role in the answer of another node to ``/primary``."""
    standbys = {standby["application_name"]: standby["sync_state"] for standby in document["replication"]}
    return Role("primary", is_confirmed=True, position=document["xlog"]["location"], standbys=standbys)


def decide_status(target: str, node: str, role: Role, ask_primary: Callable[[], Role | None]) -> int:
    """Return the status for a request's path and query; ``ask_primary`` is called only for what a primary knows."""
    parts = urlsplit(target)
    if parts.path == "/liveness" or (role.name and parts.path in OF_RUNNING_SERVER):
        return OK
    if not role.is_confirmed:
        return UNAVAILABLE
    if role.name == "primary":
        serves_reads = parts.path in OF_STANDBY and parts.path.startswith("/read-only")
        return OK if parts.path in OF_PRIMARY or serves_reads else UNAVAILABLE
    query = parse_qs(parts.query, keep_blank_values=True)
    lag = re.fullmatch(r"(\d{1,20}) ?([kMGT]?B|)", query["lag"][0]) if "lag" in query else None
    if "lag" in query and not lag:
        return BAD_REQUEST
    if parts.path not in OF_STANDBY or any(name.startswith("tag_") for name in query):  # no node has a tag
        return UNAVAILABLE
    most_lag = int(lag[1]) * UNITS[lag[2]] if lag else None
    return OK if _is_fit(node, role, OF_STANDBY[parts.path], most_lag, ask_primary) else UNAVAILABLE


def _is_fit(
    node: str, standby: Role, states: tuple[str, ...], most_lag: int | None, ask_primary: Callable[[], Role | None]
) -> bool:
    """Say whether a standby streams from the primary, with one of the ``states`` and within ``most_lag`` if given.

    Without a primary, a standby passes a check that has neither condition, so that reads go on during a failover.
    """
    primary = ask_primary()
    if primary is None:
        return not states and most_lag is None
    if node not in primary.standbys or (states and primary.standbys[node] not in states):
        return False
    return most_lag is None or primary.position - standby.position <= most_lag
