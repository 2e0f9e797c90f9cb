"""The agent caught-up with imitated programs. ``test_failback.py`` has the sequences of its attribute."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.stepped_time import SteppedTime
from tuchanka.node.agent import caught_up
from tuchanka.node.agent.caught_up import ERR_GENERIC, NOT_RUNNING, OK, run_action


@pytest.fixture
def programs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Mock:
    """``run`` stands for psql, and ``call`` for attrd_updater."""
    monkeypatch.setenv("HA_RSCTMP", str(tmp_path))
    for name in ("attribute", "socket", "port"):
        monkeypatch.setenv(f"OCF_RESKEY_{name}", name)
    monkeypatch.setattr(caught_up, "subprocess", programs := Mock(call=Mock(return_value=0)))
    return programs


def list_updates(programs: Mock) -> list[str]:
    return [update.args[0][-1] for update in programs.call.mock_calls]


def test_a_start_fails_unless_the_attribute_is_reset(programs: Mock):
    programs.call.return_value = 1
    assert [*map(run_action, ("start", "monitor"))] == [ERR_GENERIC, NOT_RUNNING]


def test_only_the_first_start_and_the_stop_change_the_attribute(programs: Mock, capsys: pytest.CaptureFixture[str]):
    assert {*map(run_action, ("validate-all", "start", "start", "stop", "meta-data"))} == {OK}
    assert list_updates(programs) == ["0", "--delete"]
    assert capsys.readouterr().out.count("<resource-agent") == 1


@pytest.mark.parametrize(
    ("needed_s", "then", "updates"),
    [(1, "t", "0011"), (3, "t", "0000"), (0, "", "0000")],
    ids=["busy", "behind", "stopped"],
)
def test_a_standby_has_two_seconds_to_replay_what_the_primary_had(
    programs: Mock, monkeypatch: pytest.MonkeyPatch, needed_s: int, then: str, updates: str
):
    def answer(argv: list[str], **_: object) -> Mock:
        if argv[-1] == caught_up.PRIMARY_LSN:
            time.sleeps.clear()
            return Mock(stdout="0/5\n")
        return Mock(stdout=then if sum(time.sleeps) >= needed_s else "f")

    time, programs.run = SteppedTime(monkeypatch, caught_up), answer
    assert {*map(run_action, ("start", *3 * ["monitor"]))} == {OK}
    assert "".join(list_updates(programs)) == updates
