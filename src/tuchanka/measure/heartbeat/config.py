"""The configuration of the recorder, and the query for the rows that it has written."""

from dataclasses import dataclass, field

from tuchanka.base.quoting import literal


@dataclass(frozen=True, slots=True)
class Reader:
    """A standby VIP that is read through: its name and IP address."""

    vip: str
    address: str


@dataclass(frozen=True, slots=True)
class ProxyVip:
    """The VIP of an instance's proxies: its name and IP address."""

    name: str
    address: str


@dataclass(frozen=True, slots=True)
class Probe:
    """A node that is asked directly for its role: its name and IP address."""

    node: str
    address: str


@dataclass(frozen=True, slots=True)
class InstanceConfig:
    """One instance to write to, read from and probe. Addresses are IP addresses: a name would need a resolver.

    ``primary`` has the addresses of the endpoint, separated by commas, and ``attributes`` is libpq's
    ``target_session_attrs`` for them. ``vip`` is the name of the primary's VIP, if that is the endpoint. Behind a
    pooler (``is_pooled``), a session can't prepare statements. ``node_names`` is ``Cluster.node_names``.
    With ``cancels``, the writer cancels and retries slow commits. With ``is_forwarded``, SSH leads to the addresses.
    ``proxy_port`` is the port of the endpoint, if that consists of proxies.
    """

    name: str
    port: int
    database: str
    user: str
    password: str = field(repr=False)
    primary: str
    readers: tuple[Reader, ...] = ()
    probes: tuple[Probe, ...] = ()
    vip: str = ""
    attributes: str = "any"
    is_pooled: bool = False
    node_names: dict[str, str] = field(default_factory=dict)
    cancels: bool = False
    is_forwarded: bool = False
    proxy_port: int = 0
    proxy_vip: ProxyVip | None = None

    @property
    def hosts(self) -> list[str]:
        """The addresses of the endpoint."""
        return self.primary.split(",")


@dataclass(frozen=True, slots=True)
class Config:
    """A run of the recorder.

    ``rate`` is beats per second; ``deadline_s`` covers connect and statement of one beat; ``duration_s`` None
    means until told to stop.
    """

    run: str
    instances: tuple[InstanceConfig, ...]
    rate: float = 10.0
    deadline_s: float = 1.0
    duration_s: float | None = None


def ranges_query(run: str) -> str:
    """Return a query for the sequence numbers of ``run`` that are there: rows ``(first, last)``, closed ranges."""
    return (
        "SELECT min(seq), max(seq) FROM (SELECT seq, seq - row_number() OVER (ORDER BY seq) AS island "  # noqa: S608 - quoted
        f"FROM public.beat WHERE run = {literal(run)}) AS numbered GROUP BY island ORDER BY 1"
    )
