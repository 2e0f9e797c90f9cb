"""The one small table that a measurement has in the user's database, and every statement about it. Pure.

A row is a closed range of beats that were committed. Each beat inserts a range of one; old ones are folded together,
so that the table stays small however long it is written to, and still says of each beat whether it is there.

A role that cannot use the schema ``tuchanka_measure`` gets ``tuchanka_measure_NAME``. A table that a failover has
lost is created again. At most eight commits are left blocked on a server, and their sessions are ended at the end,
because they hold locks on the table.
"""

import re
from dataclasses import dataclass, replace

from tuchanka.base.connections import CONFIGURED_PATH, FOR_TRANSACTION
from tuchanka.base.errors import InputError
from tuchanka.base.queries import TIMELINE
from tuchanka.base.quoting import identifier, literal
from tuchanka.measure.client.identity import SERVER
from tuchanka.measure.client.streams import role_query
from tuchanka.measure.ranges import joined

SCHEMA = "tuchanka_measure"
COLUMNS = """\
run pg_catalog.text NOT NULL, first bigint NOT NULL, last bigint NOT NULL, written double precision NOT NULL,
    PRIMARY KEY (run, first)"""
_NAME = re.compile(r'(?:"[^"]+"|[^\s".;]+)(?:\.(?:"[^"]+"|[^\s".;]+))?')

# What is taken away needs no standby's word, which may not come.
LOCAL = "SET LOCAL synchronous_commit TO local; "

# A standby shows its timeline only to members of pg_monitor.
ANY_TIMELINE = (
    f"CASE WHEN pg_is_in_recovery() THEN (SELECT received_tli FROM pg_stat_wal_receiver) ELSE {TIMELINE} END"
)
# What a node is asked; the later questions are for servers that hide their timeline or their WAL position.
ROLE = (
    role_query(server=SERVER, timeline=ANY_TIMELINE),
    role_query(server=SERVER),
    role_query(server=SERVER, position="NULL"),
)
# Asked where nothing may be written: an answer to this is as good as there can be.
ANSWERS = "SELECT 0, NULL WHERE NOT pg_is_in_recovery()"
ANSWERS_ANYWHERE = "SELECT 0, NULL"


