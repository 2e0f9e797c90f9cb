"""Which data a replica's unit starts."""

import json
from dataclasses import asdict, replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.manage.replicas.simulation import KEPT
from tests.postgres.recording import RecordingNode
from tuchanka.node.replica import files, main


def run(monkeypatch: pytest.MonkeyPatch, folder: Path, *words: str) -> tuple[int, RecordingNode, list[list[str]]]:
    """Return the exit status, the machine, and the programs that took the process's place."""
    node, started = RecordingNode(), []
    settings = files.ReplicaSettings("a", "prod", 0, {}, (replace(KEPT, directories={"data": str(folder)}),))
    for name in ("SETTINGS", "RESCUE"):
        monkeypatch.setattr(files, name, str(folder / name))
    Path(files.SETTINGS).write_text(json.dumps(asdict(settings)))
    monkeypatch.setattr(main, "ThisMachine", lambda _: node)
    monkeypatch.setattr(main, "os", SimpleNamespace(execv=lambda _, argv: started.append(argv)))
    monkeypatch.setattr("sys.argv", ["replica", *words])
    return main.main(), node, started


@pytest.mark.parametrize(
    ("names", "refusal"),
    [
        (["standby.signal"], ""),
        (["RESCUE"], ""),
        ([], "is not a standby's data"),
        (["RESCUE", "standby.signal"], "is not rescued yet"),
        (["RESCUE", files.UNVERIFIED], "is not rescued yet"),
    ],
)
def test_only_a_rescued_copy_starts_as_a_primary(monkeypatch, tmp_path: Path, capsys, names: list[str], refusal: str):
    for name in names:
        (tmp_path / name).write_text("noon")
    status, node, started = run(monkeypatch, tmp_path, "serve", "shop")
    assert refusal in capsys.readouterr().err
    assert (bool(status), len(started), len(node.find_all("^sed -i"))) == (bool(refusal), *2 * [int(not refusal)])
    assert all("archive_mode=off" in argv for argv in started)
