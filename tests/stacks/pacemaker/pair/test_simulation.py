"""Random schedules keep the invariants, every single fault ends in time, and the simulation finds a broken keeper."""

import inspect
import re

import pytest

from tests.stacks.pacemaker.pair.simulation.corosync import Client
from tests.stacks.pacemaker.pair.simulation.host import Disk, SimulatedHost
from tests.stacks.pacemaker.pair.simulation.node import Node
from tests.stacks.pacemaker.pair.simulation.postgres import Sessions
from tests.stacks.pacemaker.pair.simulation.progress import list_limits
from tests.stacks.pacemaker.pair.simulation.schedules import Schedule, Step, draw_schedule, run_schedule, search
from tests.stacks.pacemaker.pair.simulation.world import load_setup
from tuchanka.node.pair.commits import Commits
from tuchanka.node.pair.corosync import Corosync
from tuchanka.node.pair.election import Election
from tuchanka.node.pair.holds import Holds
from tuchanka.node.pair.host import Host
from tuchanka.node.pair.local_server import LocalServer

QUICK, SLOW = range(200), range(200, 4700)


@pytest.mark.parametrize(
    "seeds", [QUICK, pytest.param(SLOW, marks=[pytest.mark.slow, pytest.mark.long])], ids=["quick", "slow"]
)
def test_random_schedules_keep_the_invariants(seeds: range):
    for failure in search(seeds):
        pytest.fail(str(failure))


COUNTEREXAMPLES = {
    "the data is replaced while its keeper asks for consent": Schedule(
        23315,
        "adversarial",
        (
            Step("promote", 1, 0.1),
            Step("deaf client link", 1, 4.5),
            Step("replace data", 2, 1.5, 1.5, 4),
            Step("demote", 0, 0.7),
        ),
        networks=2,
    ),
    "the data is replaced while its keeper claims": Schedule(
        72707, "cooperative", (Step("pause", 0, 1.5), Step("replace data", 2, 8, 1.5, 2)), heals=True, networks=2
    ),
    "a standby that was never synchronous is run by hand": Schedule(
        26246,
        "cooperative",
        (Step("cold start", 0, 0.1, 0.151), Step("cold start", 2, 0.3, 1.873), Step("run by hand", 1, 0.7, 3.993)),
        networks=2,
    ),
    "a server restarts while its keeper waits for a lost answer": Schedule(
        1000869,
        "adversarial",
        (
            Step("promote", 1, 8, 0),
            Step("crash server", 2, 0.7, 0),
            Step("full ring", 1, 0.3, 4.89),
            Step("crash server", 0, 1.5, 0),
            Step("stalled receiver", 2, 0.1, 1.5),
        ),
        "fast",
    ),
    "a server restarts after its keeper has begun to wait": Schedule(
        1004530,
        "adversarial",
        (Step("lone ring", 0, 1.5, 0), Step("crash server", 2, 0.7, 2.581), Step("isolated", 0, 3, 0)),
        "fast",
        commit_fence=False,
    ),
    "a successor loses its marks beside a primary that was never stopped": Schedule(
        1013456,
        "adversarial",
        (
            Step("mute replication link", 2, 9, 0),
            Step("mute client link", 0, 4.5, 0),
            Step("promote", 1, 0.1, 3.724),
            Step("withdraw", 1, 1.5, 0.787),
            Step("delete state", 1, 0.1, 0.705),
        ),
        "fast",
        networks=2,
    ),
    "a new copy is run by hand on a lower timeline than its peer's": draw_schedule(1023473),
}


@pytest.mark.parametrize("name", COUNTEREXAMPLES)
def test_a_rare_schedule_keeps_the_invariants(name: str):
    if failure := run_schedule(COUNTEREXAMPLES[name]):
        pytest.fail(str(failure))


@pytest.mark.parametrize("profile", ["fast", "steady", pytest.param("cautious", marks=pytest.mark.slow)])
def test_commits_resume_within_the_predicted_time_after_each_single_fault(profile: str):
    for seed, fault in enumerate(list_limits(load_setup(profile, commit_fence=True))):
        if failure := run_schedule(Schedule(seed, "progress", (Step(*fault, wait_s=0.5),), profile)):
            pytest.fail(str(failure))


@pytest.mark.parametrize(
    ("part", "method", "shortcut", "invariant"),
    [
        (Disk, "flush", lambda _: None, "lacks an acknowledged commit"),
        (Election, "ask_peer", lambda _, kind, *__, **___: kind != "receiver", "both nodes are sole"),
        (Commits, "_confirm_standby", lambda _: "", "lacks an acknowledged commit"),
        (Commits, "commit_alone", lambda _: None, "do not resume"),
        (Node, "admits_clients", True, "answers a read"),
        (Holds, "_hold", lambda *_: None, "lacks an acknowledged commit"),
    ],
    ids=["no fsync", "no question", "no catching up", "no reload", "no lease", "no hold"],
)
@pytest.mark.slow
def test_the_search_finds_a_shortcut(
    monkeypatch: pytest.MonkeyPatch, part: type, method: str, shortcut: object, invariant: str
):
    monkeypatch.setattr(part, method, shortcut)
    failures = filter(None, (run_schedule(draw_schedule(seed)) for seed in SLOW))
    assert any(invariant in failure.invariant for failure in failures)


def test_a_failure_is_shrunk_and_can_be_replayed(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(Disk, "flush", lambda _: None)
    failure = next(failure for failure in search(QUICK) if failure.schedule.mode not in {"progress", "passing"})
    assert len(failure.schedule.steps) <= 2 < len(draw_schedule(failure.schedule.seed).steps)
    question_name = re.compile(r"\b[0-9a-f]{16}\b")
    assert question_name.sub("", str(run_schedule(failure.schedule))) == question_name.sub("", str(failure))


@pytest.mark.parametrize(("simulated", "real"), [(SimulatedHost, Host), (Sessions, LocalServer), (Client, Corosync)])
def test_a_stand_in_has_only_methods_of_the_real_class(simulated: type, real: type):
    for name, method in inspect.getmembers(simulated, inspect.isfunction):
        if not name.startswith("_"):
            parameters = [parameter.lstrip("_") for parameter in inspect.signature(method).parameters]
            assert parameters[1:] == [*inspect.signature(getattr(object.__new__(real), name)).parameters]
