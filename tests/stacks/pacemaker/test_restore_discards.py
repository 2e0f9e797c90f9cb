"""Which WAL a restore saves, and what its plan tells the administrator who has to confirm it."""

import re
from dataclasses import replace

import pytest

from tests.refusals import raises_code
from tests.stacks.pacemaker.test_restore_method import BEHIND, DATA, DIVERGED, FORK, GIB, NODE
from tests.stacks.pacemaker.views import changed, plan_for
from tuchanka.base.errors import DeploymentError, RestoreRefused
from tuchanka.node.archive.contents import ArchiveSeen
from tuchanka.node.postgres.wal import Log
from tuchanka.node.postgres.written import Tail
from tuchanka.node.restore.facts import Capabilities, Room, Seen
from tuchanka.node.restore.method import choose_method
from tuchanka.node.restore.wording import explain_choice

FOREIGN = changed(DIVERGED, data=replace(DATA, system="8", timeline=3), history={2: FORK})
COPIED = changed(DIVERGED, tried=frozenset({"rewind"}))
SAME_TIMELINE = changed(DIVERGED, data=replace(DATA, timeline=2))
LATER_TIMELINE = changed(DIVERGED, data=replace(DATA, timeline=3))
COMMITS = Tail(2, 1000, last="2026-12-20 20:25:18")


@pytest.mark.parametrize(
    ("seen", "begins"),
    [
        pytest.param(DIVERGED, [FORK], id="from the fork"),
        pytest.param(changed(LATER_TIMELINE, history={2: FORK}), [FORK], id="from its own promotion"),
        pytest.param(changed(BEHIND, primary_system=""), [], id="none for a restart"),
        pytest.param(FOREIGN, ["0/0"], id="all of another database"),
        pytest.param(changed(SAME_TIMELINE, other_log=True), ["0/0"], id="all of another history"),
        pytest.param(changed(BEHIND, tried=frozenset({"restart"})), [], id="none that the primary has"),
    ],
)
def test_the_wal_that_only_this_copy_has_is_saved(seen: Seen, begins: list[str]):
    assert [step.wal.begin for step in plan_for((seen,), NODE, force=True) if step.wal] == begins


@pytest.mark.parametrize(
    ("seen", "method", "why"),
    [
        (FOREIGN, "base-backup", "shares no history with the primary's"),
        (changed(SAME_TIMELINE, other_log=True), "base-backup", "its WAL differs from the primary's"),
        (
            changed(SAME_TIMELINE, log=Log("0/7000000", end="0/7000040")),
            "base-backup",
            "which the primary has not reached",
        ),
        (SAME_TIMELINE, "restart", "the primary's history; [^;]* remain to be replayed"),
        (changed(BEHIND, primary_segments=None), "restart", "if the primary still has that WAL"),
        (LATER_TIMELINE, "base-backup", "shares no history with the primary's"),
        (changed(DIVERGED, segments=()), "base-backup", "where pg_rewind would begin"),
        (changed(DIVERGED, data=replace(DATA, timeline=2, state="shut down")), "restart", "to be replayed"),
        (changed(COPIED, archive=ArchiveSeen(backup="F", problem="is locked")), "base-backup", "archive is locked"),
        (DIVERGED, "rewind", "both have the WAL .*"),
    ],
)
def test_the_method_has_its_true_reason(seen: Seen, method: str, why: str):
    choice = choose_method(seen)
    assert choice.method == method
    assert re.search(f"{why}$", explain_choice(seen, choice))


@pytest.mark.parametrize(
    ("seen", "words"),
    [
        (COPIED, f"after {FORK}); the old data is kept until"),
        (changed(COPIED, tail=COMMITS), f"after {FORK}, with 2 transactions"),
        (changed(COPIED, data=None), "has no data to keep"),
        (changed(COPIED, kept=True), "is still kept"),
        (changed(COPIED, kept=True, room=Room(50 * GIB, 20 * GIB, 50 * GIB)), "is still kept"),
    ],
)
def test_a_base_backup_says_what_becomes_of_the_old_data(seen: Seen, words: str):
    (step,) = (step for step in plan_for((seen,), NODE, force=True) if step.action == "base-backup")
    assert words in step.text


@pytest.mark.parametrize(
    ("seen", "words"),
    [
        (changed(COPIED, primary=None), "to copy from;"),
        (changed(COPIED, primary=None, written="noon"), "last written at noon"),
        (LATER_TIMELINE, "the primary on 2, so it"),
        (changed(LATER_TIMELINE, tail=COMMITS), "and took 2 transactions"),
        (changed(COPIED, room=Room(1, 1, GIB)), "free disk space$"),
        (changed(COPIED, room=Room(1, 1, GIB, wal=GIB)), "of WAL arrives .* when the primary writes less$"),
    ],
)
def test_a_refusal_has_the_facts_that_are_known(seen: Seen, words: str):
    with pytest.raises((DeploymentError, RestoreRefused), match=words):
        plan_for((seen,), NODE, force=False)


