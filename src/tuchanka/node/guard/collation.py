"""Marks a standby whose glibc or ICU sorts otherwise than the primary's; Patroni's ``pre_promote`` then refuses it.

A copy's *versions* are those of its libraries that differ from the versions in ``pg_database``; normally there are
none. An administrator accepts them by renaming the mark. ``agent/collation.pl`` does the same under Pacemaker.
"""

from pathlib import Path

from tuchanka.base.instance_paths import ACCEPTED_COLLATION, OTHER_COLLATION
from tuchanka.node.common.text import read_text

VERSIONS = """\
select coalesce(string_agg(distinct actual, ',' order by actual), '')
  from pg_database, pg_database_collation_actual_version(oid) actual where datcollversion <> actual"""
OLDEST_VERSION = 15
"""The first version of PostgreSQL that records a database's collation version."""


def has_versions(data: str) -> bool:
    """Say whether the data directory's PostgreSQL version records collation versions in pg_database."""
    return int(read_text(f"{data}/PG_VERSION") or 0) >= OLDEST_VERSION


def is_marked(data: str) -> bool:
    """Say whether a data directory is barred from promotion, as its collation versions aren't the primary's."""
    return Path(data + OTHER_COLLATION).exists()


def update_mark(data: str, versions: str, primary_versions: str | None) -> None:
    """Create or remove the file that bars a standby from promotion because its glibc or ICU sorts differently.

    ``versions`` are those of its libraries that differ from pg_database; none, the primary's, or accepted ones remove
    the file. ``primary_versions`` is ``None`` without a primary, and then no file is created.
    """
    mark = Path(data + OTHER_COLLATION)
    if versions in {"", primary_versions, read_text(data + ACCEPTED_COLLATION)}:
        mark.unlink(missing_ok=True)
    elif primary_versions is not None and read_text(str(mark)) != versions:
        mark.write_text(versions, encoding="utf-8")
