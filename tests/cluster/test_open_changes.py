"""The record of open changes, and what ``status`` makes of it."""

import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from tests.findings import list_reported_problems, problems
from tests.stacks.pacemaker.views import CLUSTER, healthy
from tuchanka.cluster.health import list_findings
from tuchanka.cluster.open_changes import FILE, SHOW, OpenChange, format_changes, join_changes, parse_changes
from tuchanka.manage.procedure.record import WRITE
from tuchanka.stacks.pacemaker.observe.reports import join_reports

CHANGE = OpenChange("upgrade of shop", (CLUSTER.name,), ("upgrade", "shop"), user="O'Hara \\n $(x) é", step="cutover")


def test_a_node_shows_the_record_that_it_was_given(tmp_path: Path):
    def run(script: str, *words: str) -> str:
        own = script.replace(str(Path(FILE).parent), str(tmp_path))
        return subprocess.check_output(["sh", "-ec", own, "record", *words], text=True)

    for text in (format_changes(1, [CHANGE]), format_changes(1, [CHANGE]), ""):
        run(WRITE, text, "")
        assert parse_changes(run(SHOW).partition("\n")[2]) == ((1, (CHANGE,)) if text else (0, ()))


@pytest.mark.parametrize(("ages", "state"), [((0, 99), "running"), ((30, 99), "unfinished"), ((-60,), "unfinished")])
def test_a_change_runs_while_any_node_hears_from_its_command(ages: tuple[int, ...], state: str):
    answers = [f"{age}\n{format_changes(5, [CHANGE])}" for age in ages]
    assert [change.state for change in join_changes(CLUSTER.name, ["", *answers])] == [state]
    assert join_changes("another", answers) == ()


@pytest.mark.parametrize(
    "text", ["", "\0\0", "[]", '{"serial": 1, "changes": [3]}', '{"serial": 1, "changes": [{}]}']
)
def test_a_damaged_record_stops_nothing(text: str):
    assert parse_changes(text) == (0, ())


def test_only_an_unfinished_change_is_reported_and_it_does_not_keep_its_own_command_waiting():
    for kind in ("running", "waiting", "unfinished"):
        change = replace(CHANGE, state=kind)
        state = replace(join_reports(CLUSTER, healthy()), changes=(change,))
        assert list_reported_problems(state, CLUSTER) == (str(change),) * (kind == "unfinished")
        assert problems(state, CLUSTER) == ()


def test_no_other_remedy_is_given_while_a_change_controls_the_servers():
    change, state = (
        replace(CHANGE, has_control=True).abandon(),
        replace(join_reports(CLUSTER, healthy()), maintenance=True),
    )
    assert any("maintenance" in finding.text for finding in list_findings(state, CLUSTER))
    (finding,) = list_findings(replace(state, changes=(change,)), CLUSTER)
    assert (finding.text, "Maintenance" in finding.alarms) == (str(change), True)
