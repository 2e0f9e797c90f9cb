"""The verbs of the program on a proxy, its talk with HAProxy, and the limit of PgBouncer's pools."""

import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.patience import HANGS_S
from tests.services.fake_proxy import POOLED, PRIMARY, STANDBY, UNKNOWN, UNPOOLED, FakeProxy
from tuchanka.node.proxy import control, haproxy, pools
from tuchanka.node.proxy.lease import Lease
from tuchanka.node.proxy.names import CHECK_EVERY_S, LEASE_S

POOL = {"database": "app", "pool_mode": "transaction", "cl_waiting": 0}
POOL |= dict.fromkeys(("sv_active", "sv_idle", "sv_used", "sv_login"), 0)


@pytest.fixture
def proxy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeProxy:
    proxy = FakeProxy(tmp_path, monkeypatch)
    monkeypatch.setattr(control, "ProxyNames", lambda _: proxy.names)
    monkeypatch.setattr(control, "Session", lambda *_: proxy.console)
    return proxy


@pytest.fixture(autouse=True)
def programs(monkeypatch: pytest.MonkeyPatch) -> dict[str, Mock]:
    """The programs that ``control`` runs; at first they succeed."""
    programs = {name: Mock(return_value=Mock(returncode=0, stdout="f\n")) for name in ("psql", "systemctl")}
    imitation = Mock(run=lambda argv, **_: programs[argv[0]](), TimeoutExpired=subprocess.TimeoutExpired)
    monkeypatch.setattr(control, "subprocess", imitation)
    return programs


def run_verb(verb: str) -> int:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys, "argv", ["proxy", "shop", str(POOLED), verb])
        return control.main()


def list_problems(capsys: pytest.CaptureFixture[str]) -> list[str]:
    assert run_verb("check") == 0
    return [line.removeprefix("the proxy of shop: ") for line in capsys.readouterr().out.splitlines()]


@pytest.mark.parametrize(
    ("verb", "answer", "version", "status"),
    [("pause", [], [], 0), ("pause", None, [], 1), ("resume", None, [], 0), ("resume", None, None, 1)],
    ids=["paused", "pause failed", "was not paused", "no PgBouncer"],
)
def test_a_pause_and_its_end_fail_if_pgbouncer_has_not_done_them(
    proxy: FakeProxy, capsys: pytest.CaptureFixture[str], *, verb: str, answer: object, version: object, status: int
):
    proxy.console.receive.return_value, proxy.console.ask.return_value = answer, version
    assert run_verb(verb) == status
    proxy.console.send.assert_called_once_with(verb.upper())
    assert ("PgBouncer did not do it" in capsys.readouterr().err) == bool(status)


@pytest.mark.parametrize(
    ("checks", "route", "held_s"),
    [
        ({"pg1": STANDBY, "pg2": PRIMARY}, "pg2", 0),
        ({"pg1": PRIMARY}, "pg1", LEASE_S),
        ({"pg1": STANDBY, "pg2": PRIMARY}, "pg1", LEASE_S + control.NO_PRIMARY_S),
        ({}, "pg2", LEASE_S + control.NO_PRIMARY_S),
    ],
    ids=["new primary", "same primary", "route not moved", "no HAProxy"],
)
def test_clients_are_held_until_a_new_primary_or_the_end_of_the_lease(
    proxy: FakeProxy, monkeypatch: pytest.MonkeyPatch, checks: dict[str, str], route: str, held_s: float
):
    monkeypatch.setattr(control, "LOOK_EVERY_S", 0.25)
    Path(proxy.names.lease).write_text("pg1\n")
    proxy.checks, proxy.route = checks, route
    proxy.time.after_sleep = proxy.console.send.assert_not_called
    assert run_verb("hold") == 0
    assert sum(proxy.time.sleeps) == pytest.approx(held_s, abs=0.3)
    proxy.console.send.assert_called_once_with("RESUME")


