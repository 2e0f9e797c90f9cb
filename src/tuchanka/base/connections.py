"""The settings of every connection that tuchanka opens to PostgreSQL, in the forms that its clients take. Pure.

A function in a schema on the search path can be chosen instead of PostgreSQL's own, and then runs with the caller's
privileges (CVE-2018-1058). So the path has only the catalog, and statements qualify all other names. The resource
agents are installed by themselves and have copies of ``format_options()``; tests/layout/test_connections.py compares
the copies, and finds connections that do not use this module.
"""

SEARCH_PATH = "pg_catalog,pg_temp"
"""Temporary tables would come first if the path did not name their schema."""
SETTINGS = {"search_path": SEARCH_PATH, "role": "none"}
"""The owner of a database can set both parameters for all sessions in that database."""
ON_STANDBY = {"default_transaction_isolation": "read committed"}
"""For probes: a standby refuses every query if a role's or a database's default is ``serializable``."""
NEWER_TIMEOUTS = {"idle_session_timeout": 14, "transaction_timeout": 17}
"""The limits for clients that end a session, with the first version of PostgreSQL that has them."""
LIFT_TIMEOUTS = (
    "set transaction isolation level read committed; "
    f"select from unnest(array{[*NEWER_TIMEOUTS]}) name "
    "where case when current_setting(name, true) <> '0' then set_config(name, '0', false) is null end"
)
"""Turns those off on a server of any version, and returns no row."""
RESET_TIMEOUTS = (
    f"select from pg_settings where case when name = any (array{[*NEWER_TIMEOUTS]}) "
    "then set_config(name, null, false) is null end;"
)
"""Undoes that for a query about the server's own settings."""
UNLOGGED_WAITS = {"log_min_duration_statement": "-1", "log_lock_waits": "off"}
"""For the superuser's sessions, whose slow probes would fill the log."""
RESET_LOGGING = " ".join(f"reset {name};" for name in UNLOGGED_WAITS)
HIDE_PASSWORDS = """\
set log_statement = none; set log_min_error_statement = panic; set log_transaction_sample_rate = 0;
set log_min_duration_statement = -1; set log_min_duration_sample = -1;
set pg_stat_statements.track = 'none'; set pgaudit.log = 'none';
"""
"""Keeps a superuser's further statements out of the log and the statistics. Even a verifier allows guessing."""

FOR_TRANSACTION = f"SET LOCAL search_path = {SEARCH_PATH}; "
"""Precedes a statement in the same message, where a pooler may be in between, or the account is the user's.

PgBouncer refuses these settings at the login, and would pass a session's settings on to other clients."""
CONFIGURED_PATH = "SET LOCAL search_path TO DEFAULT; "
"""Undoes ``FOR_TRANSACTION`` for DDL that calls no function: event triggers may need their usual path."""


def format_options(**further: str) -> str:
    """Return the value of libpq's ``options``, with ``further`` settings."""
    return " ".join(f"-c {name}=" + value.replace(" ", r"\ ") for name, value in (further | SETTINGS).items())


def format_conninfo(**further: str) -> str:
    """Return the options as a part of a connection string."""
    return f"options='{format_options(**further)}'".replace("\\", "\\\\")


def format_dbname(database: str) -> str:
    """Return the part of a connection string that names a database, whatever characters that name has."""
    return "dbname='" + database.replace("\\", "\\\\").replace("'", "\\'") + "'"


def format_environment(**further: str) -> str:
    """Return the options as an argument of ``env``. A server must not inherit it: dblink would use it."""
    return f"PGOPTIONS={format_options(**further)}"


def format_statements(**further: str) -> str:
    """Return the options as the first statements of a session, in which RESET still gives the configured values."""
    return "; ".join(
        f"set {name} = {repr(value) if ' ' in value else value}" for name, value in (SETTINGS | further).items()
    )


def format_patient_environment(version: int) -> str:
    """Return ``format_environment`` for another program whose sessions last as long as a backup."""
    timeouts = (name for name, since in NEWER_TIMEOUTS.items() if version >= since)
    return format_environment(**dict.fromkeys(("statement_timeout", *timeouts), "0"), **ON_STANDBY)
