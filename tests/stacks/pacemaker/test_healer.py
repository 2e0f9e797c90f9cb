"""What the automatic rejoin starts, discards and reports, from its timer's call to its exit status."""

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.stacks.pacemaker.fake_node import DIVERGED, HALF_REWOUND, LAGGING, NODE, Copy, FakeNode
from tuchanka.base.errors import CommandFailed
from tuchanka.base.runner import Completed
from tuchanka.node.common import files
from tuchanka.node.common.text import read_text, replace_text
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.controldata import ControlData, position_text
from tuchanka.node.postgres.wal import Log
from tuchanka.node.rejoin import observer, state
from tuchanka.node.rejoin.decision import (
    GIVEN_UP_S,
    GRACE_S,
    LONGEST_START_PAUSE_S,
    SEALED_S,
    UNKNOWN_S,
    NodeFacts,
    PeerFacts,
    State,
    decide,
    keeps_seals,
)
from tuchanka.node.rejoin.healer import RUN_S
from tuchanka.node.rejoin.limits import MAX_STARTS, Record
from tuchanka.node.rejoin.report import parse_report
from tuchanka.node.restore.ranking import Found

JOIN = ["start corosync", "start pacemaker", "forget-score", "clean-up"]
DAMAGE, LAST_WORDS = "journalctl .*--priority=err", "^journalctl -t"
SOLE = Marks(sole=True, complete=True, known=True)
FAILS = CommandFailed(NODE, "a program", 1, "the disk is full")
MAINTENANCE = """\
<cib><configuration><crm_config><nvpair name="maintenance-mode" value="on"/></crm_config></configuration></cib>"""


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeNode:
    return FakeNode(tmp_path, monkeypatch)


def stop_by_hand() -> None:
    Path(files.WANTED).unlink()


def describe_report() -> str:
    report = parse_report(read_text(files.REPORT))
    return f"{'waiting' if report.needs_administrator else 'working'} {report.text}"


def check_waiting(node: FakeNode, reason: str, effects: tuple[str, ...] = ()) -> None:
    """Assert that the node asks for an administrator after only these effects."""
    assert node.heal() == 3
    report = describe_report()
    assert report.startswith("waiting ")
    assert reason in report
    assert node.effects == [*effects]


@pytest.mark.parametrize(
    ("copy", "effects", "record"),
    [
        (LAGGING, JOIN, Record(starts=1)),
        (DIVERGED, ["save-wal", "keep-copy", "rewind", *JOIN, "drop-old"], Record(starts=1)),
        (HALF_REWOUND, ["basebackup", *JOIN, "drop-old"], Record(starts=1, begun_copies=1, has_copied=True)),
    ],
    ids=["restart", "rewind", "base backup"],
)
def test_a_booted_node_rejoins_at_once_by_the_cheapest_method(
    node: FakeNode, copy: Copy, effects: list[str], record: Record
):
    node.copy = copy
    replace_text(files.HEALTHY_SINCE, str(time.monotonic() - 86400))
    assert (node.heal(), node.effects) == (0, effects)
    assert (state.read_record(), read_text(files.REPORT), node.now < 1) == (record, "", True)


@pytest.mark.parametrize(("is_promoted", "effects", "prepared"), [(False, [], ""), (True, ["grant"], "4711")])
def test_a_working_node_forgets_its_refusal_and_prepares_its_primary_for_rewinds(
    node: FakeNode, is_promoted: bool, effects: list[str], prepared: str
):
    node.join_cluster()
    node.is_promoted = is_promoted
    state.write_record(Record(refusal="was reverted"))
    assert (node.heal(), node.effects, state.read_record()) == (0, effects, Record())
    assert Path(files.PREPARED).read_text() == prepared


@pytest.mark.parametrize("failures", [0, 1])
def test_only_the_old_data_of_an_own_interrupted_attempt_is_deleted(node: FakeNode, failures: int):
    node.join_cluster()
    Path(node.settings.instances[0].paths.old).mkdir()
    state.write_record(Record(failures=failures))
    assert (node.heal(), node.effects) == (0, failures * ["drop-old"])


@pytest.mark.parametrize("progress", ["none", "recovery", "failover"])
def test_pacemaker_gets_time_for_a_repair_while_there_is_progress(node: FakeNode, progress: str):
    node.join_cluster(cure="clean-up")
    if progress == "recovery":
        node.answers["server=.*\n"] = lambda: Completed(0, f"startup {min(node.now, 20):.0f}\n", "")
    if progress == "failover":
        node.peer = "standby"
        node.when(20, peer="primary")
    node.when(GRACE_S + 10, cure="")
    assert node.heal() == 0
    assert bool(node.effects) == (progress == "none")
    assert node.count_commands("crm_mon") < GRACE_S / 2


