"""What a node does while no primary serves, by what its peer tells and by what an administrator does meanwhile."""

import json
from dataclasses import asdict, replace
from pathlib import Path

import pytest

from tests.stacks.pacemaker.fake_node import DIVERGED, HALF_REWOUND, LAGGING, NODE, PRIMARY, Copy, FakeNode
from tests.stacks.pacemaker.test_pair_marks import AGREEMENTS, DISPUTES
from tuchanka.base.errors import CommandFailed
from tuchanka.base.runner import Completed, Runner
from tuchanka.node.archive.paths import CONF, SECOND
from tuchanka.node.archive.pgbackrest import Unavailable
from tuchanka.node.archive.repositories import get_repository
from tuchanka.node.common import files
from tuchanka.node.common.text import read_text
from tuchanka.node.pair.election import Role
from tuchanka.node.pair.marks import Marks
from tuchanka.node.postgres.controldata import ControlData, position_text
from tuchanka.node.postgres.pages import WAL_LOST
from tuchanka.node.postgres.wal import Log
from tuchanka.node.rejoin import exchange, state, successors
from tuchanka.node.rejoin.decision import (
    ASIDE_S,
    BOOTING_S,
    MEET_S,
    SEEN_S,
    SILENT_S,
    STALLED_S,
    NodeFacts,
    PeerFacts,
    State,
    decide,
)
from tuchanka.node.rejoin.exchange import Announcement, match_copies, parse_announcement
from tuchanka.node.rejoin.limits import Record
from tuchanka.node.rejoin.report import parse_report
from tuchanka.node.restore.pair_marks import KEEPER
from tuchanka.node.restore.ranking import Found

RECOVER = ["start server", "stop server"]
JOIN = ["start corosync", "start pacemaker"]
ASIDE = ["start corosync", "stop corosync"]
RESTART = [*JOIN, "forget-score", "clean-up"]
CRASHED = Copy(timeline=2)
STANDBY = Marks(complete=True, known=True)
SOLE = replace(STANDBY, sole=True)
Output = pytest.CaptureFixture[str]


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeNode:
    node = FakeNode(tmp_path, monkeypatch)
    node.configure(rejoins=False)
    return node


@pytest.fixture
def archive(node: FakeNode, monkeypatch: pytest.MonkeyPatch) -> dict[str, int]:
    """Map each repository that answers to its newest timeline."""

    async def read_newest(machine: Runner, instance: str) -> int:
        if (name := get_repository(machine).name) not in newest:
            raise Unavailable(f"no route to the archive of {instance}")
        return newest[name]

    newest = {"first": 2, "second": 2}
    node.configure(instances=(replace(node.settings.instances[0], is_archived=True),))
    node.answers["^ls .*pgbackrest"] = Completed(0, SECOND.locate(CONF), "")
    monkeypatch.setattr(successors, "_read_newest", read_newest)
    return newest


def boot(node: FakeNode) -> int:
    return node.restore("--on-boot")


def make_copy(ahead: int = 0, *, timeline: int = 2, system: str = "7", common: str = "same") -> Found:
    position = position_text(LAGGING.reached + ahead)
    return Found(ControlData("shut down", timeline, position, system), Log(position), common=common)


def make_role(*, sole: bool = False, primary: bool = False) -> Role:
    return Role(sole, primary, 2, complete=True, known=True, data=1, epoch=0, receiver_port=0)


def find_best(node: FakeNode) -> str:
    (script,) = [step.stdin for step in node.provider.steps if "--update" in step.stdin]
    return next(name for name in (NODE, PRIMARY) if f"--node {name} --name master-krogan2 --update" in script)


@pytest.mark.parametrize("has_run_by_hand", [False, True])
def test_a_node_restarts_beside_a_primary(node: FakeNode, has_run_by_hand: bool):
    node.marks = replace(STANDBY, has_unrecorded_run=has_run_by_hand)
    assert (boot(node), node.count_commands(f"{KEEPER[-1]} krogan2 record")) == (0, has_run_by_hand)
    assert node.effects == RESTART


