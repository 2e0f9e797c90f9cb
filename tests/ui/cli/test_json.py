"""With --json, standard output is JSON, and no error is left out."""

import json
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from tests.conftest import ROOT
from tests.ui.cli.conftest import Tuchanka
from tuchanka.base.errors import MachineError
from tuchanka.cluster.contract.restore import PlannedStep
from tuchanka.manage.operations import archive, recovery, upgrade

INSTANCE, NODE = "krogan2", "tuchanka2a"
POINT = SimpleNamespace(version=14, summarize=lambda: {"position": "0/1"}, describe=lambda: "ends at 0/1")
ASIDE = {"instance": INSTANCE, "postgresql": 14, "node": NODE, "port": 5499, "directories": {}, "kind": "aside"}


@pytest.fixture(autouse=True)
def archived_lab(tuchanka: Tuchanka, fake: object, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    topology = tmp_path / "topology.toml"
    topology.write_text(f"postgresql = 15\n{(ROOT / 'examples/archive.toml').read_text()}")
    assert tuchanka("--topology", topology, "create", "tuchanka2").status == 0
    monkeypatch.setattr("tuchanka.ui.cli.archive.find_primary_node", AsyncMock(return_value=NODE))


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (f"archive backup {INSTANCE} --full", {"instance": INSTANCE, "by": NODE, "kind": "full"}),
        (f"archive begin {INSTANCE}", {"instance": INSTANCE, "path": None}),
        (f"archive restore {INSTANCE} --latest --aside {NODE}:5499", ASIDE | {"position": "0/1"}),
        (
            f"archive restore {INSTANCE} --latest",
            [{"action": "refill", "instance": INSTANCE, "text": "recover", "why": "", "position": "0/1"}],
        ),
        (f"upgrade {INSTANCE} --to 17", {"instance": INSTANCE, "to": 17}),
        (f"upgrade {INSTANCE} --to 17 --method link", {"instance": INSTANCE, "from": 15, "to": 17}),
    ],
)
def test_a_dry_run_prints_json(tuchanka: Tuchanka, monkeypatch: pytest.MonkeyPatch, command: str, expected: object):
    plan = SimpleNamespace(steps=[PlannedStep("refill", INSTANCE, "recover")], points={INSTANCE: POINT}, outside=())
    link = SimpleNamespace(
        upgrade=SimpleNamespace(old=SimpleNamespace(postgresql=15), node=NODE), lost=("statistics",)
    )
    monkeypatch.setattr(archive, "plan_aside", AsyncMock(return_value=POINT))
    monkeypatch.setattr(recovery, "plan_point_in_time", AsyncMock(return_value=plan))
    monkeypatch.setattr(upgrade, "plan_link", AsyncMock(return_value=link))
    for name in ("check_online", "drop_link"):
        monkeypatch.setattr(upgrade, name, AsyncMock())
    outcome = tuchanka(*command.split(), "--dry-run", "--json")
    assert (outcome.status, json.loads(outcome.out)) == (0, expected)


@pytest.mark.parametrize(("failed", "status"), [([], 1), ([MachineError("does not answer", where="depot")], 3)])
def test_verify_reports_an_unreadable_archive_beside_a_damaged_one(
    tuchanka: Tuchanka, monkeypatch: pytest.MonkeyPatch, failed: list[MachineError], status: int
):
    verification = archive.Verification([], {INSTANCE: ("a bad checksum",)}, failed)
    monkeypatch.setattr(archive, "verify_archives", AsyncMock(return_value=verification))
    outcome = tuchanka("archive", "verify", "--json")
    assert json.loads(outcome.out) == [{"instance": INSTANCE, "damaged": ["a bad checksum"]}]
    assert (outcome.status, '"where": "depot"' in outcome.err) == (status, bool(failed))