@pytest.mark.parametrize(
    ("nodes", "stops"),
    [(2, ["stop pacemaker", "stop corosync", "start corosync"]), (3, ["stop pacemaker"])],
    ids=["pair", "three"],
)
def test_a_broken_standby_is_restored_and_a_larger_cluster_keeps_its_vote(
    node: FakeNode, nodes: int, stops: list[str]
):
    node.configure(nodes=nodes)
    node.join_cluster(cure="clean-up")
    assert (node.heal(), node.effects) == (0, [*stops, *JOIN[1:]])


@pytest.mark.parametrize(
    ("hold", "reason"),
    [
        (lambda _: stop_by_hand(), "stopped there by a command"),
        (lambda _: state.write_record(Record(refusal="was reverted")), "was reverted"),
        (lambda _: Path(files.RECORD).write_text("{"), "is damaged"),
    ],
)
def test_a_hold_is_reported_at_once(node: FakeNode, hold: Callable[[FakeNode], None], reason: str):
    node.join_cluster(cure="clean-up")
    hold(node)
    check_waiting(node, reason)
    assert node.now < 1


def test_a_failed_disk_is_not_written_again(node: FakeNode):
    Path(files.STORAGE_FAILED).touch()
    check_waiting(node, "its storage has failed a write")


def test_damage_is_not_overwritten_even_after_the_journal_is_lost(node: FakeNode):
    node.answers[DAMAGE] = Completed(0, "PANIC: invalid page in block 7\n", "")
    for _ in range(2):
        check_waiting(node, "has reported damage (PANIC: invalid page in block 7)")
        node.answers = {}


def test_damage_is_recorded_while_pacemaker_repairs_and_forgotten_with_health(node: FakeNode):
    node.join_cluster(cure="clean-up")
    node.answers[DAMAGE], seen = Completed(0, "PANIC: invalid page in block 7\n", ""), []
    node.when(2, lambda: seen.append(read_text(files.DAMAGE)), cure="")
    assert (node.heal(), "invalid page" in seen[0], Path(files.DAMAGE).exists()) == (0, True, False)


def read_report_at(node: FakeNode, second: float, **changes: object) -> list[str]:
    reports: list[str] = []
    node.when(second, lambda: reports.append(describe_report()), **changes)
    return reports


def test_a_full_disk_is_named_and_waited_out_without_a_new_copy(node: FakeNode):
    Path(files.STORAGE_FAILED).touch()
    node.answers["^df .*pg_wal"] = Completed(0, "Avail\n4096\n", "")
    reports = read_report_at(node, 900, answers={})
    assert (node.heal(), node.effects, node.now < 910, state.read_record()) == (0, JOIN, True, Record(starts=1))
    assert reports[0].startswith("waiting the disk of /")
    assert reports[0].endswith(
        "is full; free disk space; the node then continues (state: disk-full; owner: the rejoin)"
    )


@pytest.mark.parametrize("probe", ["list-units", DAMAGE, "then echo yes"])
@pytest.mark.parametrize(("seconds", "word"), [(20, "working"), (UNKNOWN_S + 20, "waiting")])
def test_nothing_is_done_while_a_probe_fails(node: FakeNode, probe: str, seconds: float, word: str):
    node.answers[probe] = FAILS
    reports = read_report_at(node, seconds, answers={})
    assert (node.heal(), node.effects, min(node.times.values()) >= seconds) == (0, JOIN, True)
    assert reports[0].startswith(f"{word} 'a program'")


@pytest.mark.parametrize(
    "answers",
    [{"awk -v stopped": Completed(2, "", "")}, {"--rmgr=XLOG": Completed(0, "pg_waldump was killed", "")}],
    ids=["the count", "the scan"],
)
def test_a_failed_pg_waldump_does_not_pass_for_no_commits(node: FakeNode, answers: dict[str, Completed]):
    node.copy, node.marks, node.answers = DIVERGED, SOLE, answers
    check_waiting(node, "an unknown number of transactions")


def test_an_interrupted_inspection_does_not_pass_for_lost_data(node: FakeNode):
    node.answers["@@control"] = Completed(137, "@@control\n", "")
    reports = read_report_at(node, 20, answers={})
    assert (node.heal(), node.effects, "was interrupted" in reports[0]) == (0, JOIN, True)


