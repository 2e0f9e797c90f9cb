"""Where the rescue of a delayed copy stops, and what it refuses; tests/real/test_rescue.py has real servers."""

from contextlib import nullcontext

import pytest

from tests import clock
from tests.cluster.archive.recoveries import EFFECTS, POINT, RECOVERS, REFUSED
from tests.cluster.archive.test_resolve import Archive, at
from tests.fake_machines import Answer, FakeProvider, Step
from tests.manage.replicas.simulation import KEPT
from tests.manage.replicas.test_disaster import CONTROL
from tests.postgres.recording import FAILS, RecordingNode
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, InputError, TuchankaError
from tuchanka.base.runner import Completed
from tuchanka.node.archive import resolve
from tuchanka.node.archive.target import RecoveryPoint
from tuchanka.node.replica.rescue import choose_recovery_settings, format_point, rescue_copy, resolve_rescue

FILES = {(1, 5): [10, 20], (1, 6): [], (2, 6): [], (2, 7): [30]}
HISTORIES = {2: "1\t0/6000028\tno recovery target specified\n"}


@pytest.fixture(autouse=True)
def later(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(resolve.time, "time", lambda: 2e9)


def find_point(timeline: int, position: str, second: int = 25) -> RecoveryPoint:
    def answer(step: Step) -> Answer | None:
        control = Completed(0, CONTROL.format(timeline).replace("0/4000128", position), "")
        return control if "pg_controldata" in step.what else Archive(FILES, HISTORIES).answer(step)

    node = FakeProvider(answer).machine("a")
    clock.run(node.power_on())
    return clock.run(resolve_rescue(node, KEPT, at(second), print))


@pytest.mark.parametrize(
    ("timeline", "position", "stop"),
    [
        (1, "0/5000100", ("recovery_target_lsn", "0/5000200")),
        (1, "0/5000200", ("recovery_target_lsn", "0/5000200")),
        (1, "0/5000228", ("recovery_target", "immediate")),
        (2, "0/7000100", ("recovery_target", "immediate")),
    ],
)
def test_nothing_after_the_last_wanted_commit_is_replayed(timeline: int, position: str, stop: tuple[str, str]):
    settings = choose_recovery_settings(find_point(timeline, position))
    assert {stop, ("recovery_target_timeline", "2")} <= settings.items()


@pytest.mark.parametrize("copy", [(2, "0/7000128"), (1, "0/6000100"), (1, "0/5000100", -9999)])
def test_a_copy_with_later_or_abandoned_wal_is_refused(copy: tuple):
    with raises_code(InputError, "target-passed", "archive restore shop"):
        find_point(*copy)


@pytest.mark.parametrize("second", [5, 25])
def test_a_repeated_rescue_keeps_its_point_without_the_archive(second: int):
    point = find_point(1, "0/5000100", second)
    node = RecordingNode({"tuchanka.rescuing": format_point(point)})
    assert clock.run(resolve_rescue(node, KEPT, at(second), print)) == point


def test_without_the_archive_a_rescue_needs_the_copys_own_commits():
    node = RecordingNode({"pg_controldata": CONTROL.format(1), "pgbackrest": REFUSED})
    with pytest.raises(DeploymentError, match="repeat the command when the archive is back"):
        clock.run(resolve_rescue(node, KEPT, at(25), print))


@pytest.mark.parametrize("is_verified", [True, False])
def test_the_copy_stays_marked_until_it_is_verified_and_stopped(is_verified: bool):
    node = RecordingNode({} if is_verified else {"pg_walfile_name": FAILS}, RECOVERS)
    with nullcontext() if is_verified else pytest.raises(TuchankaError):
        clock.run(rescue_copy(node, KEPT, POINT, node.note))
    names = {"mark": r'mv "\$0.new".*rescuing', "unmark": 'rm "\\$0".*rescuing'}
    effects = node.list_effects(names | {name: EFFECTS[name] for name in ("start server", "verify", "stop server")})
    assert (effects[:3], effects[-2:] == ["stop server", "unmark"]) == (
        ["mark", "start server", "verify"],
        is_verified,
    )
