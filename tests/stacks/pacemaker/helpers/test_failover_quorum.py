"""Real servers that replicate synchronously: a promotion keeps every acknowledged commit, or is refused."""

import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from tests.patience import HANGS_S, until
from tests.stacks.pacemaker.helpers.trio import Trio, needs_trio, start_trio
from tests.topologies import render_addresses
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.stacks.pacemaker.render.helpers import SETTINGS, STANDBYS
from tuchanka.topology.load import parse

pytestmark = [pytest.mark.slow, needs_trio]
LISTED = "select application_name from pg_stat_replication where sync_priority > 0 order by 1"
WAITING = "select from pg_stat_activity where wait_event = 'SyncRep'"


@contextmanager
def start_synchronous(sites: str) -> Iterator[Trio]:
    """Yield the servers a, b, ... with the rendered defaults, one for each letter's site; a is the primary."""
    nodes = "abcdef"[: len(sites)]
    text = re.sub(r"nodes\.pg(\d)", lambda match: f"nodes.{nodes[int(match[1]) - 1]}", render_addresses(sites))
    topology = parse(text.replace("shop", "db"), "my.toml")
    with start_trio(nodes=nodes) as trio:
        for node, server in trio.servers.items():
            files = machine_files(topology, node)
            config = files["/etc/postgresql/17/db/postgresql.conf"].content
            lines = re.findall(rf"(?m)^(?:synchronous_standby_names.*|.*'{STANDBYS.format('db')}')\n", config)
            with (server.data / "postgresql.conf").open("a") as file:
                file.write("".join(lines).replace("/run/tuchanka-", f"{server.folder}/following"))
            trio.configure_agent(*re.findall(r"(?m)^(?:COPIES|SITES)_.*", files[SETTINGS].content))
            trio.sql(node, "select pg_reload_conf()")
        until(lambda: list_confirming(trio, "a") == nodes[1:], "synchronous replication")
        assert trio.monitor("a") == 8
        yield trio


def list_confirming(trio: Trio, primary: str) -> str:
    """Return the connected standbys that the primary lets confirm commits."""
    return "".join(str(node) for (node,) in trio.sql(primary, LISTED))


def fail_over(trio: Trio, lost: str, candidate: str) -> dict[str, int]:
    """Lose nodes, of which the first is the primary, and try a promotion; return the actions that failed."""
    for node in lost:
        trio.crash(node)
    (trio.home / "members").write_text(" ".join(node for node in trio.nodes if node not in lost))
    return trio.change(fenced=lost, demote=lost[0], stop=lost, promote=candidate)


def has_table(trio: Trio, node: str, name: str) -> bool:
    return bool(trio.sql(node, f"select from pg_class where relname = '{name}'"))


def test_no_promotion_follows_the_loss_of_the_primary_and_its_confirming_standby_until_one_returns():
    with start_synchronous("xyz") as trio:
        trio.disconnect("c")
        trio.sql("a", "create table acknowledged ()")
        assert fail_over(trio, "ab", "c") == {"promote c": 1}
        assert trio.read_reason("c") == "acknowledged commits may exist only on a and b"
        assert trio.change(stop="c", start="c") == {}
        assert trio.read_scores()["c"] == -1

        assert trio.change(start="b") == {}
        assert trio.read_scores()["c"] == 1
        assert trio.change(promote="c") == {"promote c": 1}
        assert "b has more WAL" in trio.read_reason("c")
        assert trio.change(stop="c", start="c", promote="b") == {}
        assert has_table(trio, "b", "acknowledged")


def test_a_copy_that_an_administrator_has_chosen_is_promoted_without_the_missing_copies():
    with start_synchronous("xyz") as trio:
        assert fail_over(trio, "ab", "c") == {"promote c": 1}
        choose = 'set_score( $_, undef ) for qw(a b); exit set_score( "c", 1000 )'
        assert trio.run_perl("c", f"-I{trio.agent.parent}", "-MCommon", "-e", choose) == 0
        assert trio.change(promote="c") == {}


def test_six_nodes_in_three_sites_confirm_in_another_site_before_and_after_a_switchover():
    with start_synchronous("xxyyzz") as trio:
        assert list_confirming(trio, "a") == "cdef"
        assert trio.change(demote="a", promote="c") == {}
        trio.wait_for_standbys("c", "abdef")
        assert (trio.monitor("c"), list_confirming(trio, "c")) == (8, "abef")
        trio.sql("c", "create table acknowledged ()")
        trio.wait_for_standbys("c", "abdef")
        assert fail_over(trio, "cd", "a") == {}
        assert has_table(trio, "a", "acknowledged")


def test_a_primary_without_quorum_lets_no_neighbour_confirm():
    with start_synchronous("xxyy") as trio:
        (trio.home / "inquorate").touch()
        for node in "cd":
            trio.disconnect(node)
        commit = threading.Thread(target=trio.sql, args=("a", "create table late ()"))
        commit.start()
        until(lambda: trio.sql("a", WAITING), "the commit's wait")
        assert (trio.monitor("a"), list_confirming(trio, "a")) == (8, "")

        (trio.home / "inquorate").unlink()
        assert (trio.monitor("a"), list_confirming(trio, "a")) == (8, "b")
        commit.join(HANGS_S)
        assert has_table(trio, "a", "late")
        assert fail_over(trio, "ab", "c") == {"promote c": 1}


def test_a_standby_that_was_stopped_earlier_does_not_prevent_a_failover_nor_does_a_former_primary():
    with start_synchronous("xxxxx") as trio:
        assert trio.change(stop="e") == {}
        assert fail_over(trio, "a", "b") == {}
        trio.wait_for_standbys("b", "cd")
        assert trio.monitor("b") == 8
        trio.sql("b", "create table acknowledged ()")
        trio.wait_for_standbys("b", "cd")
        assert fail_over(trio, "b", "c") == {}
        assert has_table(trio, "c", "acknowledged")
