"""What a failover may take back, and what it may not."""

from dataclasses import replace

import pytest

from tests.measure.analysis.transactions.played import played
from tuchanka.measure.analysis.checks.safety import isolated
from tuchanka.measure.analysis.transactions.promise import judge, taken_back
from tuchanka.measure.analysis.transactions.story import example
from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.events.kinds import TransactionsJudged, TrialStarted
from tuchanka.ui.report.transactions import summary

# Transactions 1 and 2 are lost, 3 had read the first; 0 and the rest stay.
FAILOVER = ["ok x+1", "ok x+2 y+1", "ok x+3", "ok x:1,2 y:1", "ok x+4", "ok x:1,4 y:"]


def test_a_lost_end_is_as_promised_where_replication_is_asynchronous():
    history = played(*FAILOVER)
    assert taken_back(history) == (frozenset({1, 2}), frozenset({3}))
    found = judge(history, "serializable", keeps_all=False)
    assert (found.model, found.found, found.lost, found.misled) == ("serializable", (), 2, 1)


def test_where_a_standby_has_every_commit_none_may_be_lost():
    found = judge(played(*FAILOVER), "serializable", keeps_all=True)
    assert found.model == "strict-serializable"
    assert found.found[0].name == "lost-append"
    assert found.found[0].times == 3


def test_half_a_transaction_is_never_as_promised():
    history = played("ok x+1 y+1", "ok x:1 y:1", "ok x:1 y:")
    assert judge(history, "serializable", keeps_all=False).found


def test_who_wrote_after_reading_what_is_gone_has_seen_two_primaries():
    history = played("ok x+1", "ok x:1 y+1", "ok x: y:1")
    assert judge(history, "serializable", keeps_all=False).found


def test_a_standby_is_no_part_of_the_isolation_but_reads_nothing_that_never_was():
    """A reader shows that two writers were in no order, and a standby may: serializable is its primary's alone."""
    seen = played("ok x+1; ok x: y+1; ok x:1 y:", "ok x:1 y:1")
    assert [one.name for one in judge(seen, "serializable", keeps_all=False).found] == ["G2-item"]
    seen.transactions[2].server = "pg2 (standby)"
    assert not judge(seen, "serializable", keeps_all=False).found
    dirty = played("fail x+1", "ok x:1", "ok x:")
    dirty.transactions[1].server = "pg2 (standby)"
    assert [one.name for one in judge(dirty, "serializable", keeps_all=False).found] == ["G1a"]


@pytest.mark.parametrize("last", ["ok x:1,2 @2", "ok x:1,3 @1"])
def test_two_primaries_are_no_lost_end_whichever_of_them_stays(last: str):
    done = judge(played("ok x+1 @1", "ok x+2 @2", "ok x+3 @1", last), "read committed", keeps_all=False)
    (found,) = done.found
    assert found.name == "two-primaries"
    assert "on pg (timeline 1), after the promotion: appended 3" in example(done.history, found.example).who[1]


def test_failovers_in_a_row_and_a_move_that_goes_back_have_one_primary():
    twice = played("ok x+1 @1", "ok x+2 @1; ok x+3 @2", "ok x+4 @2", "ok x+5 @3", "ok x:1,3,5 @3")
    back = played("ok x+1 @4", "ok x+2 @1", "ok x+3 @4", "ok x+4 @5", "ok x:1,2,3 @6")
    for history in (twice, back):
        assert not judge(history, "serializable", keeps_all=False).found


def test_a_standby_may_be_late_unless_commits_wait_for_its_replay():
    history = played("ok x+1", "ok x:1 @standby", "ok x:1", "ok x: @standby")
    done = judge(history, "read committed", keeps_all=True)
    assert (done.found, done.lost, done.standbys.reads, done.standbys.stale) == ((), 0, 2, 1)
    (found,) = judge(history, "read committed", keeps_all=True, standbys_too=True).found
    assert (found.words.partition(":")[0], found.example.cast) == ("stale read", (0, 3))


def test_a_standby_may_show_a_commit_that_was_never_acknowledged():
    done = judge(played("info x+1", "ok x:1 @standby", "ok x+2", "ok x:2"), "serializable", keeps_all=True)
    assert (done.found, done.lost, done.misled) == ((), 0, 1)


def test_trials_are_added_up_and_a_broken_promise_stays_apart():
    kept = TransactionsJudged(1.0, 1, "shop", "file", "serializable", "serializable", False, 9, 2, 1)
    said = "\n".join(summary([kept, replace(kept, anomalies=[{"name": "G1a"}]), kept]))
    assert "18 transactions at serializable: as promised (serializable)\n   4 acknowledged" in said
    assert "9 transactions at serializable broke their promise" in said


def test_a_trial_says_what_transactions_saw():
    """Broken isolation fails it; what a failover took back doesn't, where that is as promised."""
    judged = TransactionsJudged(1.0, 1, "shop", "file", "serializable", "serializable", False, 9, 2, 1)
    started = TrialStarted(0.0, 1, "c", "shop", "power-off", "a", "primary")
    anomaly = {"name": "G1a", "words": "dirty read", "times": 1}
    assert isolated(TrialRecord(started)).outcome == "not checked"
    fine = isolated(TrialRecord(started, transactions=(judged,)))
    assert fine.outcome == "kept"
    assert (
        "9 transactions at serializable: as promised (serializable); 2 acknowledged transactions are lost"
        in fine.detail
    )
    assert isolated(TrialRecord(started, transactions=(replace(judged, anomalies=[anomaly]),))).outcome == "violated"
    assert isolated(TrialRecord(started, transactions=(replace(judged, problem="no"),))).outcome == "not checked"
