"""What one node does after its boot, by what its peer shows and by what an administrator does meanwhile."""

from pathlib import Path

import pytest

from tests.stacks.pacemaker.fake_node import DIVERGED, HALF_REWOUND, LAGGING, PRIMARY, Copy, FakeNode
from tuchanka.base.runner import Completed
from tuchanka.node.pair.marks import Marks
from tuchanka.node.restore.node_command import main
from tuchanka.node.restore.on_boot import COLD_START_S, FAILOVER_S, REACHED, SEEN_S
from tuchanka.node.restore.pair_marks import KEEPER

SHOW = ["start shown", "stop shown"]
RECOVER = ["start server", "stop server"]
JOIN = ["start corosync", "start pacemaker"]
RESTART = [*JOIN, "forget-score", "clean-up"]
CRASHED = Copy(timeline=2)
SOLE = Marks(sole=True, complete=True, known=True)
BEHIND, AHEAD, NEWER_TIMELINE = "2:1:7", f"2:{1 << 30}:7", "3:1:7"
"""What a peer of the first release shows."""
Output = pytest.CaptureFixture[str]


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeNode:
    node = FakeNode(tmp_path, monkeypatch)
    node.configure(rejoins=False)
    return node


def boot(node: FakeNode) -> int:
    return main(["--on-boot"], node.save_settings())


def show_copy(node: FakeNode, shown: str) -> None:
    """Let the peer show a copy, and hold the session which says that it has ranked this node's copy."""
    node.peer, node.answers["pg_stat_activity where usename"] = shown, Completed(0, f"ranked-{PRIMARY}", "")


@pytest.mark.parametrize("has_run_by_hand", [False, True])
def test_a_node_restarts_beside_a_primary_without_showing_its_copy(node: FakeNode, has_run_by_hand: bool):
    node.units, node.marks = {"shown"}, Marks(complete=True, known=True, has_unrecorded_run=has_run_by_hand)
    node.when("sh -s mount", lambda: node.effects.append("inspect"))
    assert (boot(node), node.count_commands(f"{KEEPER[-1]} krogan2 record")) == (0, has_run_by_hand)
    assert node.effects == ["stop shown", "inspect", *RESTART]


def test_no_data_is_discarded_without_an_administrator(node: FakeNode, capsys: Output):
    node.copy = DIVERGED
    assert (boot(node), node.effects) == (0, [])
    assert "waiting for an administrator" in capsys.readouterr().out


def test_a_node_that_is_in_its_cluster_is_left_alone(node: FakeNode):
    node.copy, node.units = HALF_REWOUND, {"corosync"}
    assert (boot(node), node.effects) == (0, [])


@pytest.mark.parametrize(
    ("change", "effects"),
    [({"units": {"corosync"}}, ["start shown"]), ({"peer": "primary"}, [*SHOW, *RESTART])],
    ids=["this node", "the peer"],
)
def test_the_wait_ends_when_an_administrator_starts_a_node(
    node: FakeNode, change: dict[str, object], effects: list[str]
):
    node.peer = "off"
    node.when(5, **change)
    assert (boot(node), node.effects, node.now < 6) == (0, effects, True)


@pytest.mark.parametrize(("copy", "recovery"), [(LAGGING, []), (CRASHED, RECOVER)], ids=["a standby", "a primary"])
def test_a_cluster_without_a_primary_gets_recovered_data_after_a_failovers_time(
    node: FakeNode, copy: Copy, recovery: list[str], capsys: Output
):
    node.copy, node.peer = copy, "standby"
    assert (boot(node), node.effects) == (0, [*recovery, *JOIN])
    assert node.now == pytest.approx(FAILOVER_S, abs=1.5)
    assert "joining the cluster, which has no primary" in capsys.readouterr().out


def test_a_sole_copy_is_recovered_before_it_starts_the_cluster(node: FakeNode, capsys: Output):
    node.copy, node.peer, node.marks = CRASHED, "standby", SOLE
    assert (boot(node), node.effects) == (0, [*RECOVER, "start pacemaker"])
    assert "this node was running alone" in capsys.readouterr().out


def test_a_stale_copy_never_joins_a_cluster_without_a_primary(node: FakeNode):
    show_copy(node, NEWER_TIMELINE)
    assert (boot(node), node.effects) == (3, SHOW)
    assert node.now == pytest.approx(COLD_START_S, abs=1.5)


def test_the_configuration_of_a_shown_copy_needs_no_second_test(node: FakeNode):
    node.copy, node.peer = DIVERGED, "off"
    node.configure(rejoins=True)
    node.when(1, peer="primary")
    assert (boot(node), "rewind" in node.effects) == (0, True)
    assert node.count_commands("start_trial_server") == 0


@pytest.mark.parametrize(
    ("shown", "is_member", "effects", "seconds"),
    [
        (BEHIND, True, [*JOIN, "start-agreed"], 0),
        (BEHIND, False, [*JOIN, "start-agreed"], 2 * SEEN_S),
        (AHEAD, True, [*JOIN, "start-agreed"], 0),
        ("1:1:7", False, ["start pacemaker", "start-agreed"], 0),
    ],
    ids=["a follower", "a late follower", "a leader", "a stale peer"],
)
def test_pacemaker_starts_when_the_peers_that_take_part_are_members(
    node: FakeNode, shown: str, is_member: bool, effects: list[str], seconds: float, capsys: Output
):
    show_copy(node, shown)
    node.answers["quorumtool -l"] = Completed(0, is_member * PRIMARY, "")
    assert (boot(node), node.effects) == (0, [*SHOW, *effects])
    assert node.now == pytest.approx(seconds, abs=0.5)
    assert "goes first" in capsys.readouterr().out


@pytest.mark.parametrize(("ends_s", "shown_s"), [(1, 1), (100, SEEN_S)])
def test_a_copy_is_shown_until_a_peer_without_a_session_has_stopped_showing(
    node: FakeNode, ends_s: float, shown_s: float
):
    node.peer = BEHIND
    node.when(ends_s, answers={f"-c SHOW {REACHED}$": Completed(2, "", "")})
    assert boot(node) == 0
    assert node.times["stop shown"] == pytest.approx(shown_s, abs=0.5)