def test_no_data_is_discarded_without_an_administrator(node: FakeNode, capsys: Output):
    node.copy = DIVERGED
    assert (boot(node), node.effects, Path(files.REPORT).exists()) == (0, [], False)
    assert "waiting for an administrator" in capsys.readouterr().out


def test_a_failed_start_at_boot_is_left_to_systemd(node: FakeNode):
    node.answers["^touch"] = CommandFailed(NODE, "touch", 1, "no")
    assert (boot(node), state.read_record()) == (3, Record())


def test_a_node_that_is_in_its_cluster_is_left_alone(node: FakeNode):
    node.copy, node.units = HALF_REWOUND, {"corosync", "pacemaker"}
    assert (boot(node), node.effects) == (0, [])


@pytest.mark.parametrize(
    ("change", "effects"),
    [({"units": {"pacemaker"}}, ["start corosync"]), ({"peer": "primary"}, [*ASIDE, *RESTART])],
    ids=["this node", "the peer"],
)
def test_a_waiting_node_runs_no_server_until_an_administrator_starts_a_node(
    node: FakeNode, change: dict[str, object], effects: list[str], capsys: Output
):
    node.peer, node.answers["^stat"] = "off", Completed(0, "1 today", "")
    node.when(500, **change)
    assert (boot(node), node.effects, node.now < 503) == (0, effects, True)
    assert capsys.readouterr().out.count(f"waiting for {PRIMARY}, which may have newer data; if it is lost") == 1
    assert node.count_commands("--rmgr=XLOG") <= 2


def test_a_copy_that_changes_while_the_node_waits_is_inspected_again(node: FakeNode):
    node.peer, node.peer_copy, node.answers["^stat"] = "off", make_copy(8), Completed(0, "1 today", "")
    node.when(5, copy=replace(LAGGING, reached=LAGGING.reached + 16), answers={"^stat": Completed(0, "1 later", "")})
    node.when(10, peer="waiting")
    assert (boot(node), find_best(node)) == (0, NODE)


@pytest.mark.parametrize(("ahead", "best"), [(-8, NODE), (0, PRIMARY), (8, PRIMARY)])
def test_the_nodes_start_together_with_the_newest_copy(node: FakeNode, ahead: int, best: str):
    node.peer, node.peer_copy, node.marks = "waiting", make_copy(ahead), None
    assert (boot(node), node.effects, find_best(node), node.now < 1) == (0, [*JOIN, "start-agreed"], best, True)
    (announcement,) = node.announced  # the peer's hash needs no second round
    assert announcement["krogan2"]["hashed_at"] == LAGGING.reached + min(ahead, 0)
    assert node.closed == [exchange.GROUP]


@pytest.mark.parametrize(
    ("has_commit_fence", "recovery"), [(False, RECOVER), (True, ["start pair-keeper", "start standby"])]
)
def test_only_the_extended_agent_gets_a_crashed_primary(node: FakeNode, has_commit_fence: bool, recovery: list[str]):
    node.configure(rejoins=True, has_commit_fence=has_commit_fence)
    node.copy, node.peer, node.peer_copy = CRASHED, "waiting", replace(make_copy(), marks=STANDBY)
    node.marks = replace(STANDBY, has_unrecorded_run=True)
    node.when("start .*pacemaker", is_promoted=True)
    assert (node.heal(), node.effects[:-2]) == (0, ["start corosync", *recovery, "start pacemaker"])
    commands = "\n".join(step.what for step in node.provider.steps)
    assert commands.index("krogan2 record") < commands.index("standby.signal") < commands.index("qdevice pacemaker")


