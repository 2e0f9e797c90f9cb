"""Where proxy-watch sends connections, which sessions it ends, and when it refuses clients."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.services.fake_proxy import (
    INQUORATE,
    MASTER,
    OLD_WORKER,
    POOLED,
    PRIMARY,
    STANDBY,
    UNKNOWN,
    UNPOOLED,
    WORKER,
    FakeProxy,
)
from tuchanka.node.proxy import holding, watch
from tuchanka.node.proxy.haproxy import end_older_workers, read_route, write_route
from tuchanka.node.proxy.names import CHECK_EVERY_S

BOTH, KILL = {POOLED, UNPOOLED}, f"kill {OLD_WORKER}"
Look = Callable[..., bool]


@pytest.fixture
def proxy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeProxy:
    return FakeProxy(tmp_path, monkeypatch)


def start_watch(proxy: FakeProxy) -> Look:
    """Return a function that looks four times a second for so many seconds, and returns the last result."""
    watching = watch.Watch(proxy.names, proxy.settings, proxy.console)

    def look(seconds: float = 0.25) -> bool:
        for _ in range(int(4 * seconds)):
            proxy.time.sleep(0.25)
            is_settled = watching.look()
        return is_settled

    return look


@pytest.mark.parametrize(
    ("checks", "route", "effects", "refused", "said"),
    [
        ((PRIMARY, STANDBY), "pg1", [], set(), "accepting connections\n"),
        ((UNKNOWN, STANDBY), "pg1", [], set(), "accepting connections\n"),
        ((UNKNOWN, PRIMARY), "pg2", ["route pg2", "close pg1", KILL], set(), "the primary is pg2\naccepting"),
        ((STANDBY, STANDBY), "-", ["route -", "close pg1", KILL], BOTH, "pg1 is no longer the primary\nrefusing"),
        ((UNKNOWN, PRIMARY, PRIMARY), "-", ["route -", "close pg1", KILL], BOTH, "pg1 is no longer the primary"),
        ((PRIMARY, PRIMARY), "pg1", [], BOTH, "refusing new connections: HAProxy finds 2 primaries"),
        ((INQUORATE, STANDBY), "pg1", [], BOTH, "refusing new connections: pg1 has no quorum"),
    ],
)
def test_the_route_moves_before_the_sessions_of_a_former_primary_end(
    proxy: FakeProxy,
    capsys: pytest.CaptureFixture[str],
    *,
    checks: tuple[str, ...],
    route: str,
    effects: list[str],
    refused: set[int],
    said: str,
):
    proxy.checks = {f"pg{number}": check for number, check in enumerate(checks, 1)}
    start_watch(proxy)(1)
    assert (read_route(proxy.names), proxy.effects, proxy.refused) == (route, effects, [refused])
    assert capsys.readouterr().err.removeprefix("pooled clients wait for a primary\n").startswith(said)
    assert proxy.weighted == {f"for:pgbouncer/{route}"} - {"for:pgbouncer/-"}


def test_the_first_primary_ends_no_session(proxy: FakeProxy):
    write_route(proxy.names, "-")
    proxy.route = "-"
    start_watch(proxy)()
    assert proxy.effects == ["route pg1"]


def test_a_session_that_still_reached_another_node_is_ended(proxy: FakeProxy):
    proxy.in_use.add("pg2")
    assert start_watch(proxy)()
    assert proxy.effects == ["close pg2"]


@pytest.mark.parametrize(("master", "ended"), [("haproxy", [OLD_WORKER]), ("systemd", [])])
def test_only_older_workers_of_the_same_haproxy_are_ended(proxy: FakeProxy, master: str, ended: list[int]):
    for process in ((MASTER, 1, master), (WORKER + 1, MASTER), (5, 1), (6, 5), (7, MASTER, "sh")):
        proxy.add_process(*process)
    assert end_older_workers(WORKER) == ended
    assert proxy.effects == [f"kill {pid}" for pid in ended]


def test_clients_are_refused_once_haproxy_has_missed_a_check(proxy: FakeProxy):
    look, proxy.checks = start_watch(proxy), {}
    assert (look(1), proxy.refused) == (False, [])
    assert (look(), proxy.refused) == (False, [BOTH])


def test_a_stall_of_the_watch_is_no_silence_of_the_primary(proxy: FakeProxy):
    look = start_watch(proxy)
    look()
    proxy.checks["pg1"] = UNKNOWN
    proxy.time.sleep(2 * proxy.settings.silence_s)
    look()
    assert (proxy.refused, proxy.effects) == ([set()], [])


def test_a_refusal_is_repeated_because_a_reload_of_the_firewall_may_delete_it(proxy: FakeProxy):
    look = start_watch(proxy)
    look(3 * watch.REPEAT_S)
    proxy.checks["pg2"] = PRIMARY
    look(3 * watch.REPEAT_S)
    assert proxy.refused == [set(), BOTH, BOTH, BOTH]


@pytest.mark.parametrize(
    ("network", "refused"), [("open", set()), *((n, BOTH) for n in ("refused", "silent", "no route"))]
)
def test_a_primary_without_a_role_check_gets_clients_while_its_port_is_open(
    proxy: FakeProxy, network: str, refused: set[int]
):
    look, proxy.checks["pg1"] = start_watch(proxy), UNKNOWN
    look(1)
    proxy.network = network
    look(4)
    assert (proxy.refused[-1], proxy.effects) == (refused, [])
    assert len(proxy.attempts) <= 5 / watch.PROBE_EVERY_S
    proxy.checks["pg1"] = PRIMARY
    assert look()
    assert (proxy.refused[-1], any(attempt.is_open for attempt in proxy.attempts)) == (set(), False)


@pytest.mark.parametrize("network", ["refused", "silent", "no route"])
def test_pooled_clients_wait_from_a_failed_probe_until_a_role_check_passes(proxy: FakeProxy, network: str):
    look, proxy.checks["pg1"] = start_watch(proxy), UNKNOWN
    look(2)
    assert proxy.weighted == {"for:pgbouncer/pg1"}
    proxy.network = network
    look(2)
    proxy.network = "open"
    look(2)
    assert proxy.weighted == set()
    proxy.checks["pg2"] = PRIMARY
    look()
    assert proxy.weighted == {"for:pgbouncer/pg2"}


def test_pooled_clients_continue_without_a_role_check_once_the_port_has_stayed_open(proxy: FakeProxy):
    look, proxy.checks["pg1"], proxy.network = start_watch(proxy), UNKNOWN, "refused"
    look(2)
    proxy.network = "open"
    look(holding.UNCONFIRMED_S + 2)
    assert proxy.weighted == {"for:pgbouncer/pg1"}


def test_a_successful_attempt_counts_once(proxy: FakeProxy):
    probe = watch.PortProbe()
    assert [probe.has_connected(proxy.settings.nodes["pg1"], 5432) for _ in range(3)] == [False, True, False]


@pytest.mark.parametrize("budget", [0, 40])
def test_all_sessions_end_once_after_each_long_silence(
    proxy: FakeProxy, capsys: pytest.CaptureFixture[str], budget: int
):
    proxy.configure(budget=budget)
    look, proxy.network = start_watch(proxy), "silent"
    for _ in range(2):
        proxy.checks["pg1"], proxy.effects = UNKNOWN, []
        look(proxy.settings.silence_s)
        assert proxy.effects == []
        look(5)
        assert proxy.effects == ["close pg1", "close pg2", KILL]
        proxy.checks["pg1"] = PRIMARY
        look()
    assert [call.args for call in proxy.console.ask.mock_calls] == (2 * [("SHUTDOWN",)] if budget else [])
    assert "no primary was reached for 30 s" in capsys.readouterr().err


@pytest.mark.parametrize(("was_refusing", "refused"), [(False, {UNPOOLED}), (True, BOTH)])
def test_a_pause_keeps_the_pooled_port_as_it_was_and_keeps_its_clients(
    proxy: FakeProxy, was_refusing: bool, refused: set[int]
):
    look, proxy.checks["pg1"] = start_watch(proxy), STANDBY if was_refusing else PRIMARY
    look()
    proxy.pause()
    proxy.checks["pg1"] = STANDBY
    look(2 * proxy.settings.silence_s)
    assert (proxy.refused[-1], proxy.console.ask.called) == (refused, False)


@pytest.mark.parametrize(
    ("checks", "has_file", "route", "refused"),
    [({}, False, "-", [BOTH]), ({}, True, "pg1", [])],
    ids=["after a boot", "restart"],
)
def test_the_ports_are_closed_before_the_first_start_of_haproxy(
    proxy: FakeProxy, checks: dict[str, str], has_file: bool, route: str, refused: list[set[int]]
):
    proxy.checks, proxy.route = checks, ""
    if not has_file:
        Path(proxy.names.route).unlink()
    watch.prepare_route(proxy.names, proxy.settings)
    assert (read_route(proxy.names), proxy.refused) == (route, refused)


@pytest.mark.parametrize("budget", [0, 40])
def test_the_loop_hurries_until_the_route_is_settled_and_feeds_the_watchdog(
    proxy: FakeProxy, monkeypatch: pytest.MonkeyPatch, budget: int
):
    monkeypatch.setattr(watch, "notify_systemd", notify := Mock())
    Path(proxy.names.route).unlink()
    proxy.configure(budget=budget)
    proxy.route = "-"
    loop = partial(watch.watch_haproxy, proxy.names, proxy.settings, proxy.console)
    notify.side_effect = [None, None]  # a third round without a sleep fails
    assert proxy.time.run_rounds(loop, 2) == [watch.SOON_S, CHECK_EVERY_S]
    assert [call.args for call in notify.mock_calls] == 2 * [(b"WATCHDOG=1",)]
    assert proxy.console.ask_table.called == bool(budget)
