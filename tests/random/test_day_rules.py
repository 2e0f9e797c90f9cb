"""The pure parts of the search for bad days: what is drawn, which advice is followed, and which loss is accepted."""

from datetime import datetime

import pytest

from tests.random.days.advice import choose_command
from tests.random.days.history import FAULTS, PROBES, draw_history
from tests.random.days.ledger import ARCHIVE, Commit, Ledger
from tests.random.mortal import Wrong
from tests.real.lab import NODES

A, B = NODES
START = f"start c, with i from {B} (timeline 2 up to 0/10): commits that only other nodes have are lost"
FORCED = f"{START}; promoting {B} loses every commit after WAL position 0/10"
PITR = "this discards everything that was written after 2027-01-01 {} UTC"
TOTAL_LOSS = "this discards all changes that are not in the archive"


def make_ledger(*holders: str) -> Ledger:
    ledger = Ledger()
    ledger.owed.append(Commit(1, (2, 0x20), datetime.fromisoformat("2027-01-01 12:00:00"), {*holders}))
    return ledger


def test_the_histories_have_every_fault_and_probe() -> None:
    histories = [*map(draw_history, range(1, 301))]
    assert {f"{fault.kind} {fault.target}" for history in histories for fault in history.faults} == {*FAULTS}
    assert {history.probe.program for history in histories if history.probe} == {*PROBES}
    assert {(len(history.faults), bool(history.probe or history.interruption)) for history in histories} == {
        (2, True),
        (3, True),
    }


def test_the_fixed_seeds_keep_their_histories() -> None:
    assert [fault.kind for fault in draw_history(72).faults] == ["promotion", "power-cut"]
    assert [fault.kind for fault in draw_history(217).faults] == ["power-cut", "breakdown", "power-cut"]


@pytest.mark.parametrize(("text", "holder"), [(FORCED, A), (PITR.format("11:59:59.5"), B), (TOTAL_LOSS, "reports")])
def test_an_announced_loss_is_accepted(text: str, holder: str) -> None:
    ledger = make_ledger(holder)
    ledger.accept([text], ())
    assert ledger.check((), ()) == [1]


@pytest.mark.parametrize(
    ("text", "holder"),
    [
        (START, A),
        (FORCED, B),
        (FORCED.replace("0/10", "0/20"), A),
        (PITR.format("12:00:00"), A),
        (TOTAL_LOSS, ARCHIVE),
        (TOTAL_LOSS, A),
    ],
)
def test_any_other_loss_is_wrong(text: str, holder: str) -> None:
    ledger = make_ledger(holder)
    ledger.accept([text], ())
    with pytest.raises(Wrong, match="no confirmation"):
        ledger.check((), ())


def test_a_confirmation_expires_when_the_instance_serves() -> None:
    ledger = make_ledger(A)
    ledger.accept([FORCED], ())
    ledger.check([1], ())
    with pytest.raises(Wrong, match="no confirmation"):
        ledger.check((), ())


def test_the_copy_with_a_lost_commit_is_overwritten_only_by_force() -> None:
    ledger = make_ledger(A)
    ledger.accept([FORCED], [B])
    with pytest.raises(Wrong, match="overwritten unasked"):
        ledger.check((), [A])
    ledger.accept([], [A])
    assert not ledger.check((), [A])


def test_only_an_error_leads_to_force() -> None:
    plain, forced = ("restore", "c"), ("restore", "c", "--force")
    assert choose_command([plain], "run 'tuchanka restore c --force --lab /x'", plain) == forced
    assert choose_command([plain], "save its data directory first, then use --force", plain) == forced
    assert choose_command([plain], "--force does not help", plain) == plain
    assert choose_command([plain, plain], "run 'tuchanka status'", plain) is None
