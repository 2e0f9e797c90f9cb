"""``acceptance`` on fake servers: its refusals, its verdicts and its report."""

import io
import json
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from tests.conftest import ROOT
from tests.fake_machines import Answer, FakeProvider, Step
from tests.topologies import ASYNCHRONOUS, COMMIT_FENCE, HEALING, NO_HEALING, SYNCHRONOUS, spell_out_example
from tests.ui.cli.conftest import Tuchanka
from tests.ui.cli.test_watchdog_consent import Terminal
from tuchanka.api import accepting
from tuchanka.api.planning import Proposal
from tuchanka.base.errors import MachineError
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment import servers
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.operations.outage import Gap
from tuchanka.topology.load import load
from tuchanka.trials.acceptance import clean_up, steps
from tuchanka.trials.acceptance.steps import StepOutcome

EXAMPLE = ROOT / "examples/servers.toml"
YES = ("--yes", "prod")
MEASURED = StepOutcome("pg1 → pg2", {"shop": Gap(2.5, 0, 300, 0, 1)})
ANSWERS = {
    "PG_VERSION": "",
    "PRETTY_NAME": "6.12.0\nSome Linux 13\n",
    "watchdog0": "identity i6300ESB timer\n",
    "selinux": "enforcing\nan old denial\n",
    "pacemaker": "pacemaker 3.0.0\n",
}
"""By a word in the command."""


class World:
    """Fake servers and operations. ``pg2`` has that server's own answers; the reset adds ``after_reset`` to them."""

    def __init__(self, tuchanka: Tuchanka, folder: Path) -> None:
        self.file, self.out = folder / "my.toml", folder / "out"
        self.file.write_text(EXAMPLE.read_text())
        self.run = partial(tuchanka, "--topology", self.file, "acceptance", "--out", self.out)
        self.pg2: dict[str, str | Exception] = {}
        self.far: dict[str, str | Exception] = {}
        self.after_reset: dict[str, str | Exception] = {}
        self.remove = AsyncMock(return_value=StepOutcome())
        self.apply, self.plan, self.switch = Mock(), Plan(), AsyncMock(return_value=MEASURED)

    def answer(self, step: Step) -> Answer:
        answers = {**ANSWERS, **{"pg2": self.pg2, "far": self.far}.get(step.machine, {})}
        answer = next((answer for word, answer in answers.items() if word in step.what + step.stdin), "")
        return Completed(0, answer, "") if isinstance(answer, str) else answer

    async def reset(self, *_: object) -> StepOutcome:
        self.pg2 |= self.after_reset
        return MEASURED

    async def update(self, *_: object) -> StepOutcome:
        self.pg2.clear()
        return MEASURED

    def read_report(self) -> Any:
        return json.loads((self.out / "report.json").read_text())

    def expect_failure(self, problem: str) -> list[str]:
        """Run the test, and return the statuses of its steps."""
        done = self.run(*YES)
        assert (done.status, self.read_report()["verdict"]) == (1, "failed")
        assert problem in done.out
        assert problem in (self.out / "report.md").read_text()
        return [step["status"] for step in self.read_report()["steps"]]


