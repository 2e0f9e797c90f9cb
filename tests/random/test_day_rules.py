"""The pure parts of the search for bad days: what is drawn, which advice is followed, and which loss is accepted."""

import subprocess
from datetime import datetime
from pathlib import Path

import pytest

from tests.random.days.advice import choose_command
from tests.random.days.day import DAMAGE
from tests.random.days.history import FAULTS, LONG_HOLE_BYTES, PROBES, REACTIONS, Damage, draw_history
from tests.random.days.ledger import ARCHIVE, Commit, Ledger
from tests.random.mortal import Wrong
from tests.random.test_days import DAYS
from tests.real.lab import NODES

A, B = NODES
OLD, FIRST, SECOND = "000000010000000000000001", "000000020000000000000001", "000000020000000000000002"
START = f"start c, with i from {B} (timeline 2 up to 0/10): commits that only other nodes have are lost"
FORCED = f"{START}; promoting {B} loses every commit after WAL position 0/10"
PITR = "this discards everything that was written after 2027-01-01 {} UTC"
GAP = "this discards everything after WAL position {}, where the archive has a gap"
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


def test_the_sample_keeps_its_faults() -> None:
    """After a change of the weights, choose the seeds of ``SAMPLE`` anew."""
    faults = [fault for history in DAYS for fault in history.faults]
    assert {f"{fault.kind} {fault.target}" for fault in faults} >= {*FAULTS} - {"mistake latest", "crash primary"}
    assert {fault.reaction for fault in faults} == {*REACTIONS}
    damages = {(fault.damage.kind, fault.damage.length >= LONG_HOLE_BYTES) for fault in faults if fault.damage}
    assert damages >= {("flip", False), ("zero", True), ("cut", False)}


def test_many_days_damage_the_unsent_wal_of_a_primary() -> None:
    faults = [fault for seed in range(1, 301) for fault in draw_history(seed).faults if fault.target == "primary"]
    assert sum(fault.damage.is_in_tail for fault in faults if fault.damage) >= 300 / 5


@pytest.mark.parametrize(
    ("damage", "expected"),
    [
        (Damage("flip", 0.5), {OLD: b"abcdefgh", FIRST: b"abcdefg\xe8", SECOND: b"abcdefgh"}),
        (Damage("zero", 0.5, 4), {OLD: b"abcdefgh", FIRST: b"abcdef\0\0", SECOND: b"\0\0cdefgh"}),
        (Damage("zero", 0.9, 99), {OLD: b"abcdefgh", FIRST: bytes(8), SECOND: bytes(8)}),
        (Damage("cut", 0.25), {OLD: b"abcdefgh", FIRST: b"abc", SECOND: b"abcdefgh"}),
    ],
)
def test_damage_hits_its_place_on_the_latest_timeline(tmp_path: Path, damage: Damage, expected: dict[str, bytes]):
    for name in expected:
        (tmp_path / name).write_bytes(b"abcdefgh")
    position, length = damage.locate(8, 24)
    subprocess.run(["perl", "-e", DAMAGE, tmp_path, "8", damage.kind, str(position), str(length)], check=True)
    assert {name: (tmp_path / name).read_bytes() for name in expected} == expected


def test_a_damaged_copy_holds_only_the_commits_before_the_damage() -> None:
    ledger = make_ledger(A, B)
    ledger.remove_holder(A, 0x20)
    ledger.remove_holder(B, 0x1F)
    assert ledger.owed[0].holders == {A}


@pytest.mark.parametrize(
    ("text", "holder"),
    [(FORCED, A), (PITR.format("11:59:59.5"), B), (TOTAL_LOSS, "reports"), (GAP.format("0/10"), ARCHIVE)],
)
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
        (GAP.format("0/20"), ARCHIVE),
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
