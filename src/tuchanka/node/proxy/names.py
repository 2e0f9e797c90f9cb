"""The files and units of one instance's proxy on a machine."""

from dataclasses import dataclass, field

CONTROL = "/usr/lib/tuchanka/proxy"
"""The program ``control.py``."""
LOOKUP_ROLE, CHECK_ROLE = "pgbouncer_lookup", "tuchanka_proxy_check"
"""The role with which PgBouncer looks up passwords, and the role that tests a login through the proxy."""
READ_PROXIES = "tuchanka.read_proxies"
"""The parameter of a replica with the addresses of the proxies for which it has access rules."""
READ_VALID_S = 2.0
"""How long a copy's answer counts for the read port."""
REPLICA_DRAIN = "tuchanka-replica-drain"
"""While a session of postgres has this application name, the proxies send no new readers to its server."""
FULL_POOL = "tuchanka-full-pool"
"""The application name of a session whose last query describes a full pool."""
CHECK_EVERY_S, CHECK_S = 0.1, 1.0
"""HAProxy's interval between role checks, and the time for an answer."""
PRIMARY_CHECK_EVERY_S = 0.3
"""The interval for a node that passes the check; HAProxy also allows each check this long to connect."""
POOLER_ADDRESS = "127.54.32.1"
"""HAProxy's address for PgBouncer. It has its own route, so it must be an address that nothing else uses."""
NFT_S = 20.0
LEASE_S = 3.0
"""A pause ends if its lease is not renewed for so long."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The file settings.json. ``nodes`` maps names to addresses, and ``budget`` is 0 without pooling.

    A proxy ends its sessions when it has not reached a primary for ``silence_s``. Planned work waits ``pause_s``
    for a transaction. ``vips`` has the address of the proxies' VIP, if this machine can have it; while that address
    is being changed, it has the old and the new address. ``pool_sizes`` has the databases with their own size, and
    ``user_limit`` and ``client_limit`` are PgBouncer's ``max_user_connections`` and ``max_client_conn``.
    ``read_port`` is 0 if there is none. It leads to the nodes and ``replicas``, for which ``streams`` has the
    application names of their WAL receivers. Connections to the servers come from ``source``.
    """

    address: str
    port: int
    unpooled_port: int
    nodes: dict[str, str]
    server_port: int
    silence_s: float
    budget: int
    pool_size: int
    idle_timeout: str
    pause_s: int = 5
    vips: list[str] = field(default_factory=list)
    user_limit: str = "0"
    pool_sizes: dict[str, int] = field(default_factory=dict)
    read_port: int = 0
    read_lag_s: float = 0
    replicas: dict[str, str] = field(default_factory=dict)
    streams: dict[str, str] = field(default_factory=dict)
    source: str = ""
    lifetime: str = "3600"
    client_limit: int = 0

    @property
    def ports(self) -> tuple[int, ...]:
        """All ports for clients."""
        return tuple(filter(None, (self.port, self.unpooled_port, self.read_port)))


@dataclass(frozen=True, slots=True)
class ProxyNames:
    """Each instance has its own HAProxy and PgBouncer; the distribution's units stay free for other uses."""

    instance: str

    def find_config(self, name: str) -> str:
        """Return the path of a configuration file."""
        return f"/etc/tuchanka/proxy/{self.instance}/{name}"

    @property
    def haproxy(self) -> str:
        """HAProxy's unit."""
        return f"proxy-haproxy@{self.instance}.service"

    @property
    def pgbouncer(self) -> str:
        """PgBouncer's unit."""
        return f"proxy-pgbouncer@{self.instance}.service"

    @property
    def pause(self) -> str:
        """The unit that is active while the clients are paused."""
        return f"proxy-pause@{self.instance}.service"

    @property
    def watch(self) -> str:
        """The systemd unit that points HAProxy at the primary, and refuses clients while there is none."""
        return f"proxy-watch@{self.instance}.service"

    @property
    def route(self) -> str:
        """The path of HAProxy's map file that names the last primary; it outlives a restart, but not a reboot."""
        return f"/run/proxy-route-{self.instance}"

    @property
    def pause_mark(self) -> str:
        """The path of the systemd runtime directory that exists while PgBouncer's clients are paused."""
        return f"/run/proxy-pause-{self.instance}"

    @property
    def drain_table(self) -> str:
        """The nftables table that holds back new connections while the proxy is drained."""
        return f"tuchanka-proxy-{self.instance}-drain"

    @property
    def bypass_table(self) -> str:
        """The nftables table that leads PgBouncer's connections past HAProxy."""
        return f"tuchanka-proxy-{self.instance}-bypass"

    @property
    def attribute(self) -> str:
        """Pacemaker's node attribute that is 1 where the proxy can serve the proxies' VIP."""
        return f"proxy-{self.instance}"

    @property
    def release_mark(self) -> str:
        """The path of the file with the monotonic time until which planned work wants the VIP on another node."""
        return f"/run/proxy-release-{self.instance}"

    @property
    def status_socket(self) -> str:
        """HAProxy's socket, which only root can open."""
        return f"/run/proxy-haproxy-{self.instance}/status"

    @property
    def console(self) -> str:
        """The directory of PgBouncer's socket."""
        return f"/run/proxy-pgbouncer-{self.instance}"

    @property
    def lease(self) -> str:
        """The path of the file that names the primary before a pause; the pausing command keeps touching it."""
        return f"/run/proxy-lease-{self.instance}"


def format_check_login(names: ProxyNames, address: str, port: int) -> str:
    """Return the connection string by which the proxy's own role logs in as a client does."""
    login = f"user={CHECK_ROLE} dbname=postgres passfile={names.find_config('pgpass')}"
    return f"host={address} port={port} {login} gssencmode=disable"