@pytest.fixture
def world(tuchanka: Tuchanka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    made = World(tuchanka, tmp_path)
    provider = FakeProvider(made.answer)
    for name in ("pg1", "pg2", "qw", "far"):
        provider.machine(name).on = True
    monkeypatch.setattr("sys.stdin", io.StringIO())
    monkeypatch.setattr(servers, "USERS_ROOT", tmp_path)
    monkeypatch.setattr(servers, "server_of", lambda _, name: provider.machine(name))
    monkeypatch.setattr(accepting, "lock_servers", nullcontext)
    monkeypatch.setattr(accepting, "apply_changes", made.apply)
    monkeypatch.setattr(accepting, "plan_changes", lambda _: Proposal(load(EXAMPLE), made.plan))
    monkeypatch.setattr(steps, "switch_instance", made.switch)
    monkeypatch.setattr(steps, "reset_primary", made.reset)
    monkeypatch.setattr(steps, "update_nodes", made.update)
    monkeypatch.setattr(steps, "update_witness", made.update)
    monkeypatch.setattr(clean_up, "read_identity", lambda _: (made.apply.call_count, made.switch.call_count))
    monkeypatch.setattr(clean_up, "remove_test_cluster", made.remove)
    return made


def test_the_report_has_the_steps_the_system_and_the_versions(world: World):
    done = world.run(*YES, "--json")
    report = world.read_report()
    assert (done.status, report["verdict"]) == (0, "passed")
    assert json.loads(done.out) == report | {"report": str(world.out)}
    assert [step["name"] for step in report["steps"]] == ["deploy", "plan", "switchover", "reset", "update", "update"]
    text = (world.out / "report.md").read_text()
    assert "| reset prod | passed | 2.5 s | 0 of 300 | pg1 → pg2 |" in text
    assert "| pg1 | Some Linux 13 | 6.12.0 | i6300ESB timer | enforcing |" in text
    assert "| pacemaker | 3.0.0 | 3.0.0 |  |" in text


@pytest.mark.parametrize(
    ("answer", "words", "code"),
    [
        ("has PostgreSQL data in /srv", YES, "not-disposable"),
        ("has PostgreSQL data in /srv", ("--dry-run",), "not-disposable"),
        (MachineError("is off"), YES, "machine-error"),
        ("", (), "not-confirmed"),
        ("", ("--yes", "other"), "not-confirmed"),
    ],
)
def test_a_refusal_changes_nothing(world: World, answer: str | Exception, words: tuple[str, ...], code: str):
    world.pg2["PG_VERSION"] = answer
    error = world.run(*words).error
    assert error is not None
    assert error.code == code
    assert not world.apply.called
    assert not world.out.exists()


def test_data_that_arrives_during_the_question_is_refused(world: World, monkeypatch: pytest.MonkeyPatch):
    def answer_late(*_: object, **__: object) -> str:
        world.pg2["PG_VERSION"] = "has a deployment"
        return "prod"

    monkeypatch.setattr("sys.stdin", Terminal())
    monkeypatch.setattr("typer.prompt", answer_late)
    assert "pg2: has a deployment" in world.run().err
    assert not world.apply.called


@pytest.mark.parametrize(
    ("old", "new", "hint"),
    [
        (HEALING, NO_HEALING, "set rejoin"),
        (SYNCHRONOUS, ASYNCHRONOUS, "use synchronous"),
        ("port = 5432", 'port = 5432\nfailback = "automatic"', "remove failback"),
        ("port = 5432", 'port = 5432\ndata_from = "pg1"', "remove data_from"),
    ],
)
def test_a_topology_that_cannot_pass_is_refused(world: World, old: str, new: str, hint: str):
    world.file.write_text(spell_out_example("servers").replace(COMMIT_FENCE, "").replace(old, new))
    world.run(*YES).refused(2, hint, code="unsupported")


def test_a_lab_is_refused(tuchanka: Tuchanka):
    tuchanka("acceptance").refused(2, "needs servers", code="unsupported")


def test_a_dry_run_only_rehearses_the_deployment(world: World):
    assert len(json.loads(world.run("--dry-run", "--json").out)["planned"]) == 6
    assert [call.args[3].dry_run for call in world.apply.call_args_list] == [True]
    assert not world.switch.called
    assert not world.out.exists()


def test_a_failed_step_ends_the_test_with_a_report(world: World):
    world.apply.side_effect = MachineError("has no space", where="pg1")
    assert world.expect_failure("deploy: pg1: has no space") == ["failed", *["not run"] * 5]


@pytest.mark.parametrize(
    ("plan", "problem"),
    [
        (Plan(differences=(Difference("pg1", "file", "/etc/a", "hand", "nothing"),)), "pg1: /etc/a differs"),
        (Plan(silent={"qw": "no answer"}), "not compared: qw"),
        (Plan(bare=("qw",)), "the plan is not empty"),
    ],
)
def test_the_second_plan_must_be_empty(world: World, plan: Plan, problem: str):
    world.plan = plan
    world.expect_failure(problem)


@pytest.mark.parametrize(
    ("gap", "problem"),
    [(Gap(1, 0, 90, 2, 0), "lost 2 of 90"), (Gap(None, 0, 90, 0, 0), "accepts no writes"), (None, "not measured")],
)
def test_lost_or_uncounted_rows_fail_the_test(world: World, gap: Gap | None, problem: str):
    world.switch.return_value = StepOutcome("", {"shop": gap})
    assert world.expect_failure(problem)[2:4] == ["failed", "not run"]


def test_a_new_denial_fails_the_test_even_if_its_log_is_lost(world: World):
    world.after_reset["selinux"] = "enforcing\nan old denial\na new\x1ddenial\n"
    assert world.expect_failure("pg2: SELinux has logged denials") == ["passed"] * 6
    assert world.read_report()["servers"]["pg2"]["denials"] == [r"a new\x1ddenial"]
    assert "pg2: a new" in (world.out / "report.md").read_text()


def test_a_watchdog_that_is_missing_after_a_boot_fails_the_test(world: World):
    world.after_reset["watchdog0"] = ""
    world.expect_failure("pg2: has no watchdog after a boot")


def test_a_server_that_cannot_be_inspected_fails_the_test(world: World):
    world.after_reset["selinux"] = MachineError("is off", where="pg2")
    world.expect_failure("not inspected: pg2: is off")


def test_an_interrupted_test_leaves_an_unfinished_report(world: World):
    world.apply.side_effect = KeyboardInterrupt
    done = world.run(*YES)
    assert (done.status, world.read_report()["verdict"]) == (3, "unfinished")
    assert str(world.out) in done.err


def test_the_clean_up_is_last_and_gets_the_identity_from_just_after_the_deployment(world: World) -> None:
    done = world.run(*YES, "--clean-up")
    assert (done.status, world.read_report()["steps"][-1]["name"]) == (0, "clean-up")
    assert world.remove.call_args.args[1] == (1, 0)
    assert "not removed" not in done.out


def test_a_failed_test_is_not_cleaned_up(world: World) -> None:
    world.switch.side_effect = MachineError("is off")
    assert "not removed" in world.run(*YES, "--clean-up").out
    assert not world.remove.called


@pytest.mark.parametrize("machine", ["pg2", "far"])
def test_a_used_node_or_replica_is_not_cleaned_up(world: World, machine: str) -> None:
    replica = '[clusters.prod.replicas.far]\naddress = "10.77.0.15"\nsite = "dc3"\n'
    world.file.write_text(EXAMPLE.read_text() + replica)
    {"pg2": world.pg2, "far": world.far}[machine]["PG_VERSION"] = "has a deployment"
    assert f"{machine}: has a deployment" in world.run(*YES, "--clean-up").err
    assert not world.apply.called
    assert not world.remove.called


def test_a_clean_up_of_a_bucket_is_refused(world: World) -> None:
    archive = '[archive]\nendpoint = "s3.invalid"\nbucket = "backups"\nkey_file = "key"\npassphrase_file = "key"\n'
    world.file.write_text(EXAMPLE.read_text() + archive)
    world.run(*YES, "--clean-up").refused(2, "S3", code="unsupported")
