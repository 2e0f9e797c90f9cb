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


def format_environment(**further: str) -> str:
    """Return the options as an argument of ``env``. A server must not inherit it: dblink would use it."""
    return f"PGOPTIONS={format_options(**further)}"


def format_statements(**further: str) -> str:
    """Return the options as the first statements of a session, in which RESET still gives the configured values."""
    return "; ".join(
        f"set {name} = {repr(value) if ' ' in value else value}" for name, value in (SETTINGS | further).items()
    )