@pytest.mark.parametrize("peer_copy", [make_copy(common="other"), make_copy(timeline=3, system="8")])
def test_a_node_that_refuses_to_start_keeps_telling_its_peer(node: FakeNode, peer_copy: Found):
    node.configure(rejoins=True)
    node.peer, node.peer_copy = "waiting", peer_copy
    node.when(20, peer="off")
    node.when(100, node.announced.clear)
    node.when(120, peer="primary")
    assert (node.heal(), node.effects, bool(node.announced)) == (3, ["start corosync", "stop corosync"], True)
    assert "either node may have the only copy" in state.read_record().refusal


@pytest.mark.parametrize("timeline", [2, 3], ids=["behind", "stale"])
def test_the_peer_of_a_sole_copy_steps_aside_until_the_primary_serves(node: FakeNode, timeline: int):
    peer_copy = replace(make_copy(8, timeline=timeline), marks=SOLE)
    node.peer, node.peer_copy, node.marks, node.peer_role = "waiting", peer_copy, STANDBY, make_role(sole=True)
    node.when(2, peer="standby")
    node.when(20, peer="primary")
    assert (boot(node), node.effects) == (0, [*ASIDE, *RESTART])
    assert node.times["stop corosync"] == pytest.approx(2 + SEEN_S, abs=0.5)


def test_a_node_steps_aside_before_it_rebuilds_its_copy(node: FakeNode):
    node.configure(rejoins=True)
    node.peer, node.copy = "off", DIVERGED
    node.when(5, peer="primary", flags="A,NV,NMW")
    node.when(8, flags="A,V,NMW")
    assert (node.heal(), node.effects[:3], "rewind" in node.effects) == (0, [*ASIDE, "save-wal"], True)
    assert node.times["stop corosync"] == pytest.approx(8, abs=0.5), "the primary has no quorum without this node"


def test_a_node_whose_probes_fail_steps_aside(node: FakeNode):
    node.peer = "off"
    node.when(5, peer="standby", answers={"^df": CommandFailed(NODE, "df", 1, "hangs")})
    node.when(20, peer="primary", answers={})
    assert (boot(node), node.effects, node.times["stop corosync"] < 6 + MEET_S) == (0, [*ASIDE, *RESTART], True)


@pytest.mark.parametrize(
    ("marks", "role", "flags", "seconds"),
    [
        (None, None, "A,V,NMW", SEEN_S + ASIDE_S),
        (None, None, "A,NV,NMW", MEET_S),
        (SOLE, None, "A,V,NMW", 2 * MEET_S + ASIDE_S),
        (SOLE, make_role(), "A,V,NMW", 0),
        (STANDBY, make_role(), "A,V,NMW", 0),
        (STANDBY, make_role(sole=True), "A,NV,NMW", MEET_S),
    ],
    ids=["no pair", "no pair and no witness", "no keeper", "a sole copy", "an equal copy", "no own vote"],
)
def test_a_cluster_without_a_primary_is_joined_as_soon_as_it_is_known_to_wait(
    node: FakeNode, marks: Marks | None, role: Role | None, flags: str, seconds: float
):
    node.copy, node.peer, node.marks, node.peer_role, node.flags = CRASHED, "standby", marks, role, flags
    effects = [*ASIDE * (seconds > ASIDE_S), "start corosync", *RECOVER, "start pacemaker"]
    assert (boot(node), node.effects, node.now) == (0, effects, pytest.approx(seconds, abs=2))


@pytest.mark.parametrize("role", [make_role(sole=True), make_role(primary=True)])
def test_not_even_a_sole_copy_joins_a_peer_that_is_taking_over(node: FakeNode, role: Role, capsys: Output):
    node.peer, node.marks, node.peer_role = "standby", SOLE, role
    node.when(STALLED_S - 5, capsys.readouterr)
    node.when(STALLED_S + 5, lambda: reports.append(capsys.readouterr().out))
    node.when(900, units={"pacemaker"})
    reports: list[str] = []
    assert (boot(node), {*node.effects}, capsys.readouterr().out) == (0, {*ASIDE}, "")
    assert f"still replaying WAL, run 'tuchanka restore {node.settings.cluster}' (state: stalled" in reports[0]


