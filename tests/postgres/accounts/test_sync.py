"""What roles-sync prints, and its exit status, which decides whether its unit fails."""

import json
import sys
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tuchanka.base.errors import CommandFailed
from tuchanka.base.runner import Completed
from tuchanka.node.roles import sync
from tuchanka.node.roles.directory import Membership
from tuchanka.node.roles.settings import PEOPLE, Synced, synced_json
from tuchanka.node.timers import MISUSED

ROLES = [{"name": name, "may_log_in": True, "member_of": [PEOPLE]} for name in ("alice", "bob")]
LISTED, DONE = Completed(0, json.dumps(ROLES), ""), Completed(0, "", "")
ASKS = "run 'tuchanka roles sync shop --yes'"


@pytest.mark.parametrize(
    ("arguments", "answers", "status", "out", "err"),
    [
        ("", [], MISUSED, "", "usage: "),
        ("shop --force", [], MISUSED, "", "usage: "),
        ("shop", [LISTED], 1, "", ASKS),
        ("shop --dry-run", [LISTED], 0, ASKS, ""),
        ("shop --yes", [LISTED, DONE], 0, "bob: can no longer log in", ""),
        ("shop --yes", [LISTED, Completed(0, "", "psql: ERROR:  denied")], 1, "", "could be changed: denied"),
        ("shop", [CommandFailed("a", "psql", 2, "starting up")], 0, "", "starting up"),
        ("shop", [CommandFailed("a", "psql", 3, "denied")], 1, "", "denied"),
    ],
)
def test_the_unit_fails_only_if_somebody_has_to_act(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    *,
    arguments: str,
    answers: list[object],
    status: int,
    out: str,
    err: str,
):
    (tmp_path / "roles.json").write_text(synced_json([Synced("shop", 17, 5432, "", "", "", {"dba": []})]))
    monkeypatch.setattr(sync, "SYNCED", str(tmp_path / "roles.json"))
    monkeypatch.setattr(sync, "ask_directory", AsyncMock(return_value=Membership({})))
    monkeypatch.setattr(sync, "psql", AsyncMock(side_effect=answers))
    monkeypatch.setattr(sys, "argv", ["roles-sync", *arguments.split()])
    assert sync.main() == status
    for said, expected in zip(capsys.readouterr(), (out, err), strict=True):
        assert expected in said if expected else not said
