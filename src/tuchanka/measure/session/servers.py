"""What a measurement knows of the servers: their names, their roles, and what they had to do with an outage. Pure."""

from dataclasses import dataclass, field

from tuchanka.measure.client.connection import Connection
from tuchanka.measure.client.identity import About
from tuchanka.measure.events.kinds import RoleProbe

WAITS = {"SyncRep": "for a synchronous standby: see synchronous_standby_names and pg_stat_replication"}


@dataclass(frozen=True, slots=True)
class Server:
    """One server that answered, as people call it."""

    name: str
    timeline: int | None

    def __str__(self) -> str:
        return f"{self.name} ({self.timeline})" if self.timeline else self.name


@dataclass
class Servers:
    """``known`` has each by what it says of itself. ``by_host``: each has a host of its own in the connection string.

    ``waits_for`` is what a server lets commits wait for, in the outage that is under way.
    """

    by_host: bool
    known: dict[str, Server] = field(default_factory=dict)
    roles: dict[str, str] = field(default_factory=dict)
    waits_for: str = ""
    _primary_since: dict[str, float] = field(default_factory=dict)
    _refusal: tuple[float, str] = (-1.0, "")

    def meet(self, connection: Connection, about: About, *, node: str = "") -> None:
        """Remember the display name and the timeline of a connection's server; a ``node`` name takes precedence."""
        place = connection.place if self.by_host else about.address or connection.place
        self.known[about.server] = Server(node or self.name(about.server, place), about.timeline)

    def name(self, server: str, otherwise: str) -> str:
        """Return the display name of the server with this identity, or ``otherwise`` if it is unknown."""
        return self.known[server].name if server in self.known else otherwise

    def note_role(self, probe: RoleProbe) -> list[str]:
        """Remember a node's role; return the primaries' names if this probe has found a second one, else []."""
        before = len(self._primary_since)
        self.roles[probe.node] = probe.role
        if probe.role == "primary":
            self._primary_since.setdefault(probe.node, probe.due)
        else:
            self._primary_since.pop(probe.node, None)
        return list(self._primary_since) if before <= 1 < len(self._primary_since) else []

    def note_refusal(self, t: float, error: str) -> None:
        """Remember the time and the error of the last write that a server itself refused."""
        self._refusal = t, error

    def explain(self, began: float, primary: str) -> list[str]:
        """Return a line on the cause of the outage that ``began`` then, if it is known; clear the stored wait event.

        ``primary`` took the writes before the outage.
        """
        waited_for, self.waits_for = self.waits_for, ""
        refused_at, error = self._refusal
        if waited_for:
            return [
                f"  the server received the commits, which then waited {WAITS.get(waited_for, f'({waited_for})')}"
            ]
        if refused_at >= began:
            return [f"  the server refused the writes: {error}"]
        if self._primary_since.get(primary, began) < began:
            return [f"  {primary} answered as primary throughout: the network path failed, not the server"]
        return []
