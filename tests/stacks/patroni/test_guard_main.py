"""When the loop of patroni-guard stops a primary, removes the VIP, and offers its node as a successor."""

import json
import signal
import sys
from dataclasses import asdict, replace
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.stacks.patroni.fake_peers import SETTINGS, FakePeers
from tests.stepped_time import SteppedTime
from tuchanka.node.guard import main
from tuchanka.node.guard.collation import VERSIONS
from tuchanka.node.guard.main import EVERY_S, HANDOVER_EVERY_S, LAGS

POSTMASTER, FULL, RETRY_TIMEOUT = 40, "cannot write", 5
HANDOVER = ["SIGTERM patroni", f"SIGINT {POSTMASTER}", "close session"]


class Node:
    """Stands for ``guard.node`` and the session. At first it is a healthy primary, with the fit standby b."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.role, self.trouble, self.lags = "primary", "", ['{"b": 0}']
        self.is_roomy = self.has_patroni = self.has_vip = self.is_ours = True
        self.effects, self.queries = list[str](), list[str]()
        self.permits, self.versions = list[bool](), ""
        self.peers, self.time = FakePeers(monkeypatch), SteppedTime(monkeypatch, main)
        self.peers.keys = {
            "/shop/leader": "a",
            "/shop/config": json.dumps({"retry_timeout": RETRY_TIMEOUT}),
            **{f"/shop/members/{name}": json.dumps({"api_url": f"https://{name}/patroni"}) for name in "abc"},
            "/fit/b": "",
        }
        monkeypatch.setattr(main, "node", self)
        monkeypatch.setattr(main, "Session", lambda *_: self)
        monkeypatch.setattr(main, "os", Mock(kill=lambda pid, number: self.effects.append(f"{number.name} {pid}")))
        self.guard = main.Guard(SETTINGS)

    def watch(self, rounds: int = 1) -> float:
        """Let the guard look so often, and return its last pause."""
        return self.time.run_rounds(self.guard.watch, rounds)[-1]

    def send(self, query: str) -> bool:
        self.queries.append(query)
        return self.role != "stopped"

    def receive(self, *_: object, **__: object) -> list[str] | None:
        assert self.role != "stopped"
        if self.queries[-1] == VERSIONS:
            return [self.versions]
        return self.lags if self.queries[-1] == LAGS else ["t" if self.role == "standby" else "f", "41"]

    def close(self) -> None:
        self.effects.append("close session")

    def find_postmaster(self, *_: object) -> int | None:
        return POSTMASTER if self.is_ours else None

    def find_trouble(self, _data: str) -> str:
        return self.trouble

    def permit_archiving(self, _data: str) -> None:
        self.permits.append(True)

    def suspend_archiving(self, _data: str) -> None:
        self.permits.append(False)

    def has_room(self, _data: str) -> bool:
        return self.is_roomy

    def has_address(self, _address: str) -> bool:
        return self.has_vip

    def signal_program(self, _unit: str, name: str, number: int) -> bool:
        if number and self.has_patroni:
            self.effects.append(f"{signal.Signals(number).name} {name}")
        return self.has_patroni

    def release_address(self, address: str, _unit: str) -> None:
        self.effects.append(f"release {address}")
        self.has_vip = False


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Node:
    return Node(monkeypatch)


def test_only_the_leader_gets_the_permit_to_archive(node: Node):
    node.role, node.peers.keys["/shop/leader"] = "standby", "b"
    node.watch(2)
    node.role = "primary"
    node.watch(2)
    assert node.permits == [False]
    node.peers.keys["/shop/leader"] = "a"
    node.watch(2)
    assert node.permits == [False, True]


@pytest.mark.parametrize("before", [{}, {"role": "standby", "trouble": FULL}, {"role": "stopped"}])
def test_a_primary_is_stopped_after_its_patroni_once_its_own_trouble_has_lasted(
    node: Node, capsys: pytest.CaptureFixture[str], before: dict[str, object]
):
    vars(node).update(before)
    node.watch(3 * RETRY_TIMEOUT)
    node.role, node.trouble = "primary", FULL
    assert (node.watch(RETRY_TIMEOUT - 1), node.effects) == (EVERY_S, [])
    assert (node.watch(), node.effects) == (HANDOVER_EVERY_S, HANDOVER)
    assert "run 'tuchanka restore a'" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("state", "keys", "down", "said"),
    [
        ({"role": "standby"}, {}, set(), ""),
        ({"is_ours": False}, {}, set(), ""),
        ({"has_patroni": False}, {}, set(), ""),
        ({}, {"/shop/leader": "b"}, set(), ""),
        ({}, {"/shop/config": '{"pause": true}'}, set(), "but stays: Patroni is paused"),
        ({"lags": None}, {}, set(), "but stays: the server does not report its standbys"),
        ({"lags": ['{"c": 0}']}, {}, set(), "but stays: c lacks free space"),
        ({}, {}, {"b"}, "but stays: b has no Patroni"),
        ({}, {}, {*SETTINGS.etcd}, "the primary is not guarded"),
    ],
)
def test_a_server_in_trouble_stays_and_the_reason_is_logged_once(
    node: Node,
    capsys: pytest.CaptureFixture[str],
    *,
    state: dict[str, object],
    keys: dict[str, str],
    down: set[str],
    said: str,
):
    vars(node).update(state, trouble=FULL)
    node.peers.keys, node.peers.down = node.peers.keys | keys, down
    node.watch(3 * RETRY_TIMEOUT)
    assert node.effects == []
    assert [said in line for line in capsys.readouterr().err.splitlines()] == ([True] if said else [])


@pytest.mark.parametrize("change", [{"role": "primary"}, {"role": "stopped"}, {"trouble": FULL}, {"is_roomy": False}])
def test_only_a_healthy_standby_with_free_space_is_a_successor(node: Node, change: dict[str, object]):
    node.role = "standby"
    node.watch()
    assert "/fit/a" in node.peers.keys
    vars(node).update(change)
    node.watch()
    assert "/fit/a" not in node.peers.keys


@pytest.mark.parametrize("role", ["primary", "standby"])
def test_a_healthy_primary_runs_the_query_that_must_later_work_without_its_disk(node: Node, role: str):
    node.role = role
    node.watch()
    assert (LAGS in node.queries) == (role == "primary")


def test_after_a_handover_the_vip_goes_with_the_leader_key(node: Node, capsys: pytest.CaptureFixture[str]):
    node.trouble = FULL
    node.watch(RETRY_TIMEOUT + 1)
    node.role = "stopped"
    assert (node.watch(), node.effects) == (HANDOVER_EVERY_S, HANDOVER)
    del node.peers.keys["/shop/leader"]
    assert (node.watch(2), node.effects) == (EVERY_S, [*HANDOVER, f"release {SETTINGS.vip}"])
    assert f"removed {SETTINGS.vip}" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("has_patroni", "config", "vip", "is_released"),
    [
        (False, "{}", SETTINGS.vip, True),
        (True, "{}", SETTINGS.vip, False),
        (False, '{"pause": true}', SETTINGS.vip, False),
        (False, "{}", "", False),
    ],
)
def test_the_vip_of_a_stopped_server_is_removed_only_without_patroni_and_without_a_pause(
    node: Node, has_patroni: bool, config: str, vip: str, is_released: bool
):
    node.role, node.has_patroni, node.guard = "stopped", has_patroni, main.Guard(replace(SETTINGS, vip=vip))
    node.peers.keys |= {"/shop/leader": "b", "/shop/config": config}
    node.watch()
    assert node.has_vip != is_released


def test_the_program_reads_its_settings(node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    (tmp_path / "shop.json").write_text(json.dumps(asdict(replace(SETTINGS, node="c"))))
    monkeypatch.setattr(sys, "argv", ["patroni-guard", str(tmp_path / "shop.json")])
    node.role = "standby"
    node.time.run_rounds(main.main)
    assert "/fit/c" in node.peers.keys


@pytest.fixture
def mark(node: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The mark of a standby whose glibc is newer than the version in pg_database."""
    monkeypatch.chdir(tmp_path)
    Path("data").mkdir()
    Path("data/PG_VERSION").write_text("17\n")
    node.role, node.versions, node.peers.keys["/shop/leader"] = "standby", "2.41", "b"
    return Path("data.other-collation")


