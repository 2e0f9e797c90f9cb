"""What tuchanka makes of a pair: its state in words, the cold start, the lint and the timeouts."""

import os
import subprocess
import time
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.refusals import raises_code
from tests.topologies import ASYNCHRONOUS, spell_out_example
from tuchanka.api.checking import check_topology
from tuchanka.base.errors import RestoreRefused
from tuchanka.cluster.health import describe_pairs
from tuchanka.cluster.state import Copy, InstanceState, TimeAlone
from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.node.pair.settings import PairFiles
from tuchanka.node.postgres.controldata import ControlData
from tuchanka.node.restore.pair_marks import Marks
from tuchanka.node.restore.ranking import Found
from tuchanka.stacks.pacemaker.observe import pairs
from tuchanka.stacks.pacemaker.observe.pairs import KeeperReport, judge_pair, read_keepers
from tuchanka.stacks.pacemaker.restore.cold_start import make_cold_plan
from tuchanka.stacks.pacemaker.timing import qdevice
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.stacks.pacemaker.timing.predict import fenced_when_paused_s, predict_lost_standby_s, predict_power_off
from tuchanka.topology.load import parse

TEXT = spell_out_example("pair")
FALLBACK, FENCE = (
    'synchronous = { fallback = true, max_wait = "10m", crash_failover = true }',
    "fencing = { commit_fence = true }",
)
TOPOLOGY = parse(TEXT, "pair.toml")
(CLUSTER,) = TOPOLOGY.clusters
A, B = "tuchanka2a", "tuchanka2b"
READY = KeeperReport(runs=True, complete=True, ticket=True)
PAIRED, SOLE, NEW = Marks(complete=True, known=True), Marks(sole=True, complete=True, known=True), Marks()


def instance(role: str, streams: str | None = "streaming") -> InstanceState:
    return InstanceState(
        "shop",
        (Copy(A, role, False, 1, "0/1", None, None, None), Copy(B, "standby", True, 1, "0/1", streams, None, 0)),
    )


@pytest.mark.parametrize(
    ("seen", "keepers", "mode", "words", "held_back"),
    [
        (instance("primary"), {A: READY, B: READY}, "synchronous", f"commits wait for {B}", ""),
        (instance("primary"), {A: READY, B: KeeperReport()}, "synchronous", f"{B} could not take over", B),
        (instance("primary"), {A: replace(READY, ticket=False), B: READY}, "synchronous", "not go on alone", ""),
        (instance("primary"), {A: replace(READY, sole_since=0)}, "alone", "since 1970-01-01 00:00:00 UTC", B),
        (instance("primary", None), {A: READY}, "waiting", f"they wait for {B}", ""),
        (instance("stopped"), {B: READY}, "waiting", f"waiting for {A}, which may have", B),
        (instance("stopped"), {A: KeeperReport()}, "waiting", f"waiting for {B}, which may have", A),
        (instance("stopped"), {A: KeeperReport(5), B: READY}, "waiting", "has the only complete copy", B),
        (instance("stopped"), {B: replace(READY, sole_since=5)}, "waiting", f"the promotion of {B}", ""),
    ],
)
def test_the_state_is_told_in_words(
    seen: InstanceState, keepers: dict[str, KeeperReport], mode: str, words: str, held_back: str
):
    pair = judge_pair(seen, keepers)
    assert (pair.mode, pair.held_back) == (mode, held_back)
    assert words in pair.says


def test_a_crash_recovery_is_not_blamed_on_the_standby():
    primary, standby = instance("primary", None).copies
    recovering = replace(primary, in_recovery=None, replaying=f"{1:08X}{5:016X}")
    pair = judge_pair(InstanceState("shop", (recovering, standby)), {A: READY, B: READY})
    assert (pair.says, pair.hint) == (f"is waiting for the crash recovery on {A}", "")


def test_a_keeper_that_does_not_run_leaves_only_its_mark():
    shown = {"pair a": "17", "pair b": '-\n{"complete": true, "ticket": true, "why": ""}', "pair c": ""}
    assert read_keepers(shown) == {"a": KeeperReport(17), "b": READY}


