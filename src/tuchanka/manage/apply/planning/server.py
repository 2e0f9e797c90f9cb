"""The settings that a running server reports, and the comparison of values in different spellings. Pure.

Sources: PostgreSQL, the views pg_settings and pg_file_settings; "Parameter Names and Values".
"""

import json
import math
import re
from collections.abc import Mapping
from dataclasses import dataclass

from tuchanka.base.connections import RESET_LOGGING, RESET_TIMEOUTS
from tuchanka.postgres.effective import boolean
from tuchanka.postgres.known import amount

AT_LEAST = frozenset(
    {
        *("max_connections", "max_locks_per_transaction", "max_prepared_transactions"),
        *("max_wal_senders", "max_worker_processes"),
    }
)
"""The parameters of which a standby needs at least its primary's value."""
# reset_val is without what this session has set, and isn't dressed up: "setting" says 0 of TCP on a socket.
QUERY = f"""
begin;
{RESET_TIMEOUTS}
{RESET_LOGGING}
reset statement_timeout;
reset default_transaction_isolation;
select json_build_object(
  'primary', not pg_is_in_recovery(),
  'loaded', extract(epoch from pg_conf_load_time()),
  'settings', (select json_object_agg(lower(name), json_build_array(
      coalesce(reset_val, ''), vartype, coalesce(unit, ''), context, source, coalesce(boot_val, ''),
      coalesce(sourcefile, '')))
    from pg_settings where context <> 'internal' and name !~ '{{hidden}}'),
  'lines', (select coalesce(json_agg(json_build_array(sourcefile, lower(name), setting) order by seqno), '[]')
    from pg_file_settings where name !~* '{{hidden}}' and setting is not null));
commit;
"""  # noqa: S608
SYSTEM = "postgresql.auto.conf"
CONFIGURED = frozenset({"configuration file", "command line"})
PERSONAL = frozenset({"global", "database", "user", "database user", "client"})
"""Sources that hide the server's own value from the session that asks."""
ALIASES = {("wal_compression", "on"): "pglz"}
DATE_WORDS = {"euro": "dmy", "european": "dmy", "us": "mdy", "noneuro": "mdy", "noneuropean": "mdy"}


@dataclass(frozen=True, slots=True)
class Setting:
    """A row of pg_settings; a number counts in ``unit``."""

    name: str
    value: str
    kind: str = "string"
    unit: str = ""
    context: str = "user"
    source: str = "default"
    default: str = ""
    file: str = ""

    def number(self, text: str) -> float:
        """Return a value in the parameter's unit; NaN for what is no number."""
        return amount(text, self.unit, whole=self.kind == "integer")

    def direction(self, wanted: str | None) -> int:
        """Say whether a number has to go up (1) or down (-1) to this value, or to its default."""
        goal, current = self.number(self.default if wanted is None else wanted), self.number(self.value)
        return (goal > current) - (goal < current)

    def means_the_same(self, first: str | None, second: str | None) -> bool:
        """Say whether two spellings mean the same value; ``None`` equals only ``None``."""
        if first is None or second is None or first == second:
            return first == second
        if self.kind in {"integer", "real"}:
            # pg_settings has six digits of a real number.
            return math.isclose(self.number(first), self.number(second), rel_tol=1e-5 if self.kind == "real" else 0)
        return self._normalize(first) == self._normalize(second)

    def runs_with(self, wanted: str | None) -> bool:
        """Say whether the server has this value, or, for ``None``, the default value."""
        if self.source in PERSONAL:
            return True
        if wanted is None:
            return self.source not in CONFIGURED or (self.source == "command line" and self.value == self.default)
        if self.source in {"override", "default"} and self.means_the_same(wanted, self.default):
            return True  # such as wal_buffers = -1, which the server replaces by a size
        if self.name == "wal_compression" and boolean(wanted) == "on":
            return self.value != "off"  # the server shows the method that it has chosen
        if self.name == "datestyle":
            words = {DATE_WORDS.get(word, word) for word in re.findall(r"\w+", wanted.lower())}
            return words <= {*self.value.lower().split(", ")}
        return self.means_the_same(self.value, wanted)

    def _normalize(self, text: str) -> str:
        """Return the spelling in which a value that is no number is compared."""
        if self.kind in {"bool", "enum"}:
            word = "debug2" if text.lower() == "debug" else boolean(text) or text.lower()
            return ALIASES.get((self.name, word), word)
        if self.name == "client_encoding":
            return text.lower().replace("-", "")
        return text.lower() if self.name.endswith("timezone") or self.name == "datestyle" else text


@dataclass(frozen=True, slots=True)
class Line:
    """A row of pg_file_settings."""

    file: str
    name: str
    value: str


@dataclass(frozen=True, slots=True)
class Server:
    """A server's settings, and the ``lines`` of its files, which it last ``loaded`` at a time in seconds since 1970.

    ``raised`` are the parameters that first aid has written into ``SYSTEM``.
    """

    primary: bool
    loaded: float
    settings: Mapping[str, Setting]
    lines: tuple[Line, ...]
    raised: frozenset[str] = frozenset()

    def setting(self, name: str) -> Setting:
        """Return a parameter; a custom parameter, or that of a library that isn't loaded, counts as text."""
        return self.settings.get(name, Setting(name, ""))

    def in_files(self, name: str) -> str | None:
        """Return a parameter's last value in the configuration files, which a reload would use, or ``None``."""
        return next((line.value for line in reversed(self.lines) if line.name == name), None)


def read_server(answer: str, raised: str = "") -> Server | None:
    """Parse a server's settings from the JSON result of ``QUERY``; return ``None`` if it is no JSON.

    ``raised`` lists, separated by whitespace, the limits such as max_connections that the node has raised by itself.
    """
    try:
        report = json.loads(answer)
    except ValueError:
        return None
    settings = {name: Setting(name, *row) for name, row in report["settings"].items()}
    lines = tuple(Line(*row) for row in report["lines"])
    return Server(report["primary"], report["loaded"], settings, lines, frozenset(raised.split()))
