"""How long writes and fresh reads were away: no outage may go unnoticed, and none is another's."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from tests.measure.analysis.forged import BACK, INJECTED, VIP, change, power_loss, standby_fault
from tests.measure.analysis.judged import one
from tuchanka.measure.analysis.outages import caused
from tuchanka.measure.analysis.trial_record import TrialRecord
from tuchanka.measure.events.kinds import Read, TrialStarted, Write
from tuchanka.ui.report.details import details


def test_no_bad_read_means_no_read_reaction() -> None:
    verdict = one(change(standby_fault(), Read, lambda read: replace(read, ok=True, seq=9, age=0.1)))
    assert verdict.recovered
    assert verdict.service.read_reaction_s is None


def test_writes_that_are_only_warned_of_are_not_back() -> None:
    still = change(
        power_loss(), Write, lambda write: replace(write, outcome="warned") if BACK < write.due < 115 else write
    )
    verdict = one(still)
    assert verdict.service.reaction_s == pytest.approx(115 - INJECTED, abs=0.15)
    # They were answered, if not as they should be: no client was refused for longer.
    assert verdict.service.refused_s == pytest.approx(one(power_loss()).service.refused_s, abs=0.15)


def test_the_time_in_which_clients_wrote_on_after_the_fault_is_told_apart() -> None:
    served = change(
        power_loss(),
        Write,
        lambda write: replace(write, outcome="acknowledged") if write.due < INJECTED + 4 else write,
    )
    late = one(served)
    assert late.service.reaction_s == one(power_loss()).service.reaction_s
    (figure,) = [figure for figure in details(late) if figure.name == "Write outage"]
    assert figure.remark.startswith("4.3 s from the first failed write, ")
    assert one(power_loss()).service.noticed_late == ""


def test_reads_that_go_back_are_counted_on_any_connection() -> None:
    # The VIP moves to a standby that has replayed less.
    def lagging(read: Read) -> Read:
        return replace(read, seq=read.seq - 9, connection=2) if read.due > 120 else read

    assert one(power_loss()).service.reads_back == 0
    assert one(change(power_loss(), Read, lagging)).service.reads_back == 1


def never_after(t: float) -> Callable[[Write], Write]:
    return lambda write: replace(write, outcome="refused") if write.due > t else write


def test_writes_never_came_back() -> None:
    verdict = one(change(power_loss(), Write, never_after(INJECTED)))
    assert verdict.service.reaction_s is None
    assert verdict.anatomy.seconds["first write"] is None
    assert "writes never came back" in verdict.problem


def test_writes_away_again_at_the_end() -> None:
    verdict = one(change(power_loss(), Write, never_after(128)))
    assert verdict.service.reaction_s == pytest.approx(BACK - INJECTED, abs=0.05)
    assert verdict.service.later_outages == 1
    assert "no write was acknowledged at the end" in verdict.problem


@pytest.mark.parametrize(
    ("seconds", "outcome", "fails"),
    [(0.7, "indeterminate", False), (0.7, "refused", True), (3, "indeterminate", True)],
)
def test_a_brief_stall_in_which_the_recording_ends_is_no_failure(seconds: float, outcome: str, fails: bool) -> None:
    start = max(event.due for event in power_loss() if isinstance(event, Write)) - seconds
    verdict = one(
        change(power_loss(), Write, lambda write: replace(write, outcome=outcome) if write.due > start else write)
    )
    assert (verdict.service.later_outages, "at the end" in verdict.problem) == (1, fails)


def test_an_outage_twice_counts_to_its_last_end() -> None:
    verdict = one(
        change(
            power_loss(),
            Write,
            lambda write: replace(write, outcome="indeterminate") if 115 < write.due < 116 else write,
        )
    )
    assert verdict.service.outages == 2
    assert verdict.service.reaction_s == pytest.approx(116.0 - INJECTED, abs=0.15)


def test_an_outage_during_the_repair_is_not_the_reaction_but_is_counted() -> None:
    verdict = one(
        change(
            power_loss(), Write, lambda write: replace(write, outcome="refused") if 124 < write.due < 125 else write
        )
    )
    assert verdict.service.reaction_s == pytest.approx(BACK - INJECTED, abs=0.05)
    assert (verdict.service.outages, verdict.service.later_outages) == (1, 1)
    assert verdict.service.later_away_s == pytest.approx(1, abs=0.15)


def test_reads_that_fail_during_the_repair_are_counted() -> None:
    away = change(power_loss(), Read, lambda read: replace(read, ok=False) if 124 < read.due < 126 else read)
    service, usual = one(away).service, one(power_loss()).service
    assert (usual.later_failed_reads, usual.later_stale_reads, usual.later_reads_away_s) == (0, 0, 0)
    assert service.failed_reads == usual.failed_reads
    assert service.later_failed_reads == pytest.approx(20, abs=1)
    assert service.later_reads_away_s == pytest.approx(2, abs=0.15)
    figures = {figure.name: figure for figure in details(one(away))}
    assert figures["Reads failed / stale during the repair"].remark.endswith("s during the repair")


def test_a_beat_given_up_late_before_the_fault_is_not_the_faults() -> None:
    late = change(
        standby_fault(),
        Write,
        lambda write: replace(write, t=INJECTED + 0.1, outcome="indeterminate") if write.seq == 40 else write,
    )
    assert one(late).service.reaction_s is None


def test_reads_stale_for_long() -> None:
    # The standby VIP answers all the time, from a standby that stays where it was for ten seconds more.
    verdict = one(
        change(power_loss(), Read, lambda read: replace(read, seq=45, age=read.t - 105) if read.due < 117 else read)
    )
    assert verdict.service.read_reaction_s == pytest.approx(117 - INJECTED, abs=0.15)
    assert verdict.service.stale_reads == pytest.approx(120, abs=2)
    assert verdict.service.oldest_read_s == pytest.approx(12, abs=0.2)


def test_reads_that_stop_at_the_first_new_row_are_stale_too() -> None:
    stuck = change(
        power_loss(), Read, lambda read: replace(read, seq=130, age=read.t - 113.4) if read.due > 114.6 else read
    )
    verdict = one(stuck)
    assert verdict.service.read_reaction_s is None
    assert f"up-to-date reads through {VIP} never resumed" in verdict.problem


def test_the_worst_vip_counts() -> None:
    events = power_loss()
    second = [
        replace(event, vip="krogan2s2", seq=45) for event in events if isinstance(event, Read) and event.due < 116
    ]
    second += [replace(event, vip="krogan2s2") for event in events if isinstance(event, Read) and event.due >= 116]
    verdict = one([*events, *second])
    assert set(verdict.service.read_reactions) == {VIP, "krogan2s2"}
    assert verdict.service.read_reaction_s == verdict.service.read_reactions["krogan2s2"]


def test_a_vip_that_nobody_could_read_after_the_fault() -> None:
    verdict = one(change(power_loss(), Read, lambda read: None if read.due > INJECTED else read))
    assert not verdict.recovered


def test_of_a_planned_operation_the_longest_outage_counts_from_its_first_beat() -> None:
    """It goes on for 4 s while everything is served, takes writes away for a moment, and then for longer."""

    def served(write: Write) -> Write:
        away = 106 <= write.due < 106.3 or write.due >= 109
        return write if away or write.due < INJECTED else replace(write, outcome="acknowledged", t=write.due + 0.01)

    history = change(power_loss(), Write, served)
    away_s = BACK - 109
    assert one(history).service.reaction_s == pytest.approx(BACK - INJECTED, abs=0.05)
    verdict = one(change(history, TrialStarted, lambda start: replace(start, planned=True)))
    assert verdict.service.reaction_s == pytest.approx(away_s, abs=0.15)
    assert verdict.anatomy.at["first write"] == verdict.service.reaction_s
    assert verdict.anatomy.since_s == pytest.approx(109 - INJECTED, abs=0.15)
    assert verdict.anatomy.since_s + (verdict.anatomy.at["promoted"] or 0) == pytest.approx(7.98)


def test_a_read_from_before_an_outage_need_not_show_what_was_written_after_it() -> None:
    """Writes go on until 109, and reads are fresh until then."""

    def served(write: Write) -> Write:
        ours = INJECTED <= write.due < 109
        return replace(write, outcome="acknowledged", t=write.due + 0.01) if ours else write

    history = change(change(power_loss(), Write, served), TrialStarted, lambda start: replace(start, planned=True))
    history = change(history, Read, lambda read: replace(read, age=0.1) if read.due < 109 else read)
    assert one(history).service.read_reactions == {VIP: pytest.approx(BACK - 109, abs=0.5)}


def test_reads_of_a_planned_operation_count_in_the_same_way() -> None:
    def away_twice(read: Read) -> Read:
        return replace(read, ok=not (106 <= read.due < 106.5 or 110 <= read.due < 112))

    history = change(standby_fault(), Read, lambda read: away_twice(replace(read, ok=True, seq=9, age=0.1)))
    verdict = one(change(history, TrialStarted, lambda start: replace(start, planned=True)))
    assert verdict.service.read_reactions == {VIP: pytest.approx(2, abs=0.15)}
    assert verdict.service.read_reaction_s == verdict.service.read_reactions[VIP]


def test_what_was_refused_before_the_fault_is_not_its_outage_though_the_next_answer_came_after() -> None:
    started = next(event for event in power_loss() if isinstance(event, TrialStarted))
    before, after = INJECTED - 0.1, INJECTED + 0.1
    refused = Write(before, started.instance, 1, before, before, "refused")
    answered = Write(after, started.instance, 2, before, before, "acknowledged")
    assert caused(TrialRecord(started, writes=(refused, answered), injected=INJECTED)) == ()
    late = replace(refused, t=after)
    assert len(caused(TrialRecord(started, writes=(late, answered), injected=INJECTED))) == 1
