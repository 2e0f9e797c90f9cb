"""Where a pair's marks and data disagree, nothing is started or discarded without --force."""

import re
from dataclasses import replace

import pytest

from tests.conftest import ROOT
from tests.refusals import raises_code
from tests.stacks.pacemaker.test_restore_plan import LOST
from tuchanka.base.errors import RestoreRefused
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.controldata import ControlData
from tuchanka.node.postgres.wal import NO_LOG
from tuchanka.node.postgres.written import Tail
from tuchanka.node.restore.pair_marks import choose_epoch, parse_marks
from tuchanka.node.restore.plan import check_copy
from tuchanka.node.restore.ranking import Found
from tuchanka.stacks.pacemaker.restore.cold_start import make_cold_plan
from tuchanka.topology.load import parse

(CLUSTER,) = parse((ROOT / "examples/pair.toml").read_text(), "pair.toml").clusters
A, B = "tuchanka2a", "tuchanka2b"
STANDBY = Marks(complete=True, known=True, epoch=4, watched_timeline=0)
PRIMARY = replace(STANDBY, watched_timeline=1)
ALONE, CLAIMED = replace(PRIMARY, sole=True), replace(STANDBY, sole=True)
UNDATED = parse_marks('{"sole": false, "complete": true, "known": true}')


def at(
    last: str | None, marks: Marks, *, timeline: int = 1, position: str = "0/1", system: str = "7", **more: object
):
    return Found(
        ControlData("shut down", timeline, position, system), replace(NO_LOG, last=last), marks=marks, **more
    )


DISPUTES = {
    "reverted machine": (at("0/5", ALONE), at("0/5", replace(STANDBY, epoch=5)), "epoch 5, against 4"),
    "reverted to an earlier release": (at("0/9", replace(UNDATED, sole=True)), at("0/5", STANDBY), "against 0"),
    "reverted data disk": (at("0/5", ALONE), at("0/9", STANDBY), "timeline 1 up to 0/9"),
    "reverted by one record": (at("0/3", CLAIMED, position="0/5"), at("0/5", STANDBY), "no failover"),
    "promoted by hand": (at("0/9", ALONE), at("0/5", STANDBY, timeline=2), "timeline 2 up to 0/5"),
    "promoted to the same timeline": (at("0/9", ALONE, common="a"), at("0/5", STANDBY, common="b"), "no failover"),
    "both wrote the timeline": (at("0/5", ALONE), at("0/9", PRIMARY), "no failover"),
    "the peer wrote another timeline": (at("0/9", CLAIMED), at("0/5", PRIMARY, timeline=2), "no failover"),
    "both undated": (at("0/5", replace(UNDATED, sole=True)), at("0/9", UNDATED), "no failover"),
    "both sole": (at("0/9", ALONE), at("0/5", ALONE, timeline=2), "running alone, too"),
    "both sole, one by force": (at("0/9", ALONE), at("0/5", replace(ALONE, epoch=1004)), "epoch 1004"),
}
AGREEMENTS = {
    "the standby is behind": (at("0/9", ALONE), at("0/5", STANDBY)),
    "the standby has replayed the last record": (at("0/5", ALONE), at("0/5", STANDBY, position="0/9")),
    "only one hash is known": (at("0/9", ALONE), at("0/5", STANDBY, common="a")),
    "the control file is ahead": (at("0/3", ALONE, position="0/9"), at("0/5", STANDBY)),
    "the same WAL": (at("0/5", ALONE, common="a"), at("0/5", STANDBY, common="a")),
    "the end of the WAL is unknown": (at(None, ALONE, common="a"), at("0/5", STANDBY)),
    "before the promotion": (at("0/5", CLAIMED), at("0/9", PRIMARY)),
    "after the promotion": (at("0/5", replace(ALONE, watched_timeline=2), timeline=2), at("0/9", PRIMARY)),
    "the later epoch's data was replaced": (at("0/9", ALONE), at("0/5", replace(STANDBY, epoch=5, complete=False))),
    "the standby has no data": (at("0/5", ALONE), Found(marks=replace(STANDBY, epoch=5, complete=False))),
    "another database": (at("0/5", ALONE), at("0/9", replace(STANDBY, complete=False), system="8")),
    "promoted beside the primary": (at("0/5", ALONE), at("0/9", STANDBY, timeline=2, stray=True)),
}


@pytest.mark.parametrize(("sole", "other"), [(A, B), (B, A)])
@pytest.mark.parametrize("case", DISPUTES)
def test_a_contradicted_mark_is_refused_and_force_promotes_the_other_copy(case: str, sole: str, other: str):
    marked, newer, words = DISPUTES[case]
    cold = make_cold_plan(CLUSTER, {("krogan2", sole): marked, ("krogan2", other): newer})
    assert (cold.best, cold.rankings["krogan2"].is_disputed) == ({"krogan2": other}, True)
    assert "every acknowledged commit" not in cold.rankings["krogan2"].why
    with raises_code(
        RestoreRefused,
        "start-would-lose-commits",
        f"{sole} was running alone, but {other} .*{words}.*compare.*--force",
    ):
        cold.refuse_losses(CLUSTER.name)