@pytest.mark.parametrize(("answer", "steps"), [([], ["PAUSE", b"READY=1", "hold", "RESUME"]), (None, ["PAUSE"])])
def test_the_unit_is_ready_only_when_the_clients_are_paused(
    proxy: FakeProxy, monkeypatch: pytest.MonkeyPatch, answer: object, steps: list[object]
):
    monkeypatch.setattr(control, "notify_systemd", proxy.console.send)
    monkeypatch.setattr(control, "hold_pause", lambda _: proxy.console.send("hold"))
    proxy.console.receive.return_value = answer
    assert run_verb("pause-and-hold") == (answer is None)
    assert [call.args[0] for call in proxy.console.send.call_args_list] == steps


def test_a_pause_waits_for_transactions_but_not_for_session_pools(proxy: FakeProxy):
    sessions = POOL | {"pool_mode": "session", "sv_active": 3}
    proxy.console.receive.return_value = None
    proxy.console.ask_table.side_effect = [[sessions, POOL | {"sv_active": count}] for count in (2, 2, 1, 0)]
    assert (run_verb("pause"), proxy.console.ask_table.call_count) == (0, 4)


@pytest.mark.parametrize(("logins", "waited_s"), [(3, 3 * pools.LOGIN_EVERY_S), (10**4, pools.LOGIN_ENDS_S)])
def test_a_pause_waits_a_limited_time_for_a_login_while_no_pool_grows(proxy: FakeProxy, logins: int, waited_s: float):
    proxy.configure(user_limit="7")
    proxy.console.ask_table.side_effect = [*logins * [[POOL | {"sv_login": 1}]], [POOL]]
    proxy.time.after_sleep = lambda: proxy.console.ask.assert_called_once_with("SET max_user_connections = 1")
    assert (run_verb("pause"), sum(proxy.time.sleeps)) == (0, pytest.approx(waited_s, abs=0.01))
    proxy.console.ask.assert_called_with("SET max_user_connections = 7")


def test_the_end_of_a_killed_pause_lets_the_pools_grow_again(proxy: FakeProxy):
    assert run_verb("resume") == 0
    proxy.console.ask.assert_called_once_with("SET max_user_connections = 0")


def test_a_lease_ends_when_its_file_is_removed(proxy: FakeProxy):
    Path(proxy.names.lease).write_text("pg1\n")
    lease = Lease(proxy.names.lease)
    assert (lease.measure_remaining(), lease.node) == (LEASE_S, "pg1")
    Path(proxy.names.lease).unlink()
    assert lease.measure_remaining() == 0


def test_a_stall_of_the_proxy_does_not_end_a_lease(proxy: FakeProxy):
    Path(proxy.names.lease).write_text("pg1\n")
    lease = Lease(proxy.names.lease)
    lease.measure_remaining()
    proxy.time.sleep(10 * LEASE_S)
    assert 0 < lease.measure_remaining() < LEASE_S


def test_prepare_only_creates_the_route_and_watch_goes_on(proxy: FakeProxy):
    Path(proxy.names.route).unlink()
    assert (run_verb("prepare"), haproxy.read_route(proxy.names), proxy.refused) == (0, "-", [{5432, 5532}])
    assert proxy.time.run_rounds(lambda: run_verb("watch")) == [CHECK_EVERY_S]


@pytest.mark.parametrize(
    ("checks", "budget", "problems"),
    [
        ({"pg1": PRIMARY}, 0, []),
        ({"pg1": PRIMARY}, 40, ["PgBouncer does not answer"]),
        ({}, 0, ["HAProxy does not answer"]),
        ({"pg1": PRIMARY, "pg2": PRIMARY}, 0, ["HAProxy finds 2 primaries, so clients are refused"]),
        ({"pg1": UNKNOWN}, 0, ["no role check confirms the primary, so clients are sent to the last primary"]),
    ],
)
def test_the_check_names_what_keeps_clients_from_the_primary(
    proxy: FakeProxy, capsys: pytest.CaptureFixture[str], checks: dict[str, str], budget: int, problems: list[str]
):
    proxy.checks, proxy.console.ask.return_value = checks, None
    proxy.configure(budget=budget)
    assert [problem.partition(":")[0] for problem in list_problems(capsys)] == problems


def test_a_single_late_role_check_is_no_problem(proxy: FakeProxy, capsys: pytest.CaptureFixture[str]):
    proxy.checks["pg1"] = UNKNOWN
    proxy.time.after_sleep = lambda: proxy.checks.update(pg1=PRIMARY)
    assert list_problems(capsys) == []


