"""The habits of a database that works, as ``habits.toml`` describes them, and which of them a trial gets. Pure."""

import tomllib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Literal

DATABASE = "tuchanka_habits"
DATABASES = (DATABASE, f"{DATABASE}_template", f"{DATABASE}_copy")
TABLESPACE = DATABASE
ALWAYS = "transfers"
"""The habit of the load's own clients, which is in every mix."""
DRAWN, ALL = "habits", "all-habits"
"""The words of ``--load`` for a mix that the seed selects, and for every habit."""
HOLD_S = 40
LEAD_S = (5.0, 20.0)
"""The range of the time for which the habits run before the fault. It is shorter than ``HOLD_S``."""
ROW_BYTES = 585
DISK_SHARE = 8
"""The data disk has to be so many times as large as the large table: rewrites, indexes, dead rows and WAL need it."""
Need = Literal["", "prepared transactions", "standby", "logical decoding", "publisher", "archive"]

TABLES = """\
create extension amcheck;
create extension pg_prewarm;
create table done (habit text, round int, primary key (habit, round));
create function make_filler(id int) returns text language sql immutable return repeat(md5(id::text), 16);
create table item as select id, 0 as amount, make_filler(id) as filler from generate_series(1, :rows) as id;
alter table item add primary key (id);
vacuum (analyze) item;
create function compare_rounds(name text, rows regclass, expected int) returns setof text language plpgsql as $$ begin
  return query execute format($query$
    select format('violated: round %%s has %%s rows instead of %%s', round, coalesce(found, 0), coalesce(wanted, 0))
      from (select round, count(*) as found from %s group by round) as stored
      full join (select round, $2 as wanted from done where habit = $1) as committed using (round)
     where found is distinct from wanted order by round$query$, rows) using name, expected;
end $$;
"""


@dataclass(frozen=True, slots=True)
class Habit:
    """Something that applications or administrators do in rounds, and the ``invariant`` that ``check`` tests.

    A round runs ``publisher_work`` on a server outside the cluster, and then ``work`` on the primary. Each standby
    repeats ``standby_work``. Heavy habits write much WAL, and take turns. ``remove`` takes away what dropping the
    ``database`` does not. ``functions`` precede the shell scripts.
    """

    name: str
    does: str
    invariant: str
    check: str
    database: str = DATABASE
    needs: Need = ""
    is_heavy: bool = False
    checks_standbys: bool = True
    pause_s: float = 1.0
    setup: str = ""
    work: str = ""
    standby_work: str = ""
    publisher_setup: str = ""
    publisher_work: str = ""
    remove: str = ""
    functions: str = ""

    @property
    def is_consumer(self) -> bool:
        """Whether the habit reads a logical slot."""
        return self.needs == "logical decoding"


HABITS: Mapping[str, Habit] = {
    name: Habit(name, **keys)
    for name, keys in tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8")).items()
}


@dataclass(frozen=True, slots=True)
class Mix:
    """The habits of one trial in the order of their turns, and the time for which they run before the fault."""

    names: tuple[str, ...]
    lead_s: float


def draw_mix(wanted: Sequence[str], seed: int, trial: int) -> Mix:
    """Return the named habits, with all others for ``ALL``, and with half of them for ``DRAWN``."""
    draw = Random(f"habits {seed} {trial}")  # noqa: S311 - to be repeated, not to be secret
    others = [name for name in HABITS if name != ALWAYS]
    draw.shuffle(others)
    drawn = others if ALL in wanted else others[: len(others) // 2] if DRAWN in wanted else []
    draw.shuffle(others)
    return Mix((ALWAYS, *(name for name in others if name in drawn or name in wanted)), draw.uniform(*LEAD_S))


@dataclass(frozen=True, slots=True)
class Conditions:
    """What decides whether a habit can run: the primary's settings, the topology and the trial's promises."""

    max_prepared_transactions: int
    wal_level: str
    has_standby: bool
    has_archive: bool
    has_publisher: bool
    keeps_commits: bool
    is_upgraded: bool = False


def explain_left_out(habit: Habit, conditions: Conditions) -> str:
    """Return why the habit can't run; empty if it can."""
    obstacles: tuple[tuple[Need, bool, str], ...] = (
        (habit.needs, conditions.is_upgraded and habit.name != ALWAYS, "an online upgrade refuses such work"),
        ("prepared transactions", conditions.max_prepared_transactions == 0, "max_prepared_transactions is 0"),
        ("logical decoding", conditions.wal_level != "logical", f"wal_level is {conditions.wal_level}"),
        ("standby", not conditions.has_standby, "the instance has no standby"),
        ("archive", not conditions.has_archive, "the instance has no archive"),
        ("publisher", not conditions.has_publisher, "the cluster has no witness to run the publisher"),
        ("publisher", not conditions.keeps_commits, "this fault may lose commits, and published rows with them"),
    )
    return next((reason for need, applies, reason in obstacles if applies and need == habit.needs), "")


def choose_table_bytes(wanted_bytes: int, buffer_bytes: int, disk_bytes: int) -> int:
    """Return the size of the large table: as wanted, or else enough to fill the shared buffers if the disk allows."""
    return wanted_bytes or min(buffer_bytes, disk_bytes // DISK_SHARE)
