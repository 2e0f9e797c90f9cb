"""Translates the URLs of JDBC and SQLAlchemy into connection strings for libpq. Pure."""

import re
from urllib.parse import parse_qsl, unquote

from psycopg import pq
from psycopg.conninfo import make_conninfo

from tuchanka.base.errors import InputError

URL = re.compile(r"jdbc:|postgres(ql)?(\+\w+)?://")
JDBC = re.compile(r"jdbc:postgresql:(?://(?P<hosts>[^/?]*)/?)?(?P<database>[^?]*)(?:\?(?P<query>.*))?", re.DOTALL)
SQLALCHEMY = re.compile(
    r"postgres(?:ql)?\+\w+://(?:(?P<user>[^:/@]*)(?::(?P<password>[^@]*))?@)?"
    r"(?P<hosts>[^/?]*)/?(?P<database>[^?]*)(?:\?(?P<query>.*))?",
    re.DOTALL,
)
HOST = re.compile(r"\[(?P<address>[^\]]*)\](?::(\d*))?|(?P<name>[^:]*)(?::(\d*))?")
JDBC_NAMES = {"ApplicationName": "application_name", "connectTimeout": "connect_timeout", "gssEncMode": "gssencmode"}
SERVER_TYPES = {
    "primary": "read-write",
    "master": "read-write",
    "preferPrimary": "read-write",
    "secondary": "read-only",
    "slave": "read-only",
    "preferSecondary": "prefer-standby",
    "preferSlave": "prefer-standby",
}
"""pgjdbc's targetServerType → libpq's target_session_attrs."""
HINT = "use jdbc:postgresql://HOST:PORT/DATABASE?user=NAME or postgresql+DRIVER://NAME@HOST:PORT/DATABASE"


def is_url(conninfo: str) -> bool:
    """Whether a connection string is a URL of libpq, JDBC or SQLAlchemy."""
    return URL.match(conninfo) is not None


def to_libpq(conninfo: str) -> str:
    """Return a JDBC or SQLAlchemy URL as libpq's keywords, and any other string unchanged.

    Options that concern only the driver, such as ``prepareThreshold``, are dropped.

    Raises:
        InputError: the URL is malformed, or is for another database system.
    """
    if found := JDBC.fullmatch(conninfo):
        options, hosts = _read_jdbc_query(found["query"] or ""), []
    elif found := SQLALCHEMY.fullmatch(conninfo):
        pairs = parse_qsl(found["query"] or "")
        options = {name: unquote(found[name]) for name in ("user", "password") if found[name]}
        options |= {"sslmode" if name == "ssl" else name: value for name, value in pairs}  # asyncpg says ssl
        hosts = [host for name, value in pairs if name == "host" for host in value.split(",")]
    elif conninfo.startswith("jdbc:"):
        raise InputError("is not a JDBC URL of PostgreSQL", where="the connection string", hint=HINT)
    else:
        return conninfo
    places = [_split_host(host) for host in hosts or (found["hosts"] or "").split(",")]
    options["host"] = ",".join(host for host, _ in places)
    if any(port for _, port in places):
        options["port"] = ",".join(port or "5432" for _, port in places)
    options["dbname"] = unquote(found["database"]) or options.get("dbname", "")
    known = {option.keyword.decode() for option in pq.Conninfo.get_defaults()}
    return make_conninfo(**{name: value for name, value in options.items() if value and name in known})


def _read_jdbc_query(query: str) -> dict[str, str]:
    given = dict(parse_qsl(query, keep_blank_values=True))
    options = {JDBC_NAMES.get(name, name): value for name, value in given.items()}
    if given.get("ssl") in {"", "true"}:  # as pgjdbc does, unless another factory replaces its verification
        options.setdefault("sslmode", "require" if "sslfactory" in given else "verify-full")
    if given.get("targetServerType") in SERVER_TYPES:
        options["target_session_attrs"] = SERVER_TYPES[given["targetServerType"]]
    if given.get("loadBalanceHosts") == "true":
        options["load_balance_hosts"] = "random"
    return options


def _split_host(text: str) -> tuple[str, str]:
    found = HOST.fullmatch(text)
    if found is None or "@" in text:
        raise InputError("has an invalid host or port", where="the connection string", hint=HINT)
    return unquote(found["address"] or found["name"] or ""), found[2] or found[4] or ""