def test_a_standby_with_another_collation_version_stays_marked_until_that_is_accepted(node: Node, mark: Path):
    node.watch(2)
    del node.peers.keys["/shop/leader"]
    node.watch()
    assert (mark.exists(), "/fit/a" in node.peers.keys) == (True, False)
    mark.rename("data.accepted-collation")
    node.peers.keys["/shop/leader"] = "b"
    node.watch()
    assert (mark.exists(), "/fit/a" in node.peers.keys) == (False, True)
    node.versions = "2.44"
    node.watch()
    assert mark.exists()


def test_a_standby_with_the_primarys_collation_version_is_not_marked(node: Node, mark: Path):
    node.watch()
    node.peers.keys["/fit/.collation"] = "2.41"
    node.watch()
    assert not mark.exists()


def test_no_copy_is_marked_without_a_primary(node: Node, mark: Path):
    del node.peers.keys["/shop/leader"]
    node.watch()
    assert not mark.exists()


def test_the_primary_publishes_its_collation_versions(node: Node, mark: Path):
    node.watch()
    node.role, node.peers.keys["/shop/leader"] = "primary", "a"
    node.watch()
    assert (mark.exists(), node.peers.keys["/fit/.collation"]) == (False, "2.41")
    node.versions = ""
    node.watch()
    assert node.peers.keys["/fit/.collation"] == ""
