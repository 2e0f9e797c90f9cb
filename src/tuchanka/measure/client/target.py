"""A connection string as libpq reads it, and the hosts that it comes to, in the order in which libpq tries them."""

import os
import random
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from difflib import get_close_matches

from psycopg import OperationalError, ProgrammingError, pq
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from tuchanka.base.errors import InputError
from tuchanka.measure.client.urls import to_libpq
from tuchanka.postgres.clients import PATIENCE

SHOWN = (
    "host",
    "hostaddr",
    "port",
    "dbname",
    "user",
    "service",
    "target_session_attrs",
    "sslmode",
    "connect_timeout",
)
HINT = 'use a connection string as for psql: "host=pg1,pg2 dbname=postgres user=app target_session_attrs=read-write"'


@dataclass(frozen=True, slots=True)
class Attempt:
    """One host that a connection string names; empty values are left to libpq."""

    host: str
    address: str
    port: str
    attributes: str

    @property
    def options(self) -> dict[str, str]:
        """The libpq options that select only this host; even an empty value overrides a list of hosts."""
        return {"host": self.host, "hostaddr": self.address, "port": self.port}


@dataclass(frozen=True, slots=True)
class Target:
    """A connection string, and what it comes to with the environment and the service file: ``options``, no secrets.

    ``timeout_s`` is ``connect_timeout``, or 0 for none. With ``is_forwarded``, SSH accepts each connection, and
    closes it if the host refuses it.
    """

    conninfo: str = field(repr=False)
    options: Mapping[str, str]
    timeout_s: float = 0.0
    is_forwarded: bool = False

    @classmethod
    def of(cls, conninfo: str) -> Target:
        """Read a connection string of libpq, or a URL of JDBC or SQLAlchemy.

        Raises:
            InputError: libpq can't read it. The message shows nothing of it: a part might be one of a password.
        """
        # psql asks for an encrypted connection by ticket where there is one; the libpq in psycopg's wheel doesn't.
        os.environ.setdefault("PGGSSENCMODE", "prefer")
        try:
            conninfo = to_libpq(conninfo)
            given = {option.keyword.decode(): option for option in pq.Conninfo.parse(conninfo.encode())}
            conninfo_to_dict(conninfo)  # a URL can encode any bytes
        except UnicodeError:
            raise InputError("isn't UTF-8", where="the connection string", hint=HINT, code="not-utf8") from None
        except (OperationalError, ProgrammingError) as error:
            raise InputError(_unreadable(str(error)), where="the connection string", hint=HINT) from None
        service = given["service"].val
        options = {option.keyword.decode(): option.val for option in _defaults(service) if option.dispchar != b"*"}
        options |= {
            name: option.val for name, option in given.items() if option.val is not None and option.dispchar != b"*"
        }
        values = {name: value.decode() for name, value in options.items() if value}
        if any("@" in host[1:] for host in values.get("host", "").split(",")):
            raise InputError(
                "a host has an @ in its name", where="the connection string", hint="encode an @ in a password as %40"
            )
        seconds = values.get("connect_timeout", "0")
        return cls(conninfo, values, float(seconds) if re.fullmatch(r"[0-9]{1,9}", seconds) else 0.0)

    @classmethod
    def plain(cls, address: str, port: int, **account: str) -> Target:
        """Return a target for comma-separated IP addresses, with further libpq options in ``account``.

        TLS is used where the server offers it, and GSSAPI is not tried. A list of addresses gets a connect timeout.
        """
        target = cls.of(make_conninfo("sslmode=prefer gssencmode=disable", host=address, port=port, **account))
        return target.patient(PATIENCE["connect_timeout"]) if "," in address else target

    @property
    def hosts(self) -> tuple[str, ...]:
        """The hosts that are named."""
        names = self.options.get("host") or self.options.get("hostaddr") or "localhost"
        return tuple(names.split(","))

    @property
    def place(self) -> str:
        """The hosts and ports, for messages."""
        ports = self.options.get("port", "5432").split(",")
        hosts = self.hosts
        if len(ports) != len(hosts):
            return ",".join([*hosts[:-1], host_and_port(hosts[-1], ports[0])])
        return ",".join(map(host_and_port, hosts, ports, strict=True))

    def patient(self, seconds: float) -> Target:
        """Return this target with a connect timeout of ``seconds`` for each host, unless it has one already."""
        return replace(self, timeout_s=self.timeout_s or seconds)

    @property
    def shown(self) -> str:
        """The connection string without anything secret."""
        parsed = pq.Conninfo.parse(self.conninfo.encode())
        given = {option.keyword.decode() for option in parsed if option.val and not option.dispchar}
        return make_conninfo(**{name: value for name, value in self.options.items() if name in {*SHOWN, *given}})

    def attempts(self) -> Iterator[Attempt]:
        """Yield the hosts in the order in which libpq tries them."""
        wanted = self.options.get("target_session_attrs", "any")
        names, addresses = (self.options.get(key, "").split(",") for key in ("host", "hostaddr"))
        ports = self.options.get("port", "").split(",")
        number = len(addresses) if self.options.get("hostaddr") else len(names)
        every = list(zip(*(_each(part, number) for part in (names, addresses, ports)), strict=True))
        if self.options.get("load_balance_hosts") == "random":
            random.shuffle(every)
        for attributes in ("standby", "any") if wanted == "prefer-standby" else (wanted,):
            yield from (Attempt(host, address, port, attributes) for host, address, port in every)

    def each(self) -> tuple[tuple[str, Target], ...]:
        """Return "host:port" and a target for each host, whatever its role; empty if there is only one host."""
        every = self.every()
        return every if len(every) > 1 else ()

    def every(self) -> tuple[tuple[str, Target], ...]:
        """Return "host:port" and a target for each host of the connection string, whatever its role."""
        every = {}
        for attempt in self.attempts():
            conninfo = make_conninfo(
                self.conninfo, **attempt.options, target_session_attrs="any", load_balance_hosts="disable"
            )
            target = replace(Target.of(conninfo), timeout_s=self.timeout_s)
            every[target.place] = target
        return tuple(every.items())


def host_and_port(host: str, port: str) -> str:
    """Return both in one word, as in a URI; the usual port is left out."""
    if port in {"", "5432"}:
        return host
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _defaults(service: bytes | None) -> list[pq.ConninfoOption]:
    """Return libpq's default options from the environment, and from the service file's entry ``service``."""
    before = os.environ.get("PGSERVICE")
    if service is None:
        return pq.Conninfo.get_defaults()
    os.environ["PGSERVICE"] = service.decode()
    try:
        return pq.Conninfo.get_defaults()
    finally:
        if before is None:
            del os.environ["PGSERVICE"]
        else:
            os.environ["PGSERVICE"] = before


def _each(values: list[str], number: int) -> list[str]:
    """Return a value for each of ``number`` hosts; a list of another length is repeated whole, for libpq to judge."""
    return values if len(values) == number else [",".join(values)] * number


def _unreadable(told: str) -> str:
    """Return a description of libpq's parse error ``told`` that quotes nothing, as that might be a password."""
    if 'missing "="' in told:
        return "has a word without '=' (a value with a space needs quotes: password='a b')"
    quoted = re.search(r'invalid (?:connection|URI query) (?:option|parameter):? "([^"]*)"', told)
    if quoted:
        near = get_close_matches(quoted[1], [option.keyword.decode() for option in pq.Conninfo.get_defaults()])
        return "has an option that libpq doesn't know" + (f" (did you mean {near[0]}?)" if near else "")
    return "can't be read by libpq"