def test_a_standby_that_streams_without_accepting_logins_works(node: FakeNode):
    node.join_cluster()
    node.answers["crm_mon"] = Completed(0, "@@stack\nactive\nactive\n@@sql krogan2\n\n@@title krogan2\n77\n", "")
    assert (node.heal(), node.effects, node.now < 1) == (0, [], True)


def test_the_report_of_a_suspension_ends_with_the_suspension(node: FakeNode):
    node.join_cluster(cure="clean-up")
    node.cib.write_text(MAINTENANCE)
    reports = read_report_at(node, 100)
    node.when(101, node.cib.unlink, cure="")
    assert (node.heal(), node.effects, node.now < 103, read_text(files.REPORT)) == (0, [], True, "")
    assert reports[0].startswith("waiting the cluster is in maintenance; undo that")


def test_a_standalone_node_is_left_alone(node: FakeNode):
    node.units = {"standalone", "server"}
    stop_by_hand()
    check_waiting(node, "run 'tuchanka up tuchanka2' (state: standalone; owner: an administrator)")


def test_a_server_that_was_started_by_hand_is_left_alone(node: FakeNode):
    node.units = {"server"}
    check_waiting(node, "is running outside the cluster")


def test_the_servers_of_an_interrupted_attempt_are_stopped(node: FakeNode):
    node.units = {"standby"}
    assert (node.heal(), node.effects) == (0, ["stop standby", *JOIN])


def test_commits_that_may_have_been_acknowledged_are_not_discarded(node: FakeNode):
    node.copy, node.answers["awk -v stopped"] = DIVERGED, Completed(0, "1|1|0|||2027-01-31 09:00:00|\n", "")
    check_waiting(node, "1 transaction with 1 row")


def test_a_refusal_to_discard_the_only_copy_outlasts_the_peer(node: FakeNode):
    node.copy, node.marks = Copy(timeline=3), SOLE
    check_waiting(node, "may have the only copy")
    node.peer = "off"
    check_waiting(node, "may have the only copy")


@pytest.mark.parametrize("record", [Record(has_copied=True), Record(begun_copies=2)])
def test_a_second_full_copy_needs_an_administrator(node: FakeNode, record: Record):
    node.copy = HALF_REWOUND
    state.write_record(record)
    check_waiting(node, "another full copy")


@pytest.mark.parametrize(
    ("copy", "peer", "failures", "moment"),
    [
        (LAGGING, "primary", 1, 5),
        (LAGGING, "primary", 0, "SHOW transaction_read_only"),
        (HALF_REWOUND, "primary", 0, "IDENTIFY_SYSTEM"),
    ],
    ids=["in the pause", "before the plan", "during the plan"],
)
def test_a_stop_by_hand_is_obeyed_until_the_first_change(
    node: FakeNode, copy: Copy, peer: str, failures: int, moment: float | str
):
    node.copy, node.peer = copy, peer
    state.write_record(Record(failures=failures))
    node.when(moment, stop_by_hand)
    check_waiting(node, "stopped there by a command")
    assert state.read_record() == Record(failures=failures)


@pytest.mark.parametrize(("failures", "pause_s"), [(1, 10), (2, 30), (5, 300), (50, 600)])
def test_an_attempt_after_a_failure_follows_a_pause(
    node: FakeNode, failures: int, pause_s: float, capsys: pytest.CaptureFixture[str]
):
    state.write_record(Record(failures=failures, last_error="no route"))
    assert (node.heal(), node.effects) == (0, JOIN)
    assert node.times["start corosync"] == pytest.approx(pause_s, abs=1)
    assert f"pausing for {pause_s} s: no route" in capsys.readouterr().err


def test_a_node_that_keeps_failing_raises_the_alarm_and_never_gives_up(node: FakeNode):
    node.answers["^touch"] = FAILS
    reports = read_report_at(node, 1500, answers={})
    assert (node.heal(), node.effects, state.read_record()) == (0, JOIN, Record(starts=1))
    assert reports[0].startswith("waiting pausing for 600 s: 'a program'")


def test_a_node_that_keeps_leaving_stays_out_while_its_peer_serves(node: FakeNode):
    state.write_record(Record(starts=MAX_STARTS))
    check_waiting(node, f"rejoined {MAX_STARTS} times")


def test_beyond_its_limits_a_node_still_starts_a_cluster_that_is_down(node: FakeNode):
    node.peer, node.marks = "off", SOLE
    state.write_record(Record(starts=MAX_STARTS))
    node.when("start .*pacemaker", is_promoted=True)
    assert (node.heal(), node.times["start corosync"]) == (0, pytest.approx(LONGEST_START_PAUSE_S, abs=5))


