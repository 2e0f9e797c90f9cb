"""Which replica may take over, what rules out a primary, and when a replica has all that the archive has."""

import json
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from tests import clock
from tests.cluster.archive.recoveries import ARCHIVE, INFO, POINT, REFUSED
from tests.manage.replicas.simulation import KEPT
from tests.manage.replicas.test_topology import with_replica
from tests.postgres.recording import FAILS, RecordingNode
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.base.runner import Completed
from tuchanka.manage.replicas import disaster
from tuchanka.node.archive.lineage import Lineage

CONTROL = """Database cluster state: in archive recovery
Latest checkpoint location: 0/3000000
Latest checkpoint's TimeLineID: 1
Minimum recovery ending location: 0/4000128
Min recovery ending loc's timeline: {}"""
BEHIND, CURRENT = (json.dumps({"in_recovery": True, "replayed": end}) for end in ("0/4000100", "0/4000128"))


@pytest.mark.parametrize(
    ("keys", "is_disaster", "force", "advice"),
    [("", False, False, "apply"), ("", True, False, "second primary.*--force"), ('delay = "1h"', True, True, "--at")],
)
def test_a_refusal_gives_advice_that_can_be_followed(keys: str, is_disaster: bool, force: bool, advice: str):
    with raises_code(InputError, "unsupported", advice):
        disaster.check_successor(with_replica(keys).replicas[0], is_disaster=is_disaster, force=force)


@pytest.mark.parametrize(("keys", "force"), [("", True), ("promotable = true", False)])
def test_only_a_reporting_replica_needs_force(keys: str, force: bool):
    disaster.check_successor(with_replica(keys).replicas[0], is_disaster=True, force=force)


@pytest.mark.parametrize("node", ["a", "pg1"])
def test_only_a_standby_or_no_server_rules_out_a_primary(node: str):
    def probe(role: str | Completed, ping: int) -> None:
        machine = RecordingNode({"in_hot_standby": role, "pg_isready": Completed(ping, "", "")})
        clock.run(disaster.rule_out_primary(machine, replace(KEPT, others={node: "10.0.0.1"}), node))

    probe("on", 0)
    probe(FAILS, 2)
    with raises_code(DeploymentError, "primary-running"):
        probe("off", 0)
    for status in (0, 1, 3, 127):
        with raises_code(DeploymentError, "state-unknown", node):
            probe(FAILS, status)


@pytest.fixture(autouse=True)
def resolve(monkeypatch: pytest.MonkeyPatch) -> AsyncMock:
    monkeypatch.setattr(disaster, "read_sound_backups", AsyncMock(return_value=(None, Lineage(2, {1: "0/4000028"}))))
    monkeypatch.setattr(disaster, "resolve_target", resolve := AsyncMock(return_value=POINT))
    return resolve


def drain(replies: dict, *, force: bool = False) -> str:
    node = RecordingNode(replies, {"json_build_object": CURRENT, "pg_controldata": CONTROL.format(2)}, ARCHIVE)
    return clock.run(disaster.drain_archive(node, KEPT, 60, node.note, force=force))


def test_a_pause_of_the_replay_is_not_its_end():
    assert drain({"json_build_object": [BEHIND] * 100 + [CURRENT]}) == ""


@pytest.mark.parametrize(
    ("replies", "cause"),
    [({"json_build_object": BEHIND}, "stalled"), ({"pg_controldata": CONTROL.format(1)}, "abandoned")],
)
def test_archived_commits_are_given_up_only_by_force(replies: dict, cause: str):
    with raises_code(DeploymentError, "behind-archive", f"19:11:00.*{cause}"):
        drain(replies)
    assert cause in drain(replies, force=True)


def test_an_archive_without_a_known_end_is_announced(resolve: AsyncMock):
    assert "can't be read" in drain({" info$": REFUSED})
    resolve.side_effect = DeploymentError("it lacks a segment", code="archive-gap")
    assert "lacks a segment" in drain({})


def test_an_archive_that_fails_midway_proves_nothing(resolve: AsyncMock):
    with raises_code(DeploymentError, "archive-unreadable"):
        drain({" info$": [INFO, REFUSED]})
    resolve.side_effect = DeploymentError("its checksum is wrong", code="archive-unreadable")
    with raises_code(DeploymentError, "archive-unreadable", "--force"):
        drain({})
    assert "checksum" in drain({}, force=True)


def test_force_does_not_override_a_growing_archive():
    with raises_code(DeploymentError, "primary-running", "grows"):
        drain({" info$": [INFO, INFO.replace('"max":"0', '"max":"1').replace('"max": "0', '"max": "1')]}, force=True)