@dataclass(frozen=True, slots=True)
class Table:
    """The table of one run. ``own``: we made it, and take it away whole; else our rows only.

    ``owner`` says whose it is. Where the schema belongs to another role, an account has one of its own.
    """

    name: str
    run: str
    own: bool = True
    owner: str = ""
    schema: str = SCHEMA

    @classmethod
    def of(cls, run: str, given: str | None = None, owner: str = "") -> Table:
        """Return the user's ``given`` table for a run's test writes, or a new one; ``InputError`` for a bad name."""
        if given is None:
            return cls(f"{SCHEMA}.beats_{run}", run, owner=owner)
        if not _NAME.fullmatch(given):
            raise InputError(f"not a valid table name: {given!r}", hint="use SQL syntax: schema.table")
        return cls(given, owner or run, own=False)  # a row has no other place to say whose it is

    def beside(self, user: str) -> Table:
        """Return this table in a schema of the role ``user``, for when another role owns the usual schema."""
        schema = identifier(f"{SCHEMA}_{user}")
        return replace(self, schema=schema, name=f"{schema}.beats_{self.run}")

    @property
    def make(self) -> str:
        """SQL that makes the schema and the table, in one transaction."""
        return (
            f"{CONFIGURED_PATH}CREATE SCHEMA IF NOT EXISTS {self.schema}; CREATE TABLE {self.name} ({COLUMNS}); "
            f"COMMENT ON TABLE {self.name} IS {literal(self.owner)}"
        )

    @property
    def qualification(self) -> str:
        """SQL that resolves the user's table name by the account's search path, and returns it with its schema."""
        table = f"{literal(self.name)}::pg_catalog.regclass::pg_catalog.oid"
        find = f"SELECT pg_catalog.set_config('tuchanka.table', {table}::pg_catalog.text, true)"
        return f"{CONFIGURED_PATH}{find}; {FOR_TRANSACTION}SELECT current_setting('tuchanka.table')::oid::regclass"

    @property
    def remove(self) -> tuple[str, ...]:
        """SQL that drops our table and its schema (which fails if shared), or deletes our rows of a user's table."""
        if self.own:
            return drop(self.name), drop_schema(self.name)
        return (self.forget(self.run),)

    def forget(self, run: str) -> str:
        """SQL that deletes the rows of a run, without waiting for a synchronous standby."""
        return f"{LOCAL}DELETE FROM {self.name} WHERE run = {literal(run)}"

    @property
    def hanging(self) -> str:
        """SQL for the number of this run's INSERTs that are still active, and their wait event."""
        return f"SELECT count(*), max(wait_event) {self._ours}"

    @property
    def release(self) -> str:
        """SQL that terminates this run's sessions whose INSERTs hang, since each holds a lock on the table."""
        return f"SELECT pg_terminate_backend(pid) {self._ours}"

    @property
    def _ours(self) -> str:
        """The FROM and WHERE clauses that select the sessions in which this run's test INSERTs are still active."""
        return (
            "FROM pg_stat_activity WHERE state = 'active' AND pid <> pg_backend_pid() AND usename = current_user "
            f"AND starts_with(query, '{FOR_TRANSACTION}INSERT ') AND strpos(query, {literal(self.run)}) > 0"
        )

    @property
    def others(self) -> str:
        """SQL for the IDs of the other measurement runs that have rows in the table."""
        return f"SELECT DISTINCT run FROM {self.name} WHERE run <> {literal(self.run)} ORDER BY 1"

    def write(self, seq: int, written: float) -> str:
        """SQL that inserts test write number ``seq`` with the time ``written``, and returns the server's identity."""
        return (
            f"INSERT INTO {self.name} (run, first, last, written) "
            f"VALUES ({literal(self.run)}, {seq}, {seq}, {written!r}) RETURNING {SERVER}"
        )

    @property
    def newest(self) -> str:
        """SQL for the number and the time of this run's newest test write."""
        return f"SELECT last, written FROM {self.name} WHERE run = {literal(self.run)} ORDER BY first DESC LIMIT 1"

    @property
    def found(self) -> str:
        """SQL for whether the server is in recovery, and this run's stored write numbers as "1-5,7-9"."""
        return (
            "SELECT pg_is_in_recovery(), (SELECT string_agg(first || '-' || last, ',' ORDER BY first) "
            f"FROM {self.name} WHERE run = {literal(self.run)})"
        )

    def fold(self, up_to: int) -> str:
        """SQL that merges the rows of consecutive test writes up to ``up_to``, to keep the table small.

        The stored numbers stay the same, so it is harmless if a failover loses this statement.
        """
        return (
            f"WITH old AS (DELETE FROM {self.name} WHERE run = {literal(self.run)} AND first <= {up_to} "
            "RETURNING *), numbered AS (SELECT *, first - coalesce(sum(last - first + 1) OVER "
            "(ORDER BY first ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING), 0) AS island FROM old) "
            f"INSERT INTO {self.name} (run, first, last, written) "
            "SELECT run, min(first), max(last), max(written) FROM numbered GROUP BY run, island"
        )


def ranges(text: str | None) -> list[list[int]]:
    """Parse stored write numbers such as "1-5,7-9" into [first, last] pairs, merging those that touch."""
    parts = ([*map(int, part.split("-"))] for part in (text or "").split(",") if part)
    return [[first, last] for first, last in joined(parts)]


# The tables of every run of this account, and whose each is.
LEFT = f"""\
SELECT quote_ident(nspname) || '.' || quote_ident(relname), obj_description(pg_class.oid, 'pg_class')
FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
WHERE relkind = 'r' AND relname LIKE 'beats\\_%' AND (nspname = '{SCHEMA}' OR nspname LIKE '{SCHEMA}\\_%')
    AND pg_has_role(relowner, 'USAGE') ORDER BY 1"""

# A subscriber to all tables would stop at one that it doesn't have.
PUBLISHED = "SELECT pubname FROM pg_publication WHERE puballtables ORDER BY 1 LIMIT 1"


def drop(table: str) -> str:
    """Return SQL that drops a table, without waiting for a synchronous standby."""
    return f"{CONFIGURED_PATH}{LOCAL}DROP TABLE IF EXISTS {table}"


def drop_schema(table: str) -> str:
    """Return SQL that drops the schema of a qualified table name; it fails while the schema has another table."""
    return f"{CONFIGURED_PATH}{LOCAL}DROP SCHEMA IF EXISTS {table.rpartition('.')[0]}"
