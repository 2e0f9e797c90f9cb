"""A replica's restart for new settings: its prediction, the wait of ``apply``, and the drain of a real standby."""

import asyncio
import json
import subprocess
from collections.abc import Iterator
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock, patch

import psycopg
import pytest

from tests.manage.replicas.test_topology import ARCHIVE, with_replica
from tests.measure.heartbeat.server import Server, binaries, created
from tests.patience import HANGS_S, until
from tests.postgres.recording import FAILS, RecordingNode
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.apply.acting import replicas
from tuchanka.manage.apply.planning.model import Difference, ReplicaRestart
from tuchanka.manage.apply.planning.replica_restarts import predict_restarts
from tuchanka.node.postgres.psql import command
from tuchanka.node.replica import files, server
from tuchanka.topology.types import Topology

LOWERED = Difference("pg1", "setting", "max_connections", "topology", "restart", instance="shop", direction=-1)


def with_limit(topology: Topology, value: int) -> Topology:
    (cluster,) = topology.clusters
    instance = replace(cluster.instances[0], settings={"max_connections": str(value)})
    return replace(topology, clusters=(replace(cluster, instances=(instance,)),))


def report_state(running: int, **more: bool) -> str:
    return json.dumps({"in_recovery": True, "streams": True, "limits": {"max_connections": running}} | more)


def make_replica(applied: Topology, states: list, control: int = 100, report: str = "following") -> RecordingNode:
    rendered = machine_files(applied, "far")
    node = RecordingNode(
        {
            files.SETTINGS: rendered[files.SETTINGS].content,
            files.REPORT.format("shop"): report,
            "json_build_object": states,
            "is-active": "active\ninactive\n",
            "pg_controldata": f"max_connections setting: {control}\n",
            "context = 'postmaster'": "max_connections\nshared_buffers\n",
        }
    )
    node.name, node.get = "far", AsyncMock(side_effect=lambda path: rendered[path].content.encode())
    return node


def predict(was: Topology, now: Topology, state: str, *taken: Difference, control: int = 100) -> list:
    paths = [path for path, _ in machine_files(now, "far").items() - machine_files(was, "far").items()]
    restarts = asyncio.run(predict_restarts(make_replica(was, [state], control), now, paths, taken))
    return [(restart.settings, restart.limits) for restart in restarts]


@pytest.mark.parametrize(
    ("keys", "limit", "expected"),
    [
        ("", 80, [(("max_connections",), {"max_connections": 80})]),
        ("", 150, [(("max_connections",), {"max_connections": 150})]),
        ("settings.max_connections = 100", 80, []),
        (f'delay = "1h"\n{ARCHIVE}', 80, []),
    ],
)
def test_a_replica_takes_the_primarys_limit_unless_it_has_its_own_or_a_delay(keys: str, limit: int, expected: list):
    was = with_replica(keys)
    assert predict(was, with_limit(was, limit), report_state(100), LOWERED) == expected


@pytest.mark.parametrize(("name", "expected"), [("shared_buffers", [(("shared_buffers",), {})]), ("work_mem", [])])
def test_only_a_setting_that_is_read_at_the_start_restarts_a_replica(name: str, expected: list):
    assert predict(with_replica(), with_replica(f'settings.{name} = "77MB"'), report_state(100)) == expected


def test_a_plan_finds_the_restart_that_an_earlier_change_has_left():
    same = with_replica()
    assert predict(same, same, report_state(100)) == []
    assert predict(same, same, report_state(100), control=80) == [(("max_connections",), {})]
    assert predict(same, same, report_state(100, needs_restart=True)) == [((), {})]
    assert predict(same, same, report_state(100, in_recovery=False), control=80) == []


def wait_for_restart(node: RecordingNode) -> None:
    deployment = SimpleNamespace(topology=with_limit(with_replica(), 80), machine=lambda _: node)
    restart = ReplicaRestart("far", "shop", ("max_connections",), {"max_connections": 80})
    with patch("asyncio.sleep", AsyncMock()):
        asyncio.run(replicas.wait_for_restart(deployment, restart, Silent()))


def test_apply_waits_until_the_replica_runs_with_the_new_limit():
    states = [report_state(100), FAILS, report_state(80, needs_restart=True), report_state(80)]
    node = make_replica(with_replica(), states, control=80)
    wait_for_restart(node)
    assert len(node.find_all("json_build_object")) == len(states)


def test_apply_does_not_wait_for_a_replica_that_needs_an_administrator():
    with pytest.raises(DeploymentError, match="its server does not start"):
        wait_for_restart(make_replica(with_replica(), [FAILS], report="waiting its server does not start"))


@pytest.fixture
def standby() -> Iterator[Server]:
    if not (programs := binaries()):
        pytest.skip("needs PostgreSQL")
    with created(programs) as plain:
        plain.stop()
        (plain.data / "standby.signal").touch()
        plain.start()
        yield plain


def connect(standby: Server) -> psycopg.Connection:
    return psycopg.connect(host=str(standby.folder), port=standby.port, user="postgres", dbname="postgres")


def refuses_logins(standby: Server) -> bool:
    try:
        connect(standby).close()
    except psycopg.OperationalError as error:
        return "shutting down" in str(error)
    return False


def begin_drain_and_die(standby: Server, seconds: float) -> None:
    """The server has to complete the drain without its caller."""
    argv = command(standby.port, programs=str(standby.programs), sockets=str(standby.folder))
    with subprocess.Popen(argv, stdin=subprocess.PIPE, text=True, cwd="/", **standby.account) as psql:
        psql.stdin.write(server.DRAIN.format(seconds=seconds))
        psql.stdin.close()
        until(lambda: psql.poll() is not None or refuses_logins(standby), "the refusal of logins")
        psql.kill()


@pytest.mark.slow
def test_a_drain_ends_idle_sessions_and_lets_a_transaction_finish(standby: Server):
    idle, busy = connect(standby), connect(standby)
    idle_pid = idle.info.backend_pid
    busy.execute("select 1")
    begin_drain_and_die(standby, 2 * HANGS_S)
    lives = "select pg_stat_clear_snapshot(); select from pg_stat_activity where pid = "
    until(lambda: not busy.execute(f"{lives}{idle_pid}").set_result(1).rowcount, "the end of the idle session")
    assert refuses_logins(standby)
    busy.commit()
    assert standby.process.wait(timeout=HANGS_S) == 0
    for connection in idle, busy:
        connection.close()


@pytest.mark.slow
def test_a_drain_does_not_wait_for_a_transaction_without_end(standby: Server):
    busy = connect(standby)
    busy.execute("select 1")
    begin_drain_and_die(standby, 1)
    assert standby.process.wait(timeout=HANGS_S) == 0
    busy.close()
