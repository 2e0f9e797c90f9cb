"""A temporary server serves only once it is verified and cut off from the live instance."""

from collections.abc import Mapping
from typing import Any

import pytest

from tests import clock
from tests.cluster.archive.recoveries import COPY, EFFECTS, FORGET, IS_RESTORED, POINT, RECOVERS, REPLAY, STOP
from tests.postgres.recording import FAILS, RecordingNode
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.node.archive.aside import Aside, discard_aside, make_aside

ASIDE = Aside("shop", 17, "a", 5499)
NAMES = {
    "stop service": "^systemctl stop postgres-shop-aside",
    "serve": "^systemd-run",
    "delete config": "rm -rf -- /etc",
    "delete data": r"rm -rf -- \S+shop\.aside ",
    "begin": r"\.making 17$",
    "end": r"rm -rf -- \S+\.making",
    "configure": r"^\S+/postgresql\.conf",
    "cut off": "update pg_subscription",
    "link tablespaces": " home /",
    "make tablespace": "^sh -s tablespace ",
    **EFFECTS,
}
DELETE = ["own config", "delete config", "delete data"]
ANEW = ["stop service", *DELETE, "make parents", "begin", "own config", "tell", *COPY, "remember"]
SERVE = ["verify", *FORGET, "cut off", "stop server", "link tablespaces", "serve", "end"]
CREATES = 'FATAL:  read-only\nCONTEXT:  WAL redo at 0/3000060 for Tablespace/CREATE: 16443 "/mnt/fast"\n'


def make(node: RecordingNode) -> list[str]:
    clock.run(make_aside(node, ASIDE, POINT, "10.0.0.0/24", node.note))
    return node.list_effects(NAMES)


@pytest.mark.parametrize(
    ("replies", "restore"),
    [
        ({}, ANEW),
        (IS_RESTORED, []),
        (IS_RESTORED | {"sed -n 4p": "5499"}, []),
        (IS_RESTORED | {"sed -n 4p": "5500"}, ["stop server", *ANEW]),
        (IS_RESTORED | {"later-1$": ""}, ANEW),
    ],
)
def test_only_the_same_interrupted_replay_is_continued(replies: Mapping[str, Any], restore: list[str]):
    node = RecordingNode(replies, RECOVERS)
    assert make(node) == ["await unit", *restore, "configure", *REPLAY, *SERVE]
    assert node.find_all(r"--tablespace-map-all=(\S+)") == [f"{ASIDE.paths.data}.tablespaces"] * bool(restore)


def test_a_tablespace_that_is_younger_than_the_backup_gets_a_directory_of_the_copy():
    node = RecordingNode({" wait_for_replay ": [FAILS, ""], "^tail": CREATES}, IS_RESTORED, RECOVERS)
    assert make(node) == ["await unit", "configure", *REPLAY, "make tablespace", *REPLAY, *SERVE]
    assert node.find_all(r" (replay|home) /.* /mnt/fast$") == ["replay", "home"]


@pytest.mark.parametrize(("log", "replays"), [("FATAL:  read-only\n", 1), (CREATES, 2)])
def test_a_replay_that_no_new_tablespace_cures_has_failed(log: str, replays: int):
    node = RecordingNode({" wait_for_replay ": [FAILS, FAILS, ""], "^tail": log}, IS_RESTORED, RECOVERS)
    with raises_code(DeploymentError, "target-not-reached", "read-only"):
        make(node)
    effects = node.list_effects(NAMES)
    assert (effects.count("start server"), effects[-3:]) == (replays, DELETE)


def test_its_servers_stop_before_its_files_are_deleted():
    node = RecordingNode()
    assert clock.run(discard_aside(node, ASIDE))
    assert node.list_effects(NAMES) == ["stop service", *STOP, *DELETE]
