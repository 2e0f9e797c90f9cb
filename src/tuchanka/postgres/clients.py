"""How clients connect: the same place in the words of each driver. Pure."""

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import quote, urlencode

# A server that lost its power answers nothing, and its connections would hang for a quarter of an hour: after these
# times they end, and the next attempt reaches the new primary. In seconds, but for tcp_user_timeout.
PATIENCE = {
    "connect_timeout": 3,
    "keepalives_idle": 5,
    "keepalives_interval": 2,
    "keepalives_count": 3,
    "tcp_user_timeout": 10_000,
}
JDBC_PATIENCE = {"connectTimeout": 3, "socketTimeout": 30, "tcpKeepAlive": "true"}
POOLER_CONNECT_S = 15
"""At the proxies' VIP there is no other host to try, and a login waits during planned work and a failover."""
JDBC_SERVER_TYPES = {"read-write": "primary", "prefer-standby": "preferSecondary"}


@dataclass(frozen=True, slots=True)
class Place:
    """Where clients connect to, and as whom. An empty ``role`` is left to the client.

    ``host`` may be a list; ``attributes`` is ``target_session_attrs``.
    """

    host: str
    port: int
    database: str
    role: str
    attributes: str = "any"
    tls: Mapping[str, str] = field(default_factory=dict)
    """``sslmode`` and ``sslrootcert``, which libpq, asyncpg and pgjdbc all know."""
    password: str = field(default="", repr=False)
    connect_s: int = PATIENCE["connect_timeout"]

    @property
    def _servers(self) -> str:
        return ",".join(f"{host}:{self.port}" for host in self.host.split(","))

    @property
    def _choice(self) -> dict[str, str]:
        """The connection option ``target_session_attrs``; empty if any server will do."""
        return {} if self.attributes == "any" else {"target_session_attrs": self.attributes}

    @property
    def uri(self) -> str:
        """The connection URI for any driver; it lacks timeouts, as a driver's unknown options make a login fail."""
        role, database = quote(self.role, safe=""), quote(self.database, safe="")
        options = urlencode({**self._choice, **self.tls}, safe="/", quote_via=quote)
        role += self.password and f":{quote(self.password, safe='')}"
        return f"postgresql://{role}{role and '@'}{self._servers}/{database}{options and '?'}{options}"

    @property
    def libpq(self) -> str:
        """The connection URI for psql and other libpq clients, with timeouts that detect a dead server."""
        timeouts = PATIENCE | {"connect_timeout": self.connect_s}
        return f"{self.uri}{'&' if self._choice or self.tls else '?'}{urlencode(timeouts)}"

    @property
    def jdbc(self) -> str:
        """The JDBC URL for pgjdbc, with the wanted server role, TLS, and timeouts that detect a dead server."""
        choice = {"targetServerType": JDBC_SERVER_TYPES[self.attributes]} if self._choice else {}
        login = {name: value for name, value in (("user", self.role), ("password", self.password)) if value}
        options = urlencode({**login, **choice, **self.tls, **JDBC_PATIENCE, "connectTimeout": self.connect_s})
        return f"jdbc:postgresql://{self._servers}/{quote(self.database, safe='')}?{options}"

    @property
    def pgpass(self) -> str:
        """A line of ``~/.pgpass`` for each host; an unknown password is the placeholder PASSWORD."""
        fields = (str(self.port), self.database, self.role or "USER", self.password or "PASSWORD")
        rest = ":".join(text.replace("\\", r"\\").replace(":", r"\:") for text in fields)
        return "\n".join(f"{host}:{rest}" for host in self.host.split(","))

    @property
    def environment(self) -> Mapping[str, str]:
        """The environment variables (PGHOST and so on) with which libpq connects here."""
        variables = {"PGHOST": self.host, "PGPORT": str(self.port), "PGDATABASE": self.database}
        variables |= {"PGUSER": self.role} if self.role else {}
        variables |= {"PGPASSWORD": self.password} if self.password else {}
        variables |= {"PGTARGETSESSIONATTRS": self.attributes} if self._choice else {}
        variables |= {f"PG{name.upper()}": value for name, value in self.tls.items()}
        return variables | ({"PGCONNECT_TIMEOUT": str(PATIENCE["connect_timeout"])} if "," in self.host else {})

    @property
    def exports(self) -> str:
        """The environment variables for libpq, as shell assignments on one line."""
        return " ".join(f"{name}={shlex.quote(value)}" for name, value in self.environment.items())