def test_a_command_gets_no_node_that_runs_corosync_alone(node: FakeNode):
    node.configure(rejoins=True)
    node.peer = "off"
    node.when(5, Path(files.PAUSED).touch)
    assert (node.heal(), node.effects) == (0, ASIDE)


def test_a_half_restored_copy_tells_its_peer_that_it_yields(node: FakeNode):
    node.configure(rejoins=True)
    node.peer, node.copy, node.marks, node.peer_role = "off", HALF_REWOUND, STANDBY, make_role(sole=True)
    node.when(100, lambda: reports.append(read_text(files.REPORT)), peer="standby")
    node.when(110, peer="primary")
    reports: list[str] = []
    assert (node.heal(), node.effects[:2], "basebackup" in node.effects) == (0, ASIDE, True)
    assert (node.announced[-1], parse_report(reports[0]).state) == ({NODE: {"krogan2": asdict(STANDBY)}}, "no-data")


@pytest.mark.parametrize("epoch", [2, 3])
def test_a_sole_copy_starts_at_once_beside_a_half_restored_copy_of_no_later_epoch(
    node: FakeNode, archive: dict[str, int], epoch: int
):
    archive.clear()
    node.peer, node.marks, node.peer_rebuilds = "waiting", replace(SOLE, epoch=2), Marks(epoch=epoch)
    node.when(900, units={"pacemaker"})
    assert (boot(node), "start pacemaker" in node.effects, node.now < 1) == (0, epoch == 2, epoch == 2)


@pytest.mark.parametrize(("peer", "seconds"), [("off", SILENT_S), ("booting", BOOTING_S)])
def test_a_sole_copy_starts_without_its_peer(node: FakeNode, peer: str, seconds: float):
    node.peer, node.marks = peer, SOLE
    assert (boot(node), node.effects, seconds <= node.now < seconds + 2) == (0, JOIN, True)


@pytest.mark.parametrize("has_later_pages", [False, True])
def test_a_sole_copy_with_a_hole_in_its_wal_starts_only_if_no_page_follows(node: FakeNode, has_later_pages: bool):
    node.copy, node.peer, node.marks = CRASHED, "off", SOLE
    node.answers["--rmgr=XLOG"] = Completed(0, "read_wal: broken 0/5000148 0/50001C0 0/5008000\n", "")
    node.answers["python3 check krogan2"] = Completed(WAL_LOST * has_later_pages, "", "")
    boot(node)
    assert ("start pacemaker" in node.effects) != has_later_pages


def test_a_sole_copy_does_not_start_beside_a_server_whose_role_is_unknown(node: FakeNode, capsys: Output):
    node.peer, node.marks = "off", SOLE
    node.answers["replication=true"] = Completed(2, "", "FATAL: password authentication failed")
    node.when(900, units={"pacemaker"})
    assert (boot(node), node.effects) == (0, ["start corosync"])
    assert "check UDP port 5405" in capsys.readouterr().out


def test_a_sole_copy_learns_of_a_forced_start_from_the_archive(node: FakeNode, archive: dict[str, int]):
    node.configure(rejoins=True)
    node.peer, node.marks, archive["second"] = "off", SOLE, 19
    del archive["first"]
    node.when(30, archive.clear)
    node.when(900, peer="primary")
    assert (node.heal(), "start pacemaker" in node.effects) == (3, False)
    assert "the archive shows that another copy was promoted" in read_text(files.REPORT)


@pytest.mark.parametrize("silent", [["first", "second"], ["second"]], ids=" and ".join)
def test_a_sole_copy_starts_alone_only_after_each_repository_has_answered(
    node: FakeNode, archive: dict[str, int], silent: list[str], capsys: Output
):
    node.peer, node.marks = "off", SOLE
    for name in silent:
        del archive[name]
    node.when(500, lambda: archive.update(first=2, second=2))
    assert (boot(node), node.effects, node.now) == (0, JOIN, pytest.approx(500 + SILENT_S, abs=2))
    assert f"run 'tuchanka restore {node.settings.cluster}' (state: awaiting-archive" in capsys.readouterr().out


