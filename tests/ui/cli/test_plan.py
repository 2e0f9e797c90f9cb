"""A plan shows what the user has to decide on, and only names the generated files."""

import json
from collections.abc import Callable
from dataclasses import replace

import pytest

from tests.conftest import ROOT
from tests.ui.cli.conftest import Tuchanka
from tuchanka.api.planning import Proposal
from tuchanka.base.errors import Problem
from tuchanka.cluster.deployment.record import digest
from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.compare import compare_files
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.planning.observe import Observed, ObservedFile
from tuchanka.manage.apply.planning.wanted import render_wanted
from tuchanka.topology.differ import differences
from tuchanka.topology.edit import set_key
from tuchanka.topology.load import parse

FILE = ROOT / "tests/servers.toml"
APPLIED = parse(FILE.read_text(), "my.toml")
RULE = "host shop clerk 10.1.0.0/16 scram-sha-256"
SHOP = ("clusters", "prod", "instances", "shop")
EDITED = set_key(set_key(FILE.read_text(), (*SHOP, "hba"), [RULE]), (*SHOP, "settings", "shared_buffers"), "256MB")
WANTED = parse(set_key(EDITED, ("profile",), "fast"), "my.toml")
RUNS = ("runs with 64MB, wanted 256MB",)
RESTART = Difference("pg1", "setting", "shared_buffers", "topology", "restart", RUNS, "shop")
SBD = "/etc/default/sbd"
Show = Callable[..., str]


def observe(machine: str, edits: dict[str, str]) -> Observed:
    """Return a machine with the applied topology's files, and with ``edits``, a path → its text, made by hand."""
    files = render_wanted(machine, APPLIED, [APPLIED], {}).files
    texts = {path: file.content for path, file in files.items()}
    rights = {path: f"{file.mode:o} {file.owner}:{file.group}" for path, file in files.items()}
    return Observed(
        {
            path: ObservedFile(path, rights.get(path, "644 root:root"), digest(text), text=text)
            for path, text in (texts | edits).items()
        },
        {path: digest(text) for path, text in texts.items()},
    )


@pytest.fixture(scope="module")
def proposal() -> Proposal:
    wanted = [render_wanted(machine.name, WANTED, [APPLIED], {}) for machine in WANTED.machines]
    files = (difference for each in wanted for difference in compare_files(each, observe(each.machine, {})))
    key = Difference("prod", "shared", "property x", "topology", "nothing", ("-x = 1", "+x = 2"), asked=True)
    plan = Plan(
        keys=differences(APPLIED, WANTED),
        differences=(*files, RESTART, replace(RESTART, where="pg2"), key),
        asked={each.machine: tuple(filter(each.is_asked, each.usages)) for each in wanted},
        primaries={"shop": "pg1"},
    )
    return Proposal(WANTED, plan, decide_steps(plan, APPLIED, WANTED).steps)


@pytest.fixture
def show(tuchanka: Tuchanka, monkeypatch: pytest.MonkeyPatch) -> Show:
    def run(proposal: Proposal, *options: str) -> str:
        monkeypatch.setattr("tuchanka.api.deployment.plan_changes", lambda _: proposal)
        return tuchanka("--topology", FILE, "plan", *options).out

    return run


def test_a_plan_leads_with_the_downtime_and_names_generated_files(show: Show, proposal: Proposal):
    text = show(proposal)
    summary, downtime, *_ = text.splitlines()
    assert summary.endswith(f"changed keys; apply takes {len(proposal.steps)} steps")
    assert "write downtime for a switchover" in downtime
    restart = "needs a restart of PostgreSQL\n    shared_buffers: runs with 64MB, wanted 256MB\n"
    assert f"pg1, pg2: settings of shop\n  the topology has changed; {restart}" in text
    assert "\n    needs a restart of the stack: sbd\n" in text
    assert f"\n    +{RULE}\n" in text
    assert "--diff" in text
    assert "@@" not in text
    assert len(text.splitlines()) < 50


def test_diff_and_json_show_every_line(show: Show, proposal: Proposal):
    lines = [line for difference in proposal.plan.differences for line in difference.lines]
    assert {f"    {line}" for line in lines} <= {*show(proposal, "--diff").splitlines()}
    assert [line for each in json.loads(show(proposal, "--json"))["differences"] for line in each["lines"]] == lines


def test_a_manual_change_keeps_its_diff(show: Show):
    edits = compare_files(render_wanted("pg1", APPLIED, [APPLIED], {}), observe("pg1", {SBD: "MINE=1\n"}))
    key = Difference("prod", "shared", "property x", "hand", "nothing", ("-x = mine", "+x = 2"))
    text = show(Proposal(APPLIED, Plan(differences=(*edits, key))))
    assert text.startswith("2 manual changes\n")
    assert {f"pg1: {SBD}", "    -MINE=1", "    -x = mine"} <= {*text.splitlines()}


def test_a_file_that_tuchanka_has_not_written_is_named_before_it_is_overwritten(show: Show):
    wanted = render_wanted("pg1", APPLIED, [APPLIED], {})
    wanted = replace(wanted, earlier=({path: file for path, file in wanted.files.items() if path != SBD},))
    observed = observe("pg1", {SBD: "MINE=1\n"})
    observed = replace(observed, record={path: value for path, value in observed.record.items() if path != SBD})
    text = show(Proposal(APPLIED, Plan(differences=tuple(compare_files(wanted, observed)))))
    assert f"pg1: {SBD}\n" in text
    assert "was not written by tuchanka" in text


def test_an_obstacle_is_announced_first_and_its_remedy_names_the_file(show: Show):
    text = show(Proposal(APPLIED, Plan(bare=("pg1",), obstacles=(Problem("pg1", "is off", "run 'tuchanka up'"),))))
    assert text.startswith("1 bare machine; apply can't proceed")
    assert f"--topology {FILE}'" in text


def test_a_plan_without_differences_is_one_line(show: Show):
    assert show(Proposal(APPLIED, Plan())) == "nothing differs\n"
