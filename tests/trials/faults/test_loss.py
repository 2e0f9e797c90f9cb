"""An accident and a total loss: what is done to machines, and that the healing touches nothing else."""

import asyncio
import json
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.cluster.archive.test_target import POINT
from tests.fake_machines import FakeProvider, Step, use_stack
from tests.postgres.test_controldata import PRIMARY
from tests.trials.faults.test_services import target_of
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.runner import Completed
from tuchanka.cluster.archive.refiller import Refiller
from tuchanka.cluster.contract.restore import Refill
from tuchanka.cluster.deployment.model import Lab
from tuchanka.measure.events.kinds import CopiesLost, Event, PointRestored, RestoreStarted
from tuchanka.node.archive.restore import Recovered
from tuchanka.stacks.pacemaker.stack import Pacemaker
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.services import accident, archive
from tuchanka.trials.faults.services.accident import differences

INFO = (Path(__file__).parents[2] / "cluster/archive" / "info.json").read_text(encoding="utf-8")
BEGUN = [1_900_000_000 + number / 10 for number in range(40)]
DELETED = 1_900_000_004.3
LATER = {"kind": "COMMIT", "transaction": 9, "begin": 0x4000100, "length": 34, "time": "2030-03-17 17:46:45.000000"}
FOUND = json.dumps({"kept": None, "discarded": LATER, "damage": "", "failure": "", "unread": 5, "resume": 4})
VERIFIED = "00000002|1\t0/4000050\treached consistency"
FILES = {
    "history": "{}",
    "--filter=": '{"0000000100000000":{}}',
    "repo-ls": '{"000000010000000000000003-aa.zst":{},"000000010000000000000004-bb.zst":{}}',
}


def says(text: str) -> Completed:
    return Completed(0, f"{text}\n", "")


def test_rows_on_either_side_of_the_time():
    # The third was under way at that time: it may be there or not.
    begun = [1.0, 2.0, 3.0, 4.0, 5.0]
    assert differences(begun, 3.5, {1.0, 2.0}) == (2, 0, 0)
    assert differences(begun, 3.5, {1.0, 2.0, 3.0}) == (2, 0, 0)
    assert differences(begun, 3.5, {1.0, 4.0}) == (2, 1, 1)


@given(st.lists(st.floats(0, 100), unique=True, min_size=2).map(sorted), st.floats(0, 100))
def test_what_was_committed_in_order_is_exact_and_one_row_less_or_more_is_not(begun: list[float], at: float):
    rows, missing, surplus = differences(begun, at, begun[: sum(one <= at for one in begun)])
    assert (missing, surplus) == (0, 0)
    if rows:
        assert differences(begun, at, begun[1:rows])[1] == 1


def servers(step: Step) -> Completed | None:
    """Answer as the pair's primary on tuchanka2a, a store with a backup, and a server aside."""
    beside = "-p 5499" in step.what
    rows = [one for one in BEGUN if not beside or one <= 1_900_000_003]
    answers = {
        "print_result(": FOUND,
        "pg_read_file('pg_wal/' || left(file, 8) || '.history', 0, 1 << 20, true), '')\n  from": VERIFIED,
        " info": INFO,
        **FILES,
        "df -B1": f"@@\n@@\n{1 << 40}",
        "select pg_walfile_name": "000000010000000000000009",
        "from pg_stat_archiver": "t",
        "select pg_is_in_recovery()": "f",
        "SELECT pg_is_in_recovery()": "f" if step.machine == "tuchanka2a" else "t",
        accident.ROWS: "\n".join(f"{one:.1f}" for one in rows),
        accident.DELETE: str(DELETED),
    }
    command = f"{step.what} {step.stdin}"
    return next((says(answer) for words, answer in answers.items() if words in command), None)


def test_an_accident_is_looked_at_and_taken_away(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("tuchanka.trials.faults.services.accident.time.time", lambda: DELETED + 1)
    provider, fault = FakeProvider(servers), CATALOGUE["accident"]
    recorded: list[Event] = []
    target = replace(target_of(tmp_path, provider, fault), record=recorded.append)
    assert target.machine_names == ("tuchanka2b",)
    asyncio.run(fault.apply(target))
    (point,) = recorded
    assert isinstance(point, PointRestored)
    assert (point.node, point.at, point.rows, point.missing, point.surplus) == (
        *("tuchanka2b", 1_900_000_003, 30),
        *(0, 0),
    )

    def taken_away() -> list[str]:
        provider.steps.clear()
        asyncio.run(fault.heal(target))
        return [step.machine for step in provider.steps if "rm -rf" in step.what or step.stdin == accident.DROP]

    assert taken_away() == [*["tuchanka2b"] * 4, "tuchanka2a"]  # both places' configuration and data, then the table
    assert taken_away() == []


def test_without_a_backup_nothing_is_lost(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("tuchanka.trials.faults.services.archive.BACKUP_S", 0.0)
    provider, fault = FakeProvider([("info", says("[]"))]), CATALOGUE["total-loss"]
    with pytest.raises(DeadlineExceeded, match="the first backup of krogan2 did not happen"):
        asyncio.run(fault.apply(target_of(tmp_path, provider, fault)))
    assert not any("mv" in command for command in provider.commands())


class Restores(Pacemaker):
    """Remembers what it was started from."""

    def __init__(self) -> None:
        self.asked: list[Refill] = []

    def plan_swap(self, lab: Lab, cluster: Cluster, refills: Sequence[Refill], away: Sequence[str]) -> AsyncMock:
        del lab, cluster, away
        self.asked += refills
        return AsyncMock()

    async def observe(self, *_: object) -> SimpleNamespace:
        return SimpleNamespace(nodes=(), instance=lambda _: SimpleNamespace(primary=None))


def test_everything_is_lost_at_once_and_restored_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(archive, "MOST_S", 0.0)
    monkeypatch.setattr(Refiller, "replace_data", AsyncMock(return_value=Recovered(POINT)))
    fault, stack = CATALOGUE["total-loss"], Restores()

    def answers(step: Step) -> Completed | None:
        """Have a copy left from the second time on."""
        if "pg_controldata" in step.what and stack.asked:
            return says(PRIMARY)
        if "print_result(" in step.stdin:
            return says(FOUND)
        if "df -B1" in step.what:
            return says(f"{1 << 40}\n0")
        return next((says(found) for words, found in {" info": INFO, **FILES}.items() if words in step.what), None)

    provider = FakeProvider(answers)
    recorded: list[Event] = []
    target = target_of(tmp_path, provider, fault)
    use_stack(stack)
    lab = Lab(target.deployment.folder, target.deployment.topology, provider)
    target = replace(target, deployment=lab, record=recorded.append)
    asyncio.run(fault.heal(target))
    assert stack.asked == []
    for _ in range(2):
        asyncio.run(fault.apply(target))
        asyncio.run(fault.heal(target))
        asyncio.run(fault.heal(target))
    assert [(one.instance, one.node, one.alone) for one in stack.asked] == [("krogan2", "tuchanka2a", True)]
    lost = {step.machine for step in provider.steps if "pkill -KILL -x postgres" in step.what}
    assert lost == {"tuchanka2a", "tuchanka2b"}
    assert [type(event) for event in recorded] == [CopiesLost, RestoreStarted] * 2
