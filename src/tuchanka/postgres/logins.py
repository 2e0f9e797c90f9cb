"""The logins of a server's connected clients, and whether rules of pg_hba.conf would refuse them. Pure.

Source: PostgreSQL, "The pg_hba.conf File".
"""

import csv
import json
from collections.abc import Iterable
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address, ip_address

from tuchanka.base.files import printable
from tuchanka.postgres.hba import Rule, has_address_and_method, parse_quoted_rule
from tuchanka.postgres.proxy_rules import GSS, KINDS, PLAIN, REJECT, TLS

# pg_has_role would count a superuser as a member of every role, which pg_hba.conf does not.
SESSIONS = """\
select distinct jsonb_build_array(usename, datname, host(client_addr), ssl, encrypted, application_name, array(
  with recursive membership (id) as (
    select usesysid union select roleid from pg_auth_members join membership on member = id)
  select rolname from pg_roles join membership on oid = id order by 1))
 from pg_stat_activity join pg_stat_ssl using (pid) join pg_stat_gssapi using (pid)
 where client_addr is not null and usename is not null and (datname is not null or backend_type = 'walsender');
"""


@dataclass(frozen=True, slots=True)
class Login:
    """How a client has connected over TCP. ``database`` is ``None`` for physical replication.

    ``transport`` is a key of ``proxy_rules.KINDS``. ``groups`` are the roles of which ``role`` is a member, or
    ``None`` if those are unknown.
    """

    role: str
    database: str | None
    address: IPv4Address | IPv6Address
    transport: str
    application: str = ""
    groups: frozenset[str] | None = frozenset()

    def describe(self) -> str:
        """Return the words by which an administrator finds this client."""
        application = f" ({self.application})" if self.application else ""
        target = self.database or "replication"
        return printable(f"{self.role} from {self.address}{application} to {target} {self.transport}")


def parse_sessions(text: str) -> list[Login]:
    """Return the logins in the output of ``SESSIONS``."""
    logins = []
    for line in filter(None, text.split("\n")):
        role, database, address, has_tls, has_gss, application, groups = json.loads(line)
        transport = GSS if has_gss else PLAIN
        logins.append(
            Login(role, database, ip_address(address), TLS if has_tls else transport, application, frozenset(groups))
        )
    return logins


def parse_pooler_clients(text: str) -> list[Login]:
    """Return the logins over TCP in the output of PgBouncer's ``SHOW CLIENTS``, as CSV."""
    return [
        Login(
            row["user"],
            row["database"],
            ip_address(row["addr"]),
            TLS if row["tls"] else PLAIN,
            row["application_name"],
        )
        for row in csv.DictReader(text.splitlines(keepends=True))
        if row["addr"] != "unix"
    ]


def is_refused(login: Login, lines: Iterable[str]) -> bool:
    """Say whether these rules certainly refuse the login; a host name, a pattern or a file in a rule may admit it."""
    for rule in map(parse_quoted_rule, filter(has_address_and_method, lines)):
        if rule.kind not in KINDS[login.transport]:
            continue
        answers = (_match_address(rule, login), _match_database(rule, login), _match_role(rule, login))
        if rule.method == REJECT and all(answers):
            return True
        if rule.method != REJECT and False not in answers:
            return False
    return True


def _match_address(rule: Rule, login: Login) -> bool | None:
    """Say whether the rule is for the login's address; ``None`` if only the server knows."""
    if isinstance(rule.address, str):
        return True if rule.address == "all" else None
    return login.address in rule.address


def _match_database(rule: Rule, login: Login) -> bool | None:
    """Say whether the rule is for the login's database; ``None`` if only the server knows."""
    if login.database is None:
        return _match_names(rule.databases, {"replication"})
    names = {"all", f'"{login.database}"'}
    if login.database == login.role:
        names.add("sameuser")
    if login.groups is None and rule.databases & {"samerole", "samegroup"}:
        return _match_names(rule.databases, names) or None
    if login.database in (login.groups or ()):
        names |= {"samerole", "samegroup"}
    return _match_names(rule.databases, names)


def _match_role(rule: Rule, login: Login) -> bool | None:
    """Say whether the rule is for the login's role; ``None`` if only the server knows."""
    groups = (name for group in login.groups or () for name in (f"+{group}", f'+"{group}"'))
    is_matched = _match_names(rule.users, {"all", f'"{login.role}"', *groups})
    if login.groups is None and any(name.startswith("+") for name in rule.users):
        return is_matched or None
    return is_matched


def _match_names(field: frozenset[str], names: set[str]) -> bool | None:
    """Say whether a rule's field has one of the names; ``None`` if it lacks them, but has a pattern or a file."""
    if field & names:
        return True
    return None if any(name.startswith(("@", '"/')) for name in field) else False
