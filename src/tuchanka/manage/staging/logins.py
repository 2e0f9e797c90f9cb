"""The logins of a staging copy: no client that production refuses, and none of production's passwords."""

import json
import secrets
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace

from tuchanka.base.connections import HIDE_PASSWORDS
from tuchanka.base.quoting import literal
from tuchanka.base.runner import Runner
from tuchanka.node.postgres.long_work import psql_long
from tuchanka.node.postgres.psql import psql, skip_to_json
from tuchanka.postgres.hba import has_address_and_method, parse_quoted_rule
from tuchanka.postgres.proxy_rules import ALL, KINDS, PASSWORDS, PHYSICAL, REJECT, SCRAM, TLS, TRUST
from tuchanka.services.scram import verifier
from tuchanka.stacks.common.own_objects import OWN_SESSION

WRITING = f"{OWN_SESSION}set default_transaction_read_only = off;\n"
DATABASES = """\
select json_build_object('names', json_agg(datname)) from pg_database where datallowconn and datconnlimit <> -2;
"""
OF_CLUSTER = """\
update pg_authid set rolpassword = null where rolpassword is not null;
update pg_subscription set subconninfo = '';
"""
ALTER_ROLE = "select format('alter role %I password %L', rolname,{}) from pg_roles where rolname ={} \\gexec\n"
# ANALYZE copies values of the catalogs into their statistics.
OF_DATABASE = """\
update pg_user_mapping set umoptions = null;
update pg_foreign_server
   set srvoptions = (select array_agg(entry) from unnest(srvoptions) entry where entry !~* 'passw|pwd|secret|token');
delete from pg_statistic
 where starelid = any ('{pg_authid,pg_subscription,pg_user_mapping,pg_foreign_server}'::regclass[]);
"""


def narrow_rules(lines: Iterable[str]) -> Iterator[str]:
    """Yield rules that admit a client with TLS and SCRAM only where these ``lines`` of production do. Pure.

    Other methods, such as LDAP, refuse on the copy. A rule that depends on a node's files or interfaces admits
    no client, and refuses every client that it may mean.
    """
    for rule in map(parse_quoted_rule, filter(has_address_and_method, lines)):
        databases, users = (
            ALL if any(name.startswith("@") for name in names) else names
            for names in (rule.databases - PHYSICAL, rule.users)
        )
        address = "all" if rule.address in {"samehost", "samenet"} else rule.address
        method = SCRAM if rule.method in {*PASSWORDS, TRUST} else REJECT
        is_widened = (databases, users, address) != (rule.databases - PHYSICAL, rule.users, rule.address)
        if rule.kind in KINDS[TLS] and databases and (method == REJECT or not is_widened):
            yield replace(rule, kind="hostssl", databases=databases, users=users, method=method).format(address)


async def list_databases(host: Runner, port: int) -> list[str]:
    """Return the names of the server's databases that accept connections."""
    return list(json.loads(skip_to_json((await psql(host, port, DATABASES)).stdout))["names"])


async def replace_passwords(host: Runner, port: int, passwords: Mapping[str, str]) -> None:
    """Delete the passwords of all roles, subscriptions and foreign servers; then set those of role → password."""
    for database in await list_databases(host, port):
        await psql_long(host, port, f"{WRITING}{OF_DATABASE}", database=database, what="the removal of passwords")
    statements = "".join(
        ALTER_ROLE.format(literal(verifier(password, secrets.token_bytes(16))), literal(role))
        for role, password in passwords.items()
    )
    await psql_long(host, port, f"{WRITING}{OF_CLUSTER}{HIDE_PASSWORDS}{statements}", what="the change of passwords")
