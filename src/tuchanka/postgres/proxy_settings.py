"""The proxies' parameters that follow from an instance's settings, and those that a topology may set. Pure."""

import math
import re
from collections.abc import Iterator
from contextlib import suppress

from tuchanka.node.proxy.names import POOLER_ADDRESS
from tuchanka.node.proxy.pools import SPARE_SHARE
from tuchanka.postgres.config import CLIENT_DEFAULTS
from tuchanka.postgres.effective import boolean
from tuchanka.postgres.known import amount
from tuchanka.postgres.tls import has_deployment_certificate, offers_tls
from tuchanka.topology.instance import Instance
from tuchanka.topology.network import Proxy

POOLED_SHARE, LEAST_BUDGET = 0.8, 4
LOGIN_WAIT_S = 120
"""How long PgBouncer's login may wait for a primary; a waiting query has the same limit by default."""
_SECONDS = (
    *("autodb_idle_timeout", "cancel_wait_timeout", "client_idle_timeout", "client_login_timeout"),
    *("idle_transaction_timeout", "query_timeout", "query_wait_timeout", "server_check_delay"),
    *("server_connect_timeout", "server_idle_timeout", "server_lifetime", "server_login_retry"),
)
_SWITCHES = (
    *("application_name_add_host", "disable_pqexec", "log_connections", "log_disconnections"),
    *("log_pooler_errors", "log_stats", "server_reset_query_always", "server_round_robin"),
)
_INTEGERS = (
    *("listen_backlog", "max_client_conn", "max_db_connections", "max_prepared_statements", "max_user_connections"),
    *("pkt_buf", "stats_period", "tcp_keepcnt", "tcp_keepidle", "tcp_keepintvl", "tcp_user_timeout"),
)
_INTEGER = r"0|[1-9]\d{0,8}"
_TEXTS = ("ignore_startup_parameters", "track_extra_parameters", "server_check_query", "server_reset_query")
SETTABLE = {
    **dict.fromkeys(_SECONDS, (r"\d{1,9}(\.\d+)?", "a number of seconds")),
    **dict.fromkeys(_INTEGERS, (_INTEGER, "an integer")),
    **dict.fromkeys(_SWITCHES, (_INTEGER, "0 or 1")),
    "max_packet_size": (rf"{_INTEGER}|1\d{{9}}|2147483647", "a number of bytes, such as 2147483647"),
    **dict.fromkeys(_TEXTS, (".*", "one line")),
    "client_tls_protocols": (r"secure|tlsv1\.[23](,tlsv1\.[23])?", "secure, tlsv1.2 or tlsv1.3"),
}
"""Parameter of PgBouncer 1.21 → the pattern of its value, and that in words. PgBouncer exits on an invalid line."""


def spell_for_pgbouncer(name: str, value: str) -> str:
    """Return a value without the booleans and units that only PostgreSQL knows; an invalid value stays as it is."""
    if name in _SWITCHES and (switch := boolean(value)):
        return "1" if switch == "on" else "0"
    if name in _SECONDS and re.fullmatch(r"[1-9]\d{0,5} ?(ms|s|min|h|d)", value):
        return f"{amount(value, 'ms', whole=True) / 1000:.12g}"
    if name == "client_tls_protocols":
        return value.lower().replace(" ", "")
    return value


def read_client_setting(instance: Instance, name: str, unit: str = "") -> int:
    """Return the instance's max_connections or a tcp_keepalives value in ``unit``; a default if unset or invalid."""
    if name in instance.settings:
        with suppress(ValueError, OverflowError):  # ``check`` reports an invalid value
            return int(amount(instance.settings[name], unit, whole=True))
    return CLIENT_DEFAULTS[name]


def derive_keepalives(instance: Instance) -> dict[str, int]:
    """Return the server's TCP keepalives, by the suffixes that HAProxy and PgBouncer use."""
    return {
        "idle": read_client_setting(instance, "tcp_keepalives_idle", "s"),
        "intvl": read_client_setting(instance, "tcp_keepalives_interval", "s"),
        "cnt": read_client_setting(instance, "tcp_keepalives_count"),
    }


def derive_share(instance: Instance, proxy: Proxy) -> int:
    """Return each PgBouncer's equal part of the pooled server connections."""
    total = proxy.connections or int(POOLED_SHARE * read_client_setting(instance, "max_connections"))
    return max(LEAST_BUDGET, total // len(proxy.machines))


def derive_budget(instance: Instance, proxy: Proxy) -> int:
    """Return how many server connections each PgBouncer may have. A chosen pool size overrides the default share."""
    share = derive_share(instance, proxy)
    if proxy.connections or not proxy.has_explicit_pool_size:
        return share
    needed = math.ceil(proxy.pool_size / (1 - SPARE_SHARE))
    return max(share, min(needed, read_client_setting(instance, "max_connections")))


def list_pool_sizes(instance: Instance) -> dict[str, int]:
    """Return name → size for the databases that have their own pool size."""
    return {database.name: database.pool_size for database in instance.databases if database.pool_size}


def can_have_entry(database: str) -> bool:
    """Say whether PgBouncer's file can name a database; 1.24 reads no quotes there, although its manual says so."""
    return database != "pgbouncer" and bool(re.fullmatch(r"[\w.-]+", database, re.ASCII))


def render_database_entries(instance: Instance, port: int) -> Iterator[str]:
    """Yield the lines of PgBouncer's section ``[databases]`` for the declared databases.

    Each has a line, also without keys for PgBouncer, because a reload disconnects the clients of a removed line.
    """
    for database in (database for database in instance.databases if can_have_entry(database.name)):
        size = database.pool_size
        limits = f" pool_size={size} max_db_connections={size}" if size else ""
        yield f"{database.name} = host={POOLER_ADDRESS} port={port} pool_mode={database.pooling}{limits}"


def derive_settings(instance: Instance, proxy: Proxy) -> dict[str, str]:
    """Return the defaults of PgBouncer's settable parameters, with the topology's values over them."""
    ignored = ("extra_float_digits", proxy.settings.get("ignore_startup_parameters"))
    return {
        "max_client_conn": "4000",
        "max_prepared_statements": "200",
        "server_login_retry": "0.1",  # after a failover, the new primary is tried at once
        "server_check_delay": "0.1",  # a test query finds a dead primary, so that the client's query is not lost
        "server_connect_timeout": str(LOGIN_WAIT_S),
        "server_idle_timeout": "600",
        "server_lifetime": "3600",
        **{f"tcp_keep{name}": str(value) for name, value in derive_keepalives(instance).items()},
        **dict.fromkeys(("log_connections", "log_disconnections", "log_stats"), "0"),
        **{name: spell_for_pgbouncer(name, value) for name, value in proxy.settings.items()},
        "ignore_startup_parameters": ",".join(filter(None, ignored)),
    }


def find_server_sslmode(instance: Instance, proxy: Proxy) -> str:
    """Return PgBouncer's sslmode towards PostgreSQL; without ``ca_file`` it can't verify a user's own certificate."""
    if not offers_tls(instance):
        return "prefer"
    return "verify-ca" if proxy.ca_file or has_deployment_certificate(instance) else "require"
