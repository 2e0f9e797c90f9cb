"""When the nodes of a cluster with a replica may start, and when they stop."""

import asyncio
import json
from contextlib import nullcontext
from dataclasses import asdict, replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.manage.replicas.simulation import KEPT
from tests.postgres.recording import FAILS, RecordingNode
from tuchanka.node.replica import files, watch

FAR = files.WatchedReplica("far", "10.0.0.9", 60, is_promotable=True)
SETTINGS = files.WatchSettings("a", ["pacemaker", "corosync"], (FAR,), (KEPT,))
FOLLOWS, PROMOTED, SILENT = (
    {"json_build_array": said} for said in ('["far", true, true, 9]', '["", false, false, 9]', FAILS)
)
BOOTS = {"is-active": FAILS}


@pytest.fixture(autouse=True)
def own_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("SUPERSEDED", "WATCH_SETTINGS", "FINDINGS"):
        monkeypatch.setattr(files, name, str(tmp_path / name))
    monkeypatch.setattr(watch, "HELD", tmp_path / "held")
    Path(files.WATCH_SETTINGS).write_text(json.dumps(asdict(SETTINGS)))


def permit(*replies: dict) -> int:
    return asyncio.run(watch.permit_unit(RecordingNode(*replies), "pacemaker"))


def take_round(monkeypatch: pytest.MonkeyPatch, row: list[str], replies: dict, replica=FAR) -> list[str]:
    """Return what systemd is asked in the watch's first round."""

    async def end(_: float) -> None:
        raise EOFError

    monkeypatch.setattr(watch, "Session", lambda *_: SimpleNamespace(ask=lambda *_, **__: row))
    monkeypatch.setattr(watch, "as_postgres", nullcontext)
    monkeypatch.setattr(watch, "asyncio", SimpleNamespace(sleep=end))
    node = RecordingNode(replies)
    with pytest.raises(EOFError):
        asyncio.run(watch.watch_instance(node, replace(SETTINGS, replicas=(replica,)), KEPT))
    return node.find_all("systemctl (.*)")


@pytest.mark.parametrize(
    ("replies", "is_held"),
    [
        (BOOTS | FOLLOWS, False),
        (BOOTS | PROMOTED, True),
        (BOOTS | SILENT, True),
        (BOOTS | SILENT | {"in_hot_standby": "off\n"}, False),
        (SILENT, False),
    ],
    ids=["still a replica", "promoted", "no answer", "the peer serves", "an administrator's start"],
)
def test_a_boot_holds_the_cluster_while_the_replica_may_serve(replies: dict, is_held: bool, capsys):
    assert (permit(replies), (watch.HELD / "pacemaker").exists()) == (is_held, is_held)
    assert ("far may have been promoted" in capsys.readouterr().err) == is_held


def test_only_a_promotable_replica_holds_the_cluster():
    Path(files.WATCH_SETTINGS).write_text(json.dumps(asdict(SETTINGS)).replace("true", "false"))
    assert permit(BOOTS, SILENT) == 0
    Path(files.WATCH_SETTINGS).unlink()
    assert permit(BOOTS, SILENT) == 0


def test_a_held_unit_starts_once_the_replica_answers(monkeypatch: pytest.MonkeyPatch):
    assert permit(BOOTS, SILENT) == 1
    assert take_round(monkeypatch, [], SILENT) == []
    assert take_round(monkeypatch, [], FOLLOWS) == ["start --no-block pacemaker"]
    assert (permit(FOLLOWS), take_round(monkeypatch, [], FOLLOWS)) == (0, [])


def test_a_detached_replica_stops_the_cluster_for_good(monkeypatch: pytest.MonkeyPatch, capsys):
    row = ["9", "16", f"10.0.0.9={files.HERALD}"]
    assert [take_round(monkeypatch, row, PROMOTED) for _ in range(2)] == 2 * [["stop pacemaker corosync"]]
    assert capsys.readouterr().err.count("the cluster stops") == 1
    assert (permit(BOOTS, FOLLOWS), "far has taken this cluster's place" in capsys.readouterr().err) == (1, True)


@pytest.mark.parametrize(
    ("replies", "is_delayed", "sessions", "findings"),
    [
        (FOLLOWS, False, f"10.0.0.8={files.HERALD}", ""),
        (SILENT, False, "", "far does not answer\n"),
        (SILENT, True, "10.0.0.9=0/9", ""),
    ],
)
def test_the_findings_are_written(monkeypatch, replies: dict, is_delayed: bool, sessions: str, findings: str):
    assert take_round(monkeypatch, ["9", "16", sessions], replies, replace(FAR, is_delayed=is_delayed)) == []
    assert Path(files.FINDINGS).read_text() == findings
