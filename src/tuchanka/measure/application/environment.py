"""The environment that tells the user's program where the database is, and the masking of secrets in its texts."""

import re
from collections.abc import Mapping
from urllib.parse import quote, urlencode

from psycopg import pq

from tuchanka.base.child_environment import make_environment
from tuchanka.machines.logbook import without_secrets
from tuchanka.measure.client.target import Target
from tuchanka.measure.client.urls import is_url

_VALUE = r"""(?:'[^']*'|"[^"]*"|[^\s'"&;]+)"""
_NAME = r"(?:password|passwd|passphrase|[_-]pwd|[_-]pass|secret|token|(?:api|access|secret)[_-]?key)"
SECRETS = re.compile(
    rf"""({_NAME}(?<!pg_pass(?=:))["'\]]*[ \t]*(?:=>|:?=|:(?=[ \t"']))[ \t]*"""  # variables, code, JSON, YAML
    rf"|(?<!\S)--?[\w-]*{_NAME} +(?!-)"
    r"|\b(?:Bearer|Authorization: *Basic) +"
    r"|\bsshpass +-p *"
    rf"|(?<!\S)(?:-u|--user)[ =][^\s:'\"]+:){_VALUE}",
    re.IGNORECASE,
)


def mask_secrets(text: str) -> str:
    """Return a command or a message with a star in place of everything that looks like a password or a token."""
    return without_secrets(SECRETS.sub(r"\1*", text))


def environment_for(conninfo: str, *, own_server: bool = False) -> dict[str, str]:
    """Return this process's environment with ``DATABASE_URL`` and libpq's variables for a connection string.

    With ``own_server`` the inherited variables of libpq are dropped, because they describe some other server.

    Raises:
        InputError: the connection string can't be read.
    """
    target = Target.of(conninfo)
    parsed = pq.Conninfo.parse(target.conninfo.encode())
    variables = {option.keyword.decode(): option.envvar.decode() for option in parsed if option.envvar}
    values = {option.keyword.decode(): option.val.decode() for option in parsed if option.val}
    if not own_server:  # only libpq would find these in the service file
        values |= {
            name: target.options[name] for name in ("host", "port", "dbname", "user") if name in target.options
        }
    dropped = variables.values() if own_server else ()
    inherited = {name: value for name, value in make_environment().items() if name not in dropped}
    return {
        **inherited,
        **{variables[name]: value for name, value in values.items() if name in variables},
        "DATABASE_URL": conninfo if is_url(conninfo) else format_url(values),
    }


def format_url(values: Mapping[str, str]) -> str:
    """Return libpq's options as a URL. Several hosts, or a socket, go into the query, where drivers accept them."""
    rest = dict(values)
    login = quote(rest.pop("user", ""), safe="")
    if "password" in rest:
        login += f":{quote(rest.pop('password'), safe='')}"
    address = ""
    if re.fullmatch(r"[\w.:-]+", rest.get("host", "")) and "," not in rest.get("port", ""):
        host = rest.pop("host")
        address = (f"[{host}]" if ":" in host else host) + (f":{rest.pop('port')}" if "port" in rest else "")
    database = quote(rest.pop("dbname", ""), safe="")
    query = urlencode(rest, quote_via=quote, safe=",")
    return f"postgresql://{login}{'@' if login else ''}{address}/{database}{'?' if query else ''}{query}"
