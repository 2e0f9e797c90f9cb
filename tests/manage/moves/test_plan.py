"""What a plan says: one line for each thing that forbids a move, or that its owner should know."""

from dataclasses import replace
from typing import Any

import pytest

from tuchanka.manage.moves.global_objects import Globals
from tuchanka.manage.moves.plan import Facts, plan

SERVER: dict[str, Any] = {
    "wal_level": "logical",
    "free_slots": 20,
    "free_senders": 20,
    "free_origins": 20,
    "workers": 16,
    "left_behind": [],
    "templates": [],
    "extensions": {"plpgsql": "1.0", "hstore": "1.8"},
    "tablespaces": ["pg_default", "pg_global"],
    "shelved": [],
    "locales": ["C", "C.utf8"],
    "cron": 0,
}
DATABASE: dict[str, Any] = {
    "bytes": 100 << 20,
    "tables": 3,
    "keyless": [],
    "incomparable": [],
    "generated": [],
    "enum_hashes": [],
    "readonly": [],
    "unlogged": [],
    "tablespaces": [],
    "views": [],
    "login": [],
    "orphans": [],
    "sequences": 1,
    "large_objects": 0,
    "extensions": {"plpgsql": "1.0"},
    "subscriptions": 0,
    "publications": [],
    "foreign_servers": [],
    "prepared": 0,
    "slots": [],
    "superusers": [],
    "oldest_s": 0,
    "settings": 0,
    "locale": "C.UTF-8",
    "encoding": "UTF8",
}


def facts(name: str, *, version: int = 17, free: int = 1 << 30, server: Any = None, database: Any = None) -> Facts:
    databases = {"shop": {**DATABASE, **database}} if database is not None else {}
    return Facts(name, version, free, {**SERVER, **(server or {})}, databases, Globals(version, {}, {}, {}, {}))


def test_an_ordinary_database_moves_with_nothing_but_notes():
    points = plan(facts("old", database={}, version=15), facts("new"))
    assert {point.weight for point in points} == {"note"}
    assert any("100.0 MiB" in point.what for point in points)


def test_the_time_is_that_of_reading_at_the_rate_that_was_measured():
    source = replace(facts("old", database={"bytes": 1 << 30}), rates={"shop": 64 << 20})
    (point,) = (one for one in plan(source, facts("new", free=1 << 40)) if "can be read" in one.what)
    assert point.what == "can be read in 16 s (64.0 MiB/s), so the copy takes at least that long"


@pytest.mark.parametrize(
    ("database", "words"),
    [
        ({"large_objects": 2}, "large objects"),
        ({"unlogged": ["public.cache"]}, "public.cache"),
        ({"subscriptions": 1}, "subscribes to another server"),
        ({"prepared": 1}, "prepared transactions"),
        ({"locale": "de_DE.UTF-8"}, "de_DE.UTF-8"),
        ({"extensions": {"postgis": "3"}}, "postgis"),
        ({"tablespaces": ["fast"]}, "fast"),
        ({"keyless": ["t"], "incomparable": ["t"]}, "add a primary key"),
        ({"enum_hashes": ["t"]}, "--method link"),
        ({"readonly": ["t"]}, "grant all"),
        ({"bytes": 1 << 30}, "free disk space"),
        ({"login": ["audit"]}, "event trigger"),
        ({"orphans": ["c_p_fkey of c"]}, "c_p_fkey of c"),
    ],
)
def test_what_would_be_lost_is_refused_first_with_what_to_do(database: dict[str, Any], words: str):
    first = plan(facts("old", database=database), facts("new"))[0]
    assert first.weight == "no"
    assert words in f"{first.what} {first.hint}"
    assert first.hint


@pytest.mark.parametrize(
    "server", [{"wal_level": "replica"}, {"free_slots": 1}, {"free_senders": 1}, {"free_origins": 1}, {"workers": 1}]
)
def test_a_server_that_can_not_follow_is_named(server: dict[str, Any]):
    assert plan(facts("old", database={}), facts("new", server=server))[0].where == "new"


def test_the_limit_that_is_to_be_raised_is_that_of_the_version():
    def hint(version: int) -> str:
        return plan(facts("old", database={}), facts("new", version=version, server={"free_origins": 1}))[0].hint

    assert [hint(17), hint(18)] == ["raise max_replication_slots", "raise max_active_replication_origins"]


@pytest.mark.parametrize(("old", "new", "weight"), [(15, 17, "mind"), (15, 18, "no"), (18, 15, "no")])
def test_a_generated_column_needs_a_key_beside_it_where_18_is_on_either_side(old: int, new: int, weight: str):
    database = {"keyless": ["t"], "generated": ["t"]}
    assert plan(facts("old", version=old, database=database), facts("new", version=new))[0].weight == weight


@pytest.mark.parametrize("server", [{"left_behind": ["notes"]}, {"templates": ["ours"]}])
def test_what_only_the_old_version_has_is_not_lost_with_it(server: dict[str, Any]):
    source = facts("old", database={}, server=server)
    assert plan(source, facts("old@17"))[0].weight == "no"
    assert plan(source, facts("new"))[0].weight == "note"


@pytest.mark.parametrize(
    "database",
    [
        {"keyless": [f"t{n}" for n in range(9)]},
        {"superusers": ["postgres"]},
        {"slots": ["others"]},
        {"publications": ["news"]},
        {"foreign_servers": ["far"]},
        {"oldest_s": 600},
    ],
)
def test_what_the_owner_should_mind_forbids_nothing(database: dict[str, Any]):
    assert plan(facts("old", database=database), facts("new"))[0].weight == "mind"


def test_a_database_that_allows_no_connections_is_refused_in_words():
    source = replace(facts("old"), shelved=("retired",))
    (point,) = (one for one in plan(source, facts("new")) if one.weight == "no")
    assert (point.where, point.what) == ("retired", "allows no connections, so it cannot be copied")
