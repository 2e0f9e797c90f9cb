"""Real servers, of which one has another glibc than the primary."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.patience import until
from tests.stacks.pacemaker.helpers.trio import Trio, needs_trio, start_trio
from tuchanka.node.guard.collation import VERSIONS

pytestmark = [pytest.mark.slow, needs_trio]
UPGRADE_B = (
    "set allow_system_table_mods = on",
    "alter function pg_database_collation_actual_version rename to real_version",
    """create function pg_catalog.pg_database_collation_actual_version(oid) returns text
       return case when current_setting('data_directory') like '%/b/%' then '2.41' else '2.36' end""",
    "update pg_database set datcollversion = '2.36'",
)


@pytest.fixture
def trio() -> Iterator[Trio]:
    with start_trio() as trio:
        if int((trio.servers["a"].data / "PG_VERSION").read_text()) < 15:
            pytest.skip("a database has no collation version before PostgreSQL 15")
        assert trio.change(stop="c") == {}
        assert trio.sql("b", VERSIONS) == [("",)]
        trio.sql("a", *UPGRADE_B)
        until(lambda: trio.sql("b", VERSIONS) == [("2.41",)], "the replay")
        assert [trio.monitor(node) for node in "aba"] == [8, 0, 8]
        yield trio


def test_a_standby_with_another_glibc_is_promoted_only_after_its_acceptance(trio: Trio):
    assert trio.read_scores()["b"] == 1
    trio.crash("a")
    assert trio.change(fenced="a", promote="b") == {"promote b": 1}
    assert trio.change(promote="b") == {"promote b": 1}, "a second attempt no longer waits for the lost primary"
    assert "collation version" in trio.read_reason("b")
    data = trio.servers["b"].data
    Path(f"{data}.other-collation").rename(f"{data}.accepted-collation")
    assert trio.change(promote="b") == {}


def test_an_accepted_standby_gets_its_score_again(trio: Trio):
    data = trio.servers["b"].data
    Path(f"{data}.other-collation").rename(f"{data}.accepted-collation")
    assert ([trio.monitor(node) for node in "ba"], trio.read_scores()["b"]) == ([0, 8], 1000)
