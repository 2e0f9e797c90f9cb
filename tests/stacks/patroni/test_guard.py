"""patroni-guard stops a primary only for a standby that would take over without losing commits."""

import os
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from tuchanka.node.guard import node
from tuchanka.node.guard.successors import Standby, find_objection, has_reserve

Key = dict[str, object]
GOOD = Standby("b", 0, {"state": "running"}, is_fit=True)
SYNCHRONOUS, QUORUM = {"synchronous_mode": True}, {"synchronous_mode": "quorum"}


@pytest.mark.parametrize(
    ("config", "sync", "standbys"),
    [
        ({}, {}, [GOOD]),
        ({}, {}, [replace(GOOD, lag_bytes=1 << 20)]),
        ({"maximum_lag_on_failover": "1kB"}, {}, [replace(GOOD, lag_bytes=1 << 20)]),
        ({"synchronous_mode": False}, {}, [replace(GOOD, name="c", is_fit=False), GOOD]),
        (SYNCHRONOUS, {"sync_standby": "b"}, [GOOD]),
        (
            SYNCHRONOUS | {"maximum_lag_on_failover": 1 << 50},
            {"sync_standby": "b"},
            [replace(GOOD, lag_bytes=1 << 30)],
        ),
        (QUORUM, {"sync_standby": "b,c", "quorum": 1}, [GOOD, replace(GOOD, name="c", is_fit=False)]),
    ],
)
def test_a_standby_takes_over(config: Key, sync: Key, standbys: list[Standby]):
    assert find_objection(config, sync, standbys) == ""


@pytest.mark.parametrize(
    ("config", "sync", "standbys", "said"),
    [
        ({"pause": True}, {}, [GOOD], "Patroni is paused"),
        ({}, {}, [], "no standby is streaming"),
        ({}, {}, [replace(GOOD, is_fit=False)], "b lacks free space"),
        ({}, {}, [replace(GOOD, status={})], "b has no Patroni"),
        ({}, {}, [replace(GOOD, status={**GOOD.status, "tags": {"nofailover": True}})], "b has the tag nofailover"),
        ({}, {}, [replace(GOOD, status={**GOOD.status, "watchdog_failed": True})], "b has no watchdog"),
        ({"maximum_lag_on_failover": 1 << 30}, {}, [replace(GOOD, lag_bytes=2 << 20)], "b lags"),
        ({"maximum_lag_on_failover": 100}, {}, [replace(GOOD, lag_bytes=101)], "b lags"),
        ({"maximum_lag_on_failover": 0}, {}, [replace(GOOD, lag_bytes=1)], "b lags"),
        (SYNCHRONOUS, {"sync_standby": None}, [GOOD], "b is not synchronous"),
        ({"synchronous_mode": "yes"}, {}, [GOOD], "b is not synchronous"),
        (SYNCHRONOUS, {"sync_standby": "bb"}, [GOOD, replace(GOOD, name="bb", is_fit=False)], "bb lacks free space"),
        (QUORUM, {"sync_standby": "b,c", "quorum": 1}, [GOOD], "too few standbys"),
    ],
)
def test_the_primary_stays(config: Key, sync: Key, standbys: list[Standby], said: str):
    assert said in find_objection(config, sync, standbys)


def test_the_reserve_is_a_share_of_a_small_disk_and_a_size_on_a_large_disk():
    assert [has_reserve(free << 30, 100 << 30) for free in (4, 5)] == [False, True]
    assert [has_reserve(free << 30, 10 << 40) for free in (9, 10)] == [False, True]


def test_the_probe_covers_a_separate_wal_directory_and_leaves_nothing(tmp_path: Path):
    (tmp_path / "pg_wal").symlink_to(tmp_path / "wal")
    assert node.find_trouble(str(tmp_path)) == f"cannot write to {tmp_path}/pg_wal (No such file or directory)"
    (tmp_path / "wal").mkdir()
    assert node.find_trouble(str(tmp_path)) == ""
    assert sorted(path.name for path in tmp_path.rglob("*")) == ["pg_wal", "wal"]


def test_another_server_on_the_port_is_not_taken_for_the_instance(tmp_path: Path):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=tmp_path) as backend:
        assert node.find_postmaster(backend.pid, str(tmp_path)) == os.getpid()
        assert node.find_postmaster(backend.pid, str(tmp_path.parent)) is None