def test_the_time_alone_adds_up_from_the_keepers_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    files = PairFiles("krogan2", str(tmp_path), str(tmp_path))
    monkeypatch.setattr(pairs, "PairFiles", lambda _: files)
    copy = LocalCopy(str(tmp_path), files)

    def read_time_alone() -> TimeAlone:
        ((heading, script),) = pairs.list_sections(CLUSTER, A).items()
        shown = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False).stdout
        return read_keepers({heading: shown.strip()})["krogan2"].time_alone

    assert read_time_alone() == TimeAlone(0)
    for hours in (1, 2, 4):
        copy.set_sole(sole=False)
        copy.set_sole(sole=True)
        os.utime(files.sole, (0, time.time() - 3600 * hours))
    alone = read_time_alone()
    assert (alone.total_s // 3600, alone.last_s // 3600, alone.ended > 0) == (7, 2, True)


@pytest.mark.parametrize(
    ("nodes", "total"),
    [((A, B), "150 s in all; last for 12 s, until 1970-01-01 00:01 UTC"), ((A,), "at least 75 s in all")],
)
def test_status_tells_the_time_alone(nodes: tuple[str, ...], total: str):
    pair = judge_pair(instance("primary"), dict.fromkeys(nodes, replace(READY, time_alone=TimeAlone(75, 12, 60))))
    state = SimpleNamespace(instances=[replace(instance("primary"), pair=pair)], running=True, known=True)
    assert [*describe_pairs(state)][-1] == f"shop ran alone for {total}"


def plan(a: Found, b: Found):
    return make_cold_plan(CLUSTER, {("krogan2", A): a, ("krogan2", B): b})


def at(position: str, marks: Marks) -> Found:
    return Found(ControlData("shut down", 1, position), marks=marks, written="2027-01-31 09:00:00 UTC")


@pytest.mark.parametrize(
    ("a", "b", "best"),
    [
        (at("0/9", PAIRED), at("0/5", SOLE), B),
        (at("0/5", PAIRED), at("0/9", PAIRED), B),
        (Found(away=True), at("0/5", SOLE), B),
        (Found(marks=Marks(known=True)), at("0/5", PAIRED), B),
        (at("0/5", NEW), at("0/5", NEW), A),
    ],
    ids=["the mark before the WAL", "more WAL", "sole without its peer", "a paired copy is lost", "a new pair"],
)
def test_a_cold_start_without_a_loss(a: Found, b: Found, best: str):
    cold = plan(a, b)
    assert (cold.best, cold.losses) == ({"krogan2": best}, {})


@pytest.mark.parametrize(("position", "start"), [("0/9", (B,)), ("0/5", (A, B))])
def test_a_copy_with_more_wal_than_the_sole_copy_is_rewound_before_it_starts(position: str, start: tuple[str, ...]):
    assert plan(at(position, PAIRED), at("0/5", SOLE)).start == start


@pytest.mark.parametrize(
    "a",
    [Found(away=True), Found(marks=Marks(sole=True, known=True)), Found()],
    ids=["unreachable", "the sole copy's data is gone", "reinstalled"],
)
def test_a_cold_start_that_may_lose_commits_is_refused_and_names_them(a: Found):
    with raises_code(
        RestoreRefused, "start-would-lose-commits", rf"{A} .* after WAL position 0/5 \(written at 2027.* --force"
    ):
        plan(a, at("0/5", PAIRED)).refuse_losses(CLUSTER.name)


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        (FALLBACK, ASYNCHRONOUS, "requires every instance to be a synchronous pair"),
        ("witness = true", "witness = false", "two nodes with a witness"),
        ("fallback = true", "fallback = true, count = 2", "a pair has one standby"),
        ("[network]", "[helpers]\nstock = true\n[network]", "with first aid"),
        ("witness = true", 'witness = true\nstack = "patroni"', "Patroni always waits"),
    ],
)
def test_the_lint_refuses_what_the_protocol_does_not_cover(old: str, new: str, words: str):
    findings = check_topology(parse(TEXT.replace(old, new), "pair.toml"))
    assert any(words in str(finding) for finding in findings if finding.severity == "error")


@pytest.mark.parametrize("stack", ["pacemaker", "patroni"])
def test_check_says_how_long_commits_block(stack: str):
    (finding,) = check_topology(parse(TEXT.replace(FENCE, f'stack = "{stack}"'), "pair.toml"))
    assert f"under {stack.capitalize()}, commits block for about" in str(finding)


def test_steady_is_short_for_a_pair_and_keeps_the_tolerated_pause_for_every_cluster():
    pair = timing_of(TOPOLOGY, CLUSTER)
    assert predict_power_off(pair).seconds < 7
    assert predict_lost_standby_s(pair) < 6
    assert pair.qdevice_sync_timeout_ms >= pair.consensus_ms + 500  # the nodes may report so far apart
    other = parse(TEXT.replace(FALLBACK, ASYNCHRONOUS).replace(FENCE, ""), "pair.toml")
    asynchronous = timing_of(other, other.clusters[0])
    assert fenced_when_paused_s(pair) == fenced_when_paused_s(asynchronous) == 4
    assert qdevice.tolerated_pause_ms(asynchronous) == 4000


def test_a_deployment_keeps_the_timeouts_that_it_was_made_with():
    made = {"token_ms": 3000, "consensus_ms": 3600, "qdevice_sync_timeout_ms": 4000}
    assert timing_of(replace(TOPOLOGY, profile_was=made), CLUSTER).token_ms == 3000
