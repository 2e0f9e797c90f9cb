"""A full pool of PgBouncer becomes a finding of the primary."""

import json

import pytest

from tuchanka.node.proxy.full_pools import FullPool, find_full_pool, format_report, parse_report
from tuchanka.stacks.common.hazards import read_hazards


def make_row(user: str, *, busy: int = 0, active: int = 0, waiting: int = 0, maxwait: int = 0) -> dict[str, str]:
    counts = {"sv_active": busy, "cl_active": active, "cl_waiting": waiting, "maxwait": maxwait}
    return {"user": user, "database": "shop", **{name: str(count) for name, count in counts.items()}}


def describe(pool: FullPool) -> str:
    server = {"stalls": {"pool": {"proxy": "10.0.0.9", "report": format_report(pool)}}}
    (finding,) = read_hazards("shop", f"server {json.dumps(server)}").reasons
    return finding.text


@pytest.mark.parametrize(
    "row",
    [make_row("app", busy=20, active=20, waiting=80), make_row("app", waiting=80, maxwait=9)],
    ids=["queue", "failover"],
)
def test_a_queue_that_moves_or_that_waits_for_a_primary_is_no_full_pool(row: dict[str, str]):
    assert find_full_pool([row], 4000) is None


def test_the_pool_with_the_most_waiting_clients_is_named_as_text():
    rows = [make_row("app", busy=3, waiting=1, maxwait=9), make_row("o'hara", busy=3, waiting=7, maxwait=1)]
    text = describe(find_full_pool(rows, 4000))
    assert "o'hara holds all its 3 connections to shop, and 7 more clients wait" in text
    assert r"E'o\'hara'" in text


def test_clients_near_the_limit_name_their_role():
    pool = find_full_pool([make_row("app", active=80), make_row("batch", active=10)], 100)
    assert "with 90 of its 100 clients; app has 80 in shop" in describe(pool)


def test_the_longest_names_fit_into_a_tracked_query():
    pool = FullPool("я" * 31, '"' * 63, 10**4, 10**4, 10**4, 10**4, 10**4)
    assert parse_report(format_report(pool)) == pool
    assert len(format_report(pool)) < 1000
