"""The archive's size after fourteen days: ``sudo PYTHONPATH=. .venv/bin/python benchmarks/archive_space.py``.

Each day changes 2 % of a table's rows, either among the newest tenth or anywhere. All schedules back up the same
plain server, and share its WAL. Blocks have the size that pgBackRest chooses for the 1 GB files of a large table.
"""

import json
from typing import NamedTuple

from results import record, watch_host
from tests.random.ground import Ground, ground
from tests.random.hands import SUPERUSER, Hands
from tests.random.recoveries import INSTANCE, REPOSITORY

DAYS, QUARTERS, ROWS = 14, 4, 500_000
FILL = (
    "create table orders (id int primary key, customer int, amount numeric, note text)",
    (
        "insert into orders select id, random() * 1e5, round(random()::numeric * 1000, 2),"  # noqa: S608
        f" md5(id::text) || repeat(' the usual words', 8) from generate_series(1, {ROWS}) id"
    ),
    "vacuum freeze",
)
CHANGE = "update orders set amount = amount + 1 where id > {first} and random() < {share}"
PATTERNS = {"changes in the newest tenth": 0.1, "changes anywhere": 1.0}


class Schedule(NamedTuple):
    """The intervals are in quarters of a day."""

    full: int
    differential: int
    options: tuple[str, ...] = ()


SCHEDULES = {
    "`1d`, `6h`": Schedule(4, 1),
    "`7d`, `1d`": Schedule(28, 4),
    "`7d`, `1d`, block-incremental": Schedule(28, 4, ("--repo1-block", "--repo1-block-size-map=1MiB=88KiB")),
    "`7d`, `2d`, block-incremental": Schedule(28, 8, ("--repo1-block", "--repo1-block-size-map=1MiB=88KiB")),
}


def simulate(servers: Ground, part: float) -> dict[str, str]:
    """Return schedule → the size of its backups and the WAL, as a multiple of the database's size."""
    with servers.episode() as (node, lab):
        hands = Hands(node, lab)
        places = {name: f"/var/lib/postgresql/schedule-{number}" for number, name in enumerate(SCHEDULES)}

        def run(name: str, *words: str) -> None:
            done = hands.run(*SUPERUSER, "pgbackrest", f"--stanza={INSTANCE}", f"--repo1-path={places[name]}", *words)
            if done.returncode:
                raise SystemExit(done.stdout + done.stderr)

        def measure(path: str) -> int:
            hands.run(*SUPERUSER, "pgbackrest", f"--stanza={INSTANCE}", "check").check_returncode()  # awaits the WAL
            return int(hands.run("du", "-sb", path).stdout.split()[0])

        hands.sql(INSTANCE, "postgres", *FILL)
        loaded = measure(REPOSITORY)
        for name in SCHEDULES:
            run(name, "stanza-create")
        for quarter in range(DAYS * QUARTERS + 1):
            for name, schedule in SCHEDULES.items():
                if quarter % schedule.full % schedule.differential == 0:
                    kind = "diff" if quarter % schedule.full else "full"
                    run(name, *schedule.options, "--no-archive-check", "--no-expire-auto", f"--type={kind}", "backup")
            change = CHANGE.format(first=round(ROWS * (1 - part)), share=0.02 / QUARTERS / part)
            hands.sql(INSTANCE, "postgres", change)
        data = int(hands.sql(INSTANCE, "postgres", "select sum(pg_database_size(oid)) from pg_database"))
        wal = measure(REPOSITORY) - loaded
        sizes = {name: measure(place) + wal for name, place in places.items()} | {"of which WAL": wal}
        return {name: f"{stored / data:.2f}" for name, stored in sizes.items()}


def main() -> None:
    with ground() as servers:
        columns = {title: simulate(servers, part) for title, part in PATTERNS.items()}
    rows = {name: {title: columns[title][name] for title in columns} for name in (*SCHEDULES, "of which WAL")}
    print(json.dumps(rows, indent=2))
    watch_host()  # only now, because a size does not depend on the host's load
    record("archive space", "benchmarks/archive_space.py", rows)


if __name__ == "__main__":
    main()