@pytest.mark.parametrize(
    ("error", "is_copied"),
    [("requested timeline 8 is not a child of this server's history", True), ("anything else", False)],
)
def test_a_standby_is_copied_only_on_evidence_against_its_data(
    node: FakeNode, error: str, is_copied: bool, capsys: pytest.CaptureFixture[str]
):
    node.cure, node.answers[LAST_WORDS] = (
        "basebackup",
        Completed(0, f"FATAL:  {error}\nLOG:  starting PostgreSQL", ""),
    )
    node.when(600, cure="")
    assert (node.heal(), "basebackup" in node.effects) == (0, is_copied)
    assert is_copied or f"does not stream after a restart: {error}" in capsys.readouterr().err


def test_a_cut_network_counts_as_no_failure_and_starts_nothing_that_could_fence(node: FakeNode):
    node.is_member = False
    node.when(400, is_member=True)
    assert (node.heal(), state.read_record(), node.times["start pacemaker"] >= 400) == (0, Record(starts=1), True)


def test_a_node_without_usable_data_starts_no_cluster(node: FakeNode):
    node.peer, node.copy = "off", HALF_REWOUND
    check_waiting(node, "has no usable data")
    assert state.read_record() == Record()


def test_a_sole_copy_starts_the_cluster_as_a_recorded_attempt(node: FakeNode):
    node.peer, node.marks = "off", SOLE
    node.when("start .*pacemaker", is_promoted=True)
    assert (node.heal(), state.read_record()) == (0, Record(starts=1))
    assert node.effects == ["start corosync", "start pacemaker", "grant"]


def test_no_server_is_started_on_data_that_is_still_being_copied(node: FakeNode):
    node.peer, node.marks, node.work_ends = "off", SOLE, 20
    node.when("start .*pacemaker", is_promoted=True)
    assert (node.heal(), min(node.times.values()) >= 20) == (0, True)


def test_a_node_joins_only_after_its_peers_have_fenced_it(node: FakeNode):
    node.configure(fenced_s=20)
    assert (node.heal(), node.effects, node.times["start corosync"] >= 20) == (0, JOIN, True)


@pytest.mark.parametrize(
    ("answers", "first"),
    [
        ({}, ["start pair-keeper", "start standby"]),
        ({"systemd-run": Completed(1, "", "no memory")}, ["start pair-keeper", "start standby"]),
        ({"grep .*primary_conninfo": Completed(1, "", "")}, []),
    ],
    ids=["a plain standby", "a failed start", "a copied primary_conninfo"],
)
def test_a_pairs_standby_starts_before_pacemaker_once_the_peer_runs_alone(
    node: FakeNode, answers: dict[str, Completed], first: list[str], capsys: pytest.CaptureFixture[str]
):
    node.configure(has_commit_fence=True, fenced_s=20)
    node.answers = {**answers, "SHOW synchronous_standby_names": Completed(0, f"off\n{NODE}", "")}
    node.when(5, answers=answers)
    assert (node.heal(), node.effects) == (0, [*first, *JOIN])
    assert all(5 <= second < 6 for second in node.times.values())
    assert ("left to Pacemaker" in capsys.readouterr().err) == ("systemd-run" in answers)


@pytest.mark.parametrize("reason", ["never started", "paused", "manual"])
def test_the_node_is_not_even_inspected_when_it_is_not_the_rejoins_turn(node: FakeNode, reason: str):
    if reason == "never started":
        stop_by_hand()
        Path(files.KEPT).rmdir()
    if reason == "paused":
        Path(files.PAUSED).touch()
    node.configure(rejoins=reason != "manual")
    assert (node.heal(), node.provider.steps) == (0, [])
    assert node.now == pytest.approx(0 if reason == "manual" else RUN_S, abs=3)


def test_a_pause_does_not_interrupt_an_attempt(node: FakeNode):
    node.copy = DIVERGED
    node.when("prune", Path(files.PAUSED).touch)
    assert (node.heal(), node.effects[-1]) == (0, "drop-old")