@pytest.mark.parametrize(("peer", "seconds"), [("off", 20), ("standby", 20), ("booting", 0)])
def test_corosync_starts_only_when_no_peer_can_be_fencing_the_node(node: FakeNode, peer: str, seconds: float):
    node.configure(rejoins=True, fenced_s=20)
    node.peer = peer
    node.when(25, peer="primary")
    assert (node.heal(), node.times["start corosync"]) == (0, pytest.approx(seconds, abs=1))


def test_a_copy_whose_wal_is_unreadable_is_not_announced(node: FakeNode):
    node.peer, node.peer_copy = "waiting", make_copy(-8)
    node.answers["--rmgr=XLOG"] = Completed(0, "pg_waldump: error: could not read from file", "")
    node.when(50, answers={})
    assert (boot(node), find_best(node), min(node.times.values()) >= 50) == (0, NODE, True)


def decide_between(copies: dict[str, Found]) -> dict[str, tuple[State, str]]:
    decisions = {}
    for name, peer in ([*copies], [*copies][::-1]):
        own = NodeFacts(name, "prod", {"shop": PRIMARY}, units=frozenset({"corosync"}), pairs=frozenset({"shop"}))
        facts = PeerFacts({"shop": "closed"}, {"shop": copies[peer]})
        decision = decide(replace(own, copies={"shop": copies[name]}), {peer: facts}, Record())
        decisions[name] = decision.state, decision.reason
    return decisions


@pytest.mark.parametrize("case", DISPUTES)
def test_neither_node_starts_with_a_contradicted_sole_copy(case: str):
    ((outcome, reason),) = {*decide_between(dict(zip((NODE, PRIMARY), DISPUTES[case][:2], strict=True))).values()}
    assert (outcome, "was running alone, but" in reason) == (State.REFUSED, True)


@pytest.mark.parametrize("case", ["the standby is behind", "the same WAL", "before the promotion"])
def test_both_nodes_let_a_sole_copy_go_first(case: str):
    decisions = decide_between(dict(zip((NODE, PRIMARY), AGREEMENTS[case], strict=True)))
    assert decisions[NODE][0] is State.STARTING
    assert all(f"{NODE} goes first" in reason for _, reason in decisions.values())


def test_a_node_without_copies_starts_its_cluster_software():
    own = NodeFacts("a", "prod", {}, units=frozenset({"corosync"}))
    assert decide(own, {}, Record()).state is State.STARTING


def test_two_primaries_are_left_to_an_administrator():
    peers = dict.fromkeys("bc", PeerFacts({"shop": "primary"}))
    decision = decide(NodeFacts("a", "prod", {"shop": "a"}), peers, Record())
    assert (decision.state, "two primaries, b and c" in decision.reason) == (State.REFUSED, True)


def test_copies_are_matched_only_by_hashes_of_the_same_wal_and_by_one_history():
    end, forks = LAGGING.reached, ({"1": "0/10"}, {"1": "0/20"})
    assert not match_copies({"a": Announcement(make_copy(), {}, end), "b": Announcement(make_copy(8), {}, end + 8)})
    for history, kinds in zip(forks, (1, 2), strict=True):
        copies = {"a": Announcement(make_copy(), forks[0]), "b": Announcement(make_copy(timeline=3), history)}
        assert len({copy.common for copy in match_copies(copies).values()}) == kinds


def test_an_announcement_of_a_later_release_is_read():
    announcement = Announcement(replace(make_copy(), marks=SOLE), {"1": "0/10"}, 7)
    values = json.loads(json.dumps(asdict(announcement)))
    values["copy"]["marks"]["later"] = values["copy"]["later"] = values["later"] = 1
    assert parse_announcement(values) == replace(
        announcement, copy=replace(announcement.copy, log=Log(announcement.copy.log.last, []))
    )
