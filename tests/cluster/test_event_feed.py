"""The events of the live views, from logs and journals that the test writes."""

import asyncio
import json
import os
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.stacks.pacemaker.views import CLUSTER, A, B
from tuchanka.base.errors import MachineError
from tuchanka.cluster import event_feed
from tuchanka.node.events.log import NodeEvent, append_events

FENCED = f"Peer {A} was terminated (reboot) by {B} on behalf of pacemaker-controld.1: OK"


def add_program(folder: Path, name: str, script: str) -> None:
    (folder / name).write_text(f"#!/bin/sh\n{script}\n")
    (folder / name).chmod(0o755)


@pytest.fixture
def feed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> event_feed.EventFeed:
    """Each node's scripts run in a directory of its name; without that directory, the node is off."""

    async def ask(node: SimpleNamespace, script: str, **_: object) -> subprocess.CompletedProcess[str]:
        if not (folder := tmp_path / node.name).exists():
            raise MachineError("is off")
        environment = {"PATH": f"{tmp_path}:{os.defpath}"}
        return await asyncio.to_thread(
            subprocess.run, ["sh", "-c", script], cwd=folder, env=environment, capture_output=True, text=True
        )

    monkeypatch.setattr(event_feed, "ask", ask)
    monkeypatch.setattr(event_feed, "LOG", "log")
    add_program(tmp_path, "systemctl", "test -e log")
    add_program(tmp_path, "journalctl", "cat journal")
    deployment = SimpleNamespace(nodes=lambda _: [SimpleNamespace(name=name) for name in (A, B)])
    return event_feed.EventFeed(deployment, CLUSTER, 10)


def record(folder: Path, node: str, *events: tuple[float, str]) -> None:
    (folder / node).mkdir(exist_ok=True)
    append_events(str(folder / node / "log"), [NodeEvent(time, node, kind, A, "", kind) for time, kind in events])


def read_kinds(feed: event_feed.EventFeed) -> list[str]:
    return [event.kind for event in asyncio.run(feed.read_new())]


def test_each_event_comes_once_and_those_of_a_lost_node_come_late(feed: event_feed.EventFeed, tmp_path: Path):
    record(tmp_path, B, (1, "crash"), (20, "fenced"), (21, "step"))
    assert (read_kinds(feed), read_kinds(feed)) == (["fenced"], [])
    record(tmp_path, A, (15, "node-down"), (20.1, "fenced"), (30, "booted"))
    assert read_kinds(feed) == ["node-down", "booted"]
    (tmp_path / A).rename(tmp_path / "away")
    assert read_kinds(feed) == []
    (tmp_path / "away").rename(tmp_path / A)
    assert read_kinds(feed) == []


def test_the_journal_stands_in_on_a_node_without_a_recorder(feed: event_feed.EventFeed, tmp_path: Path):
    entry = {"__REALTIME_TIMESTAMP": "20000000", "SYSLOG_IDENTIFIER": "pacemaker-controld", "MESSAGE": FENCED}
    (tmp_path / B).mkdir()
    (tmp_path / B / "journal").write_text(f"{json.dumps(entry)}\n{json.dumps(entry)[:50]}")
    assert (read_kinds(feed), read_kinds(feed)) == (["fenced"], [])