@pytest.mark.parametrize(
    ("outcome", "error"),
    [
        (Mock(returncode=2, stderr="psql: connection to server failed: FATAL: no role\nhint"), "FATAL: no role"),
        (Mock(returncode=2, stderr=""), "psql ended with 2"),
        (Mock(returncode=0, stdout="t\n"), "the server is a standby"),
        (subprocess.TimeoutExpired("psql", 5), "no answer within 5 s"),
    ],
)
def test_the_check_logs_in_on_both_ports_unless_clients_are_paused(
    proxy: FakeProxy, programs: dict[str, Mock], capsys: pytest.CaptureFixture[str], outcome: object, error: str
):
    programs["psql"].side_effect = 2 * [outcome]
    assert list_problems(capsys) == [
        f"a login and a query on port {port} fail: {error}" for port in (POOLED, UNPOOLED)
    ]
    proxy.pause()
    assert list_problems(capsys) == []


def test_a_stopped_watch_is_a_problem(
    proxy: FakeProxy, programs: dict[str, Mock], capsys: pytest.CaptureFixture[str]
):
    programs["systemctl"].return_value.returncode = 3
    (problem,) = list_problems(capsys)
    assert f"systemctl start {proxy.names.watch}" in problem


def test_haproxy_gets_a_line_and_its_silence_is_an_empty_answer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.chdir(tmp_path)
    assert haproxy.tell_haproxy("status", "show info") == ""
    with socket.create_server("status", family=socket.AF_UNIX) as listener, ThreadPoolExecutor(1) as pool:
        listener.settimeout(HANGS_S)
        monkeypatch.setattr(haproxy, "ANSWER_S", HANGS_S)
        told = pool.submit(haproxy.tell_haproxy, "status", "show info")
        with listener.accept()[0] as connection:
            connection.sendall(connection.recv(100).upper())
        assert told.result() == "SHOW INFO\n"
        monkeypatch.setattr(haproxy, "ANSWER_S", 0.001)
        assert haproxy.tell_haproxy("status", "show info") == ""


@pytest.mark.parametrize(("count", "size", "timeout", "answer"), [(3, 12, 600, []), (37, 1, 1, None)])
def test_pools_shrink_to_the_budget_and_close_idle_connections_if_that_is_not_enough(
    proxy: FakeProxy, capsys: pytest.CaptureFixture[str], *, count: int, size: int, timeout: int, answer: object
):
    proxy.console.ask_table.return_value = count * [POOL | {"sv_idle": 15, "sv_used": 5}]
    proxy.console.ask.return_value = answer
    pools.PoolLimiter(proxy.console, proxy.settings).look()
    commands = [call.args[0] for call in proxy.console.ask.mock_calls]
    assert commands == [
        f"SET default_pool_size = {size}",
        f"SET server_idle_timeout = '{timeout}'",
        "SET server_lifetime = '3600'",
    ]
    assert ("did not accept" in capsys.readouterr().err) == (answer is None)


def test_idle_server_connections_are_closed_as_long_as_clients_wait_for_a_primary(proxy: FakeProxy):
    proxy.console.ask_table.return_value = [POOL]
    limiter = pools.PoolLimiter(proxy.console, proxy.settings)
    for is_holding in (False, True, True, False):
        limiter.look(is_holding=is_holding)
    assert [call.args[0].split("'")[1] for call in proxy.console.ask.mock_calls[1::3]] == ["600", "0.01", "600"]


@pytest.mark.parametrize(("count", "questions", "commands"), [(1, 40, 120), (0, 2, 0)])
def test_a_silent_pgbouncer_is_asked_rarely(proxy: FakeProxy, count: int, questions: int, commands: int):
    proxy.console.ask_table.return_value = count * [POOL | {"sv_active": 1}]
    limiter = pools.PoolLimiter(proxy.console, proxy.settings)
    for _ in range(80):
        limiter.look()
        proxy.time.sleep(0.125)
    assert (proxy.console.ask_table.call_count, proxy.console.ask.call_count) == (questions, commands)