@pytest.mark.parametrize("case", AGREEMENTS)
def test_a_mark_that_fits_the_data_needs_no_question(case: str):
    marked, other = AGREEMENTS[case]
    cold = make_cold_plan(CLUSTER, {("krogan2", B): marked, ("krogan2", A): other})
    assert (cold.best, cold.losses, cold.rankings["krogan2"].is_disputed) == ({"krogan2": B}, {}, False)
    cold.rankings["krogan2"].refuse_doubt(CLUSTER.name)


@pytest.mark.parametrize(
    ("own", "other", "is_forced", "epoch"),
    [(4, 5, False, 5), (5, 4, True, 1005), (None, 5, True, 0), (0, None, True, 0)],
)
def test_a_declared_mark_is_not_older_than_any_other(
    own: int | None, other: int | None, *, is_forced: bool, epoch: int
):
    assert choose_epoch({A: Marks(epoch=own), B: Marks(epoch=other)}, A, is_forced=is_forced) == epoch


def test_a_copy_with_one_more_record_is_not_level():
    found = {("krogan2", A): at("0/3", STANDBY, position="0/5"), ("krogan2", B): at("0/5", PRIMARY)}
    assert make_cold_plan(CLUSTER, found).best == {"krogan2": B}


@pytest.mark.parametrize(("timeline", "losses"), [(1, []), (2, ["krogan2"])])
def test_a_copy_that_never_caught_up_leads_only_with_all_wal(timeline: int, losses: list[str]):
    new = at("0/9", replace(STANDBY, complete=False), timeline=timeline)
    assert [*make_cold_plan(CLUSTER, {("krogan2", A): new, ("krogan2", B): at("0/5", PRIMARY)}).losses] == losses


def with_tail(marks: Marks, tail: Tail):
    return replace(LOST, copy=replace(LOST.copy, marks=marks), tail=tail)


@pytest.mark.parametrize("tail", [Tail(commits=1), Tail(cut=True)])
@pytest.mark.parametrize("marks", [ALONE, STANDBY, replace(UNDATED, sole=True), Marks()])
def test_only_force_discards_commits_that_may_have_been_acknowledged(marks: Marks, tail: Tail):
    with raises_code(
        RestoreRefused, "only-copy", "was running alone" if marks.sole else "may have been acknowledged"
    ):
        check_copy(with_tail(marks, tail), force=False)
    check_copy(with_tail(marks, tail), force=True)


@pytest.mark.parametrize(("marks", "tail"), [(PRIMARY, Tail(3, again=1)), (UNDATED, Tail(3)), (ALONE, Tail())])
def test_wal_without_acknowledged_commits_is_discarded(marks: Marks, tail: Tail):
    assert check_copy(with_tail(marks, tail), force=False) is None


FAR = {"last": "1A2/5F000028", "written": "2027-01-31 09:00:00 UTC"}


@pytest.mark.parametrize(
    "copies",
    [
        *(case[:2] for case in DISPUTES.values()),
        (at("0/5", ALONE), at(marks=STANDBY, timeline=12, **FAR)),
        (Found(), at(marks=STANDBY, **FAR)),
        (at("0/5", STANDBY, common="a"), at(marks=STANDBY, common="b", **FAR)),
    ],
)
def test_a_refusal_has_at_most_300_characters(copies: tuple[Found, Found]):
    cold = make_cold_plan(CLUSTER, {("krogan2", A): copies[0], ("krogan2", B): copies[1]})
    with pytest.raises(RestoreRefused) as refused:
        cold.rankings["krogan2"].refuse_doubt(CLUSTER.name)
    assert len(f"tuchanka: error: {refused.value}") <= 300


def test_a_sole_copy_with_an_unreadable_control_file_is_lost():
    cold = make_cold_plan(CLUSTER, {("krogan2", A): Found(marks=ALONE), ("krogan2", B): at("0/5", PRIMARY)})
    assert re.fullmatch(f"krogan2: {A} no longer has its data; .* position 0/5", cold.losses["krogan2"])


@pytest.mark.parametrize(("timeline", "loss"), [(1, "after WAL position 0/9"), (2, f"since {B} was promoted")])
def test_the_loss_begins_where_the_histories_have_parted(timeline: int, loss: str):
    found = {("krogan2", A): Found(away=True), ("krogan2", B): at("0/9", PRIMARY, timeline=timeline)}
    assert loss in make_cold_plan(CLUSTER, found).rankings["krogan2"].loss
