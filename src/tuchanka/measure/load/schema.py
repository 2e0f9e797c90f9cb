"""The load's database, made for a trial and dropped after it: tables like those of pgbench, numbered transactions."""

from tuchanka.measure.load.config import Load

DATABASE = "load"
# More branches than clients: transactions of the same branch wait for each other.
BRANCHES, TELLERS, ACCOUNTS = 100, 1_000, 100_000
# Connections that were given up may go on on the server for a while. They must not take the heartbeat's.
SPARE_CONNECTIONS = 10

TABLES = f"""\
CREATE TABLE public.branch (id integer PRIMARY KEY, balance bigint NOT NULL DEFAULT 0);
CREATE TABLE public.teller (id integer PRIMARY KEY, balance bigint NOT NULL DEFAULT 0);
CREATE TABLE public.account (
    id integer PRIMARY KEY, balance bigint NOT NULL DEFAULT 0, filler char(84) NOT NULL DEFAULT ''
);
CREATE TABLE public.history (
    number     bigint PRIMARY KEY,
    account    integer NOT NULL,
    teller     integer NOT NULL,
    branch     integer NOT NULL,
    delta      bigint NOT NULL,
    written_at timestamptz NOT NULL DEFAULT clock_timestamp()
);
INSERT INTO public.branch SELECT generate_series(1, {BRANCHES});
INSERT INTO public.teller SELECT generate_series(1, {TELLERS});
INSERT INTO public.account SELECT generate_series(1, {ACCOUNTS});
VACUUM (ANALYZE);
"""

# One statement, so that its answer is that of the commit: what was sent and never answered is indeterminate.
TRANSACTION = """\
WITH
    of_account AS (UPDATE public.account SET balance = balance + $5 WHERE id = $2),
    of_teller AS (UPDATE public.teller SET balance = balance + $5 WHERE id = $3),
    of_branch AS (UPDATE public.branch SET balance = balance + $5 WHERE id = $4)
INSERT INTO public.history (number, account, teller, branch, delta) VALUES ($1, $2, $3, $4, $5)"""

FOUND = """\
SELECT min(number), max(number) FROM (
    SELECT number, number - row_number() OVER (ORDER BY number) AS island FROM public.history
) AS numbered GROUP BY island ORDER BY 1;
"""

# A restore from the archive may have gone back to before there was one.
IS_THERE = f"SELECT 1 FROM pg_database WHERE datname = '{DATABASE}';\n"  # noqa: S608 - our own name

DROP = f"DROP DATABASE IF EXISTS {DATABASE} WITH (FORCE);\n"


def create(load: Load, owner: str) -> str:
    """Return the statements that make the database, also where an interrupted trial has left one."""
    limit = load.clients + SPARE_CONNECTIONS
    return f"{DROP}CREATE DATABASE {DATABASE} OWNER {owner} CONNECTION LIMIT {limit};\n"


def tables(owner: str) -> str:
    """Return the statements that make and fill the tables, in the database.

    The checkpoint is what a database in use has had long ago: a crashed server would replay the making of all this.
    """
    return f"SET ROLE {owner};\n{TABLES}RESET ROLE;\nCHECKPOINT;\n"