@pytest.mark.parametrize(
    ("has_failed", "has_server", "expected"),
    [(True, False, State.RESTORING), (True, True, State.REPAIRING), (False, False, State.REPAIRING)],
)
def test_a_copy_that_pacemaker_has_given_up_is_restored_soon(has_failed: bool, has_server: bool, expected: State):
    units = frozenset({"corosync", "pacemaker"})
    own = NodeFacts(
        "pg1", "prod", {"shop": "pg1"}, idle_s=GIVEN_UP_S, units=units, has_failed=has_failed, has_server=has_server
    )
    assert decide(own, {"pg2": PeerFacts({"shop": "primary"})}, Record()).state is expected


def test_a_sealed_server_is_killed_before_its_data_is_restored(node: FakeNode):
    def drop() -> str:
        node.effects.append("drop the seal")
        mark.unlink()
        return ""

    mark = Path(f"{files.SEALED}krogan2")
    mark.parent.mkdir(exist_ok=True)
    mark.touch()
    node.answers["seal drop"] = drop
    assert (node.heal(), node.effects) == (0, ["drop the seal", *JOIN])


def meet_after_an_outage(node: FakeNode, *, is_primary: bool, lag: int = 0x100) -> None:
    """Let a sealed node meet its sealed peer, whose WAL is so many bytes behind a primary's."""

    def note(effect: str) -> str:
        node.effects.append(effect)
        return ""

    Path(f"{files.SEALED}krogan2").parent.mkdir(exist_ok=True)
    Path(f"{files.SEALED}krogan2").touch()
    node.configure(has_commit_fence=True)
    node.copy = Copy(state="in production" if is_primary else "in archive recovery")
    position = position_text(node.copy.reached + (-lag if is_primary else lag))
    data = ControlData("in archive recovery" if is_primary else "in production", 1, position, "7")
    node.marks, node.peer = Marks(complete=True, known=True), "waiting"
    node.peer_copy = Found(data, Log(position), common="same", marks=node.marks, is_sealed_primary=not is_primary)
    steps = {"seal serve": "serve", "await_primary": "await", "SEALED_RESUMED": "drop"}
    node.answers |= {pattern: partial(note, effect) for pattern, effect in steps.items()}
    node.when("start-agreed", Path(f"{files.SEALED}krogan2").unlink, is_promoted=True)


@pytest.mark.parametrize(
    ("is_primary", "lag", "steps"), [(True, 0x100, ["serve"]), (False, 0x100, ["await"]), (True, -0x1000, [])]
)
def test_a_sealed_primary_that_goes_first_resumes_before_either_pacemaker_starts(
    node: FakeNode, is_primary: bool, lag: int, steps: list[str]
):
    meet_after_an_outage(node, is_primary=is_primary, lag=lag)
    assert node.heal() == 0
    assert node.effects[: len(steps) + 3] == ["start corosync", "start pair-keeper", *steps, "start pacemaker"]


def test_all_wal_is_read_when_a_sealed_server_has_ended(node: FakeNode, monkeypatch: pytest.MonkeyPatch):
    meet_after_an_outage(node, is_primary=True)
    monkeypatch.setattr(observer, "inspect_candidate", inspect := AsyncMock(wraps=observer.inspect_candidate))
    node.answers |= {"stat -Lc": Completed(0, "unchanged", ""), "pwdx.*then echo yes": Completed(0, "yes", "")}
    node.peer = "off"
    node.when(3, partial(node.answers.pop, "pwdx.*then echo yes"))
    node.when(6, peer="waiting")
    assert node.heal() == 0
    assert [call.kwargs["is_sealed"] for call in inspect.call_args_list] == [True, False]


def test_a_resumed_primary_does_not_outlast_a_failed_start_of_pacemaker(node: FakeNode):
    meet_after_an_outage(node, is_primary=True)
    node.answers["systemctl start .*pacemaker"] = FAILS
    node.when("SEALED_RESUMED", Path(f"{files.SEALED}krogan2").unlink, is_promoted=True)
    node.heal()
    assert node.effects[2:5] == ["serve", "start pacemaker", "drop"]


def test_a_moment_without_corosync_does_not_delay_the_start(node: FakeNode):
    meet_after_an_outage(node, is_primary=True)
    node.answers["quorumtool -s$"] = ""
    node.when(0.2, partial(node.answers.pop, "quorumtool -s$"))
    assert node.heal() == 0
    assert node.times["start pacemaker"] < 1


def test_a_seal_lasts_only_for_a_limited_wait_of_the_rejoin():
    assert keeps_seals(State.AWAITING_PEERS, SEALED_S - 1)
    assert not keeps_seals(State.AWAITING_PEERS, SEALED_S)
    assert {state.value.owner for state in State if keeps_seals(state, 0)} == {"the rejoin", "Pacemaker"}
