"""What ``ready`` makes of what servers told; each of these has been seen of a real one."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tuchanka.measure.client.identity import Identity
from tuchanka.measure.session.facts import Seen
from tuchanka.measure.session.ready import Readiness, judge
from tuchanka.topology.instance import Instance
from tuchanka.topology.load import load

SETTINGS = {"max_connections": 100}
RECEIVER = {"timeline": 1, "host": "10.0.0.1", "port": 5432, "conninfo": "application_name=pg2"}


def row(**changes: Any) -> dict[str, Any]:
    row = {"name": "pg2", "address": "10.0.0.2", "state": "streaming", "sync": "async", "replayed": 150}
    return {**row, "logical": False, **changes}


def primary(**facts: Any) -> Seen:
    known = {"user": "watch", "monitor": True, "fed": [row()], "settings": SETTINGS, "sync_standbys": 0, **facts}
    who = Identity(in_recovery=False, server="1.5", system="7", timeline=1)
    return Seen("pg1", "10.0.0.1", identity=who, facts=known, marked=100, written=200)


def standby(**facts: Any) -> Seen:
    known = {"user": "watch", "monitor": True, "received": 150, "replayed": 150, "receiver": RECEIVER, **facts}
    who = Identity(in_recovery=True, server="2.5", system="7")
    return Seen("pg2", "10.0.0.2", identity=who, facts={"settings": SETTINGS, **known})


def words(found: Readiness) -> str:
    reasons = [*found.problems, *found.primary_reasons, *found.primary_unknown]
    reasons += [one for standby in found.standbys for one in (*standby.reasons, *standby.unknown)]
    return "; ".join(one.says for one in reasons)


def test_a_pair_is_ready():
    found = judge([primary(), standby()])
    assert (found.holds, found.waits, words(found), found.standbys[0].sync) == (True, False, "", "async")


SLOT = {"name": "cdc", "type": "logical", "active": False, "status": "lost", "kept": None}
FAILS = {"file": "0001", "last": "2026-12-20 20:31", "fails_s": 86400}


@pytest.mark.parametrize(
    ("seen", "told"),
    [
        ([primary(), standby(received=100, replayed=100)], "does not receive WAL from pg1"),
        ([primary(), standby(received=250)], "follows a server other than pg1"),
        ([primary(), standby(receiver={**RECEIVER, "timeline": 2})], "on timeline 2, not 1"),
        ([primary(), standby(receiver=None, received=90, replayed=90)], "receives no WAL"),
        ([primary(), standby(replayed=100)], "of the primary's WAL left to replay"),
        ([primary(), standby(read_only=True)], "as a primary it refuses writes"),
        ([primary(), standby(sync_names="*")], "as a primary it would block all commits"),
        ([primary(), standby(next={"max_connections": "50"})], "would not start again as a standby"),
        ([primary(), replace(standby(), several=True)], "connects to a different server each time"),
        ([primary(), standby(service="Amazon Aurora")], "is promoted by Amazon Aurora itself"),
        ([replace(primary(), marked=None, xid=7), standby(xmax=7)], "does not show the commits of pg1"),
        ([replace(primary(), marked=None), standby()], "WAL positions are not visible"),
        ([replace(primary(), marked=None, xid=7)], "WAL positions are not visible"),
        ([primary(fed=[])], "has no standby"),
        ([primary(fed=[row(name="store", replayed=None)])], "has no standby to fail over to; store can't"),
        ([primary(fed=[row(name="reports", logical=True)])], "no standby to fail over to; reports can't"),
        ([primary(fed=[row(name="nightly", state="backup")])], "no standby to fail over to; nightly can't"),
        ([primary(monitor=False, fed=[row(state=None, replayed=None)])], "only the primary was queried"),
        (
            [primary(monitor=False), standby(monitor=False, receiver=None, received=90, replayed=90)],
            "receives no WAL",
        ),
        ([primary(fed=[], service="Amazon RDS")], "may have a standby that Amazon RDS doesn't show"),
        ([primary(fed=[row(state="catchup")])], "is in state 'catchup'"),
        ([primary(archive=FAILS), standby()], "has archived nothing since 2026-12-20 20:31 UTC"),
        ([primary(slots=[SLOT]), standby()], "has lost WAL"),
        ([primary(slots=[{**SLOT, "why": "idle_timeout"}]), standby()], "longer than idle_replication_slot_timeout"),
        ([primary(), Seen("pg2", error="Connection refused")], "can't be queried: Connection refused"),
    ],
)
def test_what_keeps_a_standby_from_taking_over_is_said(seen: list[Seen], told: str):
    found = judge(seen)
    assert not found.holds
    assert told in words(found)
    assert words(found).count(told) == 1


def test_what_may_be_on_its_way_is_waited_for_whatever_else_is_wrong():
    late = {"received": 100, "replayed": 100}
    assert judge([primary(), standby(**late, next={"max_connections": "50"})]).waits
    assert not judge([primary(), standby(next={"max_connections": "50"})]).waits


def test_without_a_primary_a_standby_may_be_the_one_to_promote():
    found = judge(
        [standby(receiver=None, replayed_at="2026-12-20 20:31:07"), Seen("pg1", error="Connection refused")]
    )
    (one, _), (problem,) = found.standbys, found.problems
    assert (one.reasons, "of 2026-12-20 20:31:07 UTC" in one.unknown[0].says) == ((), True)
    assert (problem.says, found.holds, found.waits) == ("no primary answers", False, False)


def test_a_name_that_leads_to_several_servers_is_no_primary():
    assert "connects to a different server each time" in words(judge([replace(primary(), several=True), standby()]))


def test_a_slot_that_is_lost_is_no_reason_to_bring_its_client_back():
    (reason,) = judge([primary(slots=[SLOT]), standby()]).primary_reasons
    assert "the slot can't be recovered" in reason.hint


def test_who_refuses_questions_is_judged_by_the_primary_and_who_is_stopped_is_not():
    silent = Seen("pg2", "10.0.0.2", error="not accepting connections", refused=True)
    assert judge([primary(), silent]).holds
    assert not judge([primary(), replace(silent, refused=False)]).holds


def test_a_name_with_several_addresses_is_several_servers_and_localhost_is_one():
    one, two = (replace(seen, name="db", apart=True) for seen in (primary(), standby()))
    found = judge([one, two])
    assert (found.primaries, found.standbys[0].name, found.holds) == (("db (10.0.0.1)",), "db (10.0.0.2)", True)
    ipv6 = Seen("db", "::1", apart=True, error="Connection refused")
    assert [one.name for one in judge([replace(one, address="127.0.0.1"), ipv6]).standbys] == ["pg2"]
    also_silent = replace(ipv6, address="10.0.0.3")
    assert "db (10.0.0.3)" in [one.name for one in judge([one, two, also_silent]).standbys]


PAIR_STANDBY = standby(sync_names='FIRST 1 ("pg1")', standby_names='FIRST 1 ("pg1")')
PAIR = load(Path(__file__).parents[3] / "examples/pair.toml").clusters[0].instances[0]


@pytest.mark.parametrize("instance", [None, PAIR], ids=["by its keeper", "by the topology"])
def test_the_standby_of_a_pair_is_ready_unless_the_primary_runs_alone(instance: Instance | None):
    assert judge([primary(pair_keeper=not instance, standby_names="pg2"), PAIR_STANDBY], instance).holds
    alone = judge([primary(pair_keeper=not instance, standby_names=""), PAIR_STANDBY], instance)
    assert words(alone) == "would not be promoted: pg1 is running alone"


def test_no_advice_switches_synchronous_replication_off():
    found = judge([primary(sync_names="pg2"), PAIR_STANDBY])
    assert found.primary_reasons
    assert found.standbys[0].reasons
    assert "alter system" not in repr(found).lower()


def test_a_weak_setting_fails_the_check_only_against_a_topology():
    weak = {"name": "synchronous_commit", "value": "local", "source": "catalog", "role": "app", "database": None}
    seen = [primary(pair_keeper=True, durability=[weak]), PAIR_STANDBY]
    assert (judge(seen).holds, len(judge(seen).warnings)) == (True, 1)
    assert judge(seen, PAIR).problems == judge(seen).warnings
    assert judge(seen, replace(PAIR, accept=("synchronous_commit",))).holds
    assert not judge([primary(durability=[weak]), standby()]).warnings


def test_a_server_that_gives_no_answer_is_unknown():
    found = judge([Seen("pg1", error="no answer within 5 s", silent=True), standby()])
    assert not found.holds
    assert not any(judged.reasons for judged in found.standbys)
    assert "promote" not in repr(found)