@pytest.mark.parametrize("mode", ["standby", "maintenance"])
def test_no_data_is_replaced_on_a_node_that_would_not_start_it(mode: str):
    with raises_code(DeploymentError, "node-suspended", mode):
        plan_for((DIVERGED,), NODE, force=True, **{f"is_in_{mode}": True})
    with pytest.raises(DeploymentError, match=f"it is in {mode}"):
        plan_for((changed(DIVERGED, streaming=True, kept=True),), NODE, force=True, **{f"is_in_{mode}": True})
    assert not plan_for((changed(DIVERGED, streaming=True),), NODE, force=True, **{f"is_in_{mode}": True})


def test_a_rewind_needs_the_capability():
    promoted = changed(LATER_TIMELINE, history={2: FORK})
    for seen in (promoted, DIVERGED):
        choice = choose_method(seen, Capabilities(can_rewind=False))
        assert (choose_method(seen).method, choice.method) == ("rewind", "base-backup")
    assert explain_choice(seen, choice).endswith("only 'tuchanka restore' has the access that pg_rewind needs")


@pytest.mark.parametrize("seen", [DIVERGED, COPIED, changed(BEHIND, tried=frozenset({"restart"}))])
def test_only_a_restart_needs_no_administrator(seen: Seen):
    unattended = Capabilities(can_rewind=False, is_attended=False)
    assert plan_for((BEHIND,), NODE, force=False, capabilities=unattended)[0].action == "restart"
    with pytest.raises(RestoreRefused, match="an administrator must decide"):
        plan_for((seen,), NODE, force=False, capabilities=unattended)


def test_a_running_step_names_its_action_without_the_evidence():
    steps = {step.action: step for step in plan_for((changed(DIVERGED, tail=COMMITS),), NODE, force=False)}
    assert steps["rewind"].summary == "krogan2: rewind the data to tuchanka2b with pg_rewind"
    assert steps["rewind"].text.endswith(steps["rewind"].why)
    assert steps["start-cluster"].summary == f"start the cluster on {NODE}"


@pytest.mark.parametrize(
    ("seen", "actions"),
    [
        pytest.param(changed(LATER_TIMELINE, half_rewound=True), ["base-backup"], id="judged before its rewind"),
        pytest.param(changed(COPIED, log=Log("0/9000000")), ["save-wal", "base-backup"], id="a longer old timeline"),
        pytest.param(
            changed(DIVERGED, room=Room(1 << 20, 1)), ["save-wal", "rewind"], id="no space for the old data"
        ),
    ],
)
def test_a_failed_copy_beside_another_primary_needs_no_force(seen: Seen, actions: list[str]):
    steps = plan_for((seen,), NODE, force=False, stack_running=True, primaries=["krogan3"], failed=["krogan2"])
    assert [step.action for step in steps][: len(actions)] == actions


def test_the_plan_names_commits_that_a_publisher_may_not_send_again():
    source = replace(DIVERGED.source, origins=[{"id": 1, "name": "the subscription feed", "is_asynchronous": True}])
    seen = replace(COPIED, source=source, tail=replace(COMMITS, origins={1: 2}))
    texts = [step.text for step in plan_for((seen,), NODE, force=True)]
    assert "the publisher may not send 2 commits of the subscription feed again" in " ".join(texts)


ADOPTED = Capabilities(can_rewind=False, owns_instances=False)
STANDBY = changed(BEHIND, data=replace(DATA, state="in archive recovery"))


@pytest.mark.parametrize(
    ("seen", "force", "why"),
    [
        (STANDBY, False, ""),
        (STANDBY, True, "--force was given"),
        (BEHIND, False, "was not shut down"),
        (changed(BEHIND, data=replace(DATA, timeline=2, state="shut down")), False, "doesn't show where it ended"),
        (DIVERGED, False, "no account of tuchanka's"),
        (LATER_TIMELINE, False, "shares no history"),
    ],
)
@pytest.mark.parametrize("is_running", [True, False])
def test_an_adopted_copy_is_renamed_and_copied_unless_it_was_a_standby(
    seen: Seen, force: bool, why: str, is_running: bool
):
    steps = plan_for((seen,), NODE, force=force, capabilities=ADOPTED, stack_running=is_running)
    actions = [*bool(why) * ["base-backup"], "clean-up", *(not is_running) * ["start-cluster"]]
    assert ([step.action for step in steps], why in steps[0].why) == (actions, True)


def test_another_database_in_an_adopted_cluster_is_refused():
    with raises_code(RestoreRefused, "only-copy", "another system identifier"):
        plan_for((FOREIGN,), NODE, force=False, capabilities=ADOPTED)
