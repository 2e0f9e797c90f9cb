"""Subscriptions and prepared transactions in a former primary's WAL, the consumers' timeouts, and slots at risk."""

import asyncio
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock, patch

import pytest

from tests.cluster.monitoring.test_alarms import alarms, copies
from tests.findings import list_reported_problems, problems
from tests.measure.heartbeat.server import Server, binaries, created
from tests.measure.session.replicated import pair
from tests.patience import until
from tests.stacks.pacemaker.views import CLUSTER
from tests.stacks.test_logical_slots import INSTANCE, TOPOLOGY
from tuchanka.api.call import Call, Frontend
from tuchanka.api.operating import run_with_consent
from tuchanka.base.errors import NotConfirmed
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Completed
from tuchanka.cluster import logical_slots
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.manage.moves.statements import keep_from_now
from tuchanka.manage.operations import update
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.node.postgres.written import ORIGINS, Tail, written_after
from tuchanka.node.slots import timeouts
from tuchanka.node.slots.subscriptions import SubscriptionGuard
from tuchanka.node.slots.timeouts import is_logical_consumer
from tuchanka.postgres.durability import find_unsafe_settings
from tuchanka.postgres.logical_slots import SlotState
from tuchanka.postgres.lost_commits import count_loss
from tuchanka.postgres.readiness import FACTS, read_facts
from tuchanka.services.templating import fill
from tuchanka.stacks.common.slot_guard import NAME, UNITS, guard_files
from tuchanka.stacks.patroni.render import PACKAGE
from tuchanka.topology.load import parse

PROGRAMS = binaries()
LOST = SlotState("feed", survives=False, says="would not survive a failover: it is invalid", failover=True)


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    if PROGRAMS is None:
        pytest.skip("needs PostgreSQL's server programs and a user to run them")
    with created(PROGRAMS) as made:
        made.sql("alter system set wal_level = logical", "alter system set max_prepared_transactions = 5")
        made.stop()
        made.start()
        yield made


def subscribe(server: Server, name: str) -> str:
    """Create a subscription that never connects, and return the name of its origin."""
    server.sql(f"create subscription {name} connection '' publication none with (connect = false, slot_name = none)")
    return str(server.sql("select 'pg_' || max(oid)::text from pg_subscription")[0][0])


def read_tail(server: Server, *statements: str) -> tuple[Tail, int]:
    """Return what a restore counts in the WAL of these statements, and what ``status`` counts."""
    ((begin,),) = server.sql("select pg_current_wal_insert_lsn()::text")
    server.sql(*statements, "checkpoint")
    paths = InstancePaths(15, "test", found={"data": str(server.data), "programs": str(server.programs)})
    machine = ThisMachine("here")
    loss = asyncio.run(count_loss(machine, paths, f"{server.data}/pg_wal", 1, begin))
    return asyncio.run(written_after(machine, paths, 1, begin, stopped=False, since="")), loss.commits if loss else 0


@pytest.mark.slow
def test_a_subscription_is_named_and_the_advice_corrects_it(server: Server) -> None:
    def find_unsafe(*accepted: str) -> list[Any]:
        return list(find_unsafe_settings(read_facts(server.sql(FACTS)[0][0]), ("fsync", *accepted)))

    subscribe(server, "tuchanka_move_1")
    assert not find_unsafe()
    subscribe(server, '"Odd one"')
    (reason,) = find_unsafe()
    assert 'off for the subscription "Odd one" in the database' in reason.says
    assert not find_unsafe("synchronous_commit")
    server.sql(*re.findall(r"'(.+?)'", reason.hint))
    assert not find_unsafe()


@pytest.mark.slow
def test_the_primary_makes_its_subscriptions_wait_for_the_standby(server: Server, capsys: pytest.CaptureFixture):
    database, names = "it's \\ a=b", ['"it\'s {odd}"', "stronger", "tuchanka_move_2"]
    server.sql(f'create database "{database}"')
    for name, level in zip(names, ("off", "remote_apply", "off"), strict=True):
        options = f"connect = false, slot_name = none, synchronous_commit = {level}"
        server.sql(f"create subscription {name} connection '' publication none with ({options})", database=database)
    server.sql(f'alter database "{database}" set default_transaction_read_only = on')
    levels = "select subsynccommit from pg_subscription s, pg_database d where d.oid = subdbid and datname ~ '^it'"
    guard = SubscriptionGuard(str(server.folder), server.port)
    server.sql(f'alter database "{database}" allow_connections false')
    guard.correct_subscriptions()
    guard.correct_subscriptions()
    assert capsys.readouterr().err.count("cannot set") == 1
    server.sql(f'alter database "{database}" allow_connections true')
    guard.correct_subscriptions()
    assert server.sql(f"{levels} order by s.oid") == [("on",), ("remote_apply",), ("off",)]


@pytest.mark.parametrize("accept", [(), ("synchronous_commit",)])
def test_subscriptions_are_guarded_unless_the_topology_accepts_their_loss(accept: tuple[str, ...]):
    cluster = replace(CLUSTER, instances=(replace(INSTANCE, accept=accept),))
    unit = guard_files(cluster, INSTANCE.home, "pacemaker.service", str, None)[f"{UNITS}/{NAME}"].content
    assert (str(INSTANCE.port) in unit.split()) == (not accept)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "level", "commits", "words"),
    [
        ("one_unwaited", "off", 1, "1 commit of the subscription one_unwaited"),
        ("one_waiting", "on", 1, ""),
        ("corrected_since", "on", 2, "2 commits of the subscription corrected_since"),
        ("tuchanka_move", "off", 2, ""),
    ],
)
def test_confirmed_commits_are_found_in_the_wal(server: Server, name: str, level: str, commits: int, words: str):
    origin = subscribe(server, name)
    server.sql(f"alter subscription {name} set (synchronous_commit = {level})")
    commit = "select pg_logical_emit_message(true, '', '')"
    tail, _ = read_tail(
        server, commit, f"select pg_replication_origin_session_setup('{origin}')", *commits * [commit]
    )
    ((origins,),) = server.sql("set role pg_signal_backend", f"select {ORIGINS}")
    assert tail.describe_confirmed(json.loads(origins)) == words


@pytest.mark.slow
@pytest.mark.parametrize("end", ["commit", "rollback"])
def test_each_step_of_a_prepared_transaction_counts_as_a_commit(server: Server, end: str) -> None:
    prepare = ("begin", f"create table after_{end} as select 1", "prepare transaction '1-2-3 4'")
    tail, lost = read_tail(server, *prepare)
    assert (tail.commits, tail.rows, lost) == (1, 1, 1)
    tail, lost = read_tail(server, f"{end} prepared '1-2-3 4'")
    assert (tail.commits, lost) == (1, 1)
    tail, _ = read_tail(server, "begin", "select txid_current()", prepare[-1], f"{end} prepared '1-2-3 4'")
    assert tail.commits == 1


@pytest.mark.slow
def test_a_cutover_flushes_the_copy_although_the_database_commits_asynchronously(server: Server) -> None:
    server.sql("select pg_create_logical_replication_slot('back', 'pgoutput')")
    weak = ("set synchronous_commit = off", *keep_from_now("back").splitlines(), "show synchronous_commit")
    assert server.sql(*weak) == [("on",)]


@pytest.mark.slow
def test_a_role_default_spares_logical_consumers_and_not_standbys(server: Server) -> None:
    def show_timeout(replication: str) -> str:
        login = f"host={server.folder} port={server.port} user=postgres dbname=postgres replication={replication}"
        argv = [str(server.programs / "psql"), "-XAt", login, "-c", "SHOW wal_sender_timeout"]
        return subprocess.run(argv, capture_output=True, text=True, check=True).stdout.strip()

    server.sql("alter system set wal_sender_timeout = '5s'", "select pg_reload_conf()")
    until(lambda: show_timeout("database") == "5s", "the reload")
    server.sql(timeouts.SET_ROLE_DEFAULT)
    assert (show_timeout("true"), show_timeout("database")) == ("5s", "1min")
    assert server.sql(f"select {timeouts.SERVER_TIMEOUT_MS}") == [(5000,)]
    server.sql("alter role all set wal_sender_timeout = '7min'", timeouts.SET_ROLE_DEFAULT)
    assert show_timeout("database") == "7min"


@pytest.mark.parametrize(
    ("title", "is_ended"),
    [
        ("feed shop 10.0.0.12(4711) START_REPLICATION", True),
        ("replicator 10.0.0.1(4711) START_REPLICATION", False),
        ("barman 10.0.0.12(4711) streaming 0/3000000", False),
    ],
)
def test_a_shutdown_ends_only_logical_consumers(title: str, is_ended: bool) -> None:
    assert is_logical_consumer(f"postgres: shop: walsender {title}", ["10.0.0.1"]) == is_ended


@pytest.mark.parametrize(("helpers", "timeout"), [("", "60000ms"), ("\n[helpers]\nstock = true\n", "10000ms")])
def test_a_standby_asks_for_the_timeout_that_the_server_lacks(helpers: str, timeout: str) -> None:
    files = machine_files(parse(TOPOLOGY + helpers, "pair.toml"), INSTANCE.nodes[0])
    text = files[f"{INSTANCE.paths.config}/postgresql.conf"].content
    assert f"\nwal_sender_timeout = '{timeout}'" in text
    assert (" options=-cwal_sender_timeout=10000 " in text) == (not helpers)


@pytest.mark.parametrize(("change", "is_on"), [({}, True), ({"failover": False}, False), ({"survives": True}, False)])
def test_a_failover_slot_that_would_be_lost_is_an_alarm(change: Any, is_on: bool) -> None:
    state = copies()
    state = replace(state, instances=(replace(state.instances[0], slots=(replace(LOST, **change),)),))
    assert alarms(state) == is_on * [("SlotAtRisk", "krogan2")]
    assert (len(list_reported_problems(state, CLUSTER)), problems(state, CLUSTER)) == (is_on, ())


@pytest.mark.slow
@pytest.mark.parametrize("version", [15, 17])
def test_a_rolling_update_names_each_hand_made_slot_before_it_changes_anything(server: Server, version: int):
    """The case of cloudnative-pg#7646. Without the option failover, a slot has no copy on the standby."""
    slots = ("my_prod_db_1", "my_prod_db_2")
    server.sql(*(f"select pg_create_logical_replication_slot('{slot}', 'pgoutput')" for slot in slots))

    async def run_query(_: object, stdin: bytes, **__: object) -> Completed:
        rows = server.sql(stdin.decode())
        return Completed(0, rows[0][0] if rows else "", "")

    nodes = {node: Mock(run=AsyncMock(return_value=Completed(0, "", ""))) for node in INSTANCE.nodes}
    nodes[INSTANCE.home].run = run_query
    cluster = replace(CLUSTER, instances=(replace(INSTANCE, postgresql=version, failover_slots=version == 17),))
    rolling = partial(update.update_cluster, Mock(machine=nodes.get), cluster, dict.fromkeys(INSTANCE.nodes, ()))
    with patch.object(update, "carry_out") as carry_out, patch.object(update, "describe_update"):
        with pytest.raises(NotConfirmed, match=r"lose the logical slot my_prod_db_1 .* my_prod_db_2"):
            run_with_consent(Call(frontend=Frontend()), rolling)
        carry_out.assert_not_awaited()
        run_with_consent(Call(frontend=Mock(wraps=Frontend(), confirm=Mock())), rolling)
        carry_out.assert_awaited_once()
    server.sql(*(f"select pg_drop_replication_slot('{slot}')" for slot in slots))


def test_planned_work_asks_once_for_a_slot(monkeypatch: pytest.MonkeyPatch) -> None:
    def leave(frontend: Frontend, slot: SlotState) -> None:
        monkeypatch.setattr(logical_slots, "find_endangered_slots", AsyncMock(return_value=[slot]))
        cluster = Mock(instances=[INSTANCE])
        run_with_consent(
            Call(frontend=frontend),
            lambda progress: logical_slots.check_slots_before_absence(Mock(), cluster, INSTANCE.nodes, progress),
        )

    with pytest.raises(NotConfirmed, match=r"slot feed of \w+ \(it is invalid\)"):
        leave(Frontend(), LOST)
    monkeypatch.setattr(Frontend, "confirm", confirm := Mock())
    leave(Frontend(), LOST)
    confirm.assert_called_once()


@pytest.mark.slow
@pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's server programs and a user to run them")
def test_patroni_is_killed_before_it_rewinds_confirmed_rows(tmp_path: Path) -> None:
    assert PROGRAMS
    (tmp_path / "systemd-cat").write_text("#!/bin/sh\ncat\n")
    (tmp_path / "pg_rewind").write_text("#!/bin/sh\necho rewound\n")
    for stub in tmp_path.iterdir():
        stub.chmod(0o755)
    with pair(PROGRAMS) as (old, new):
        origin = subscribe(old, "feed")
        grant = "grant execute on function pg_read_binary_file(text, bigint, bigint, boolean) to rewinder"
        old.sql("create role rewinder login", grant, database="postgres")
        until(lambda: new.sql("select 1 from pg_roles where rolname = 'rewinder'", database="postgres"), "the role")
        until(lambda: new.sql("select 1 from pg_replication_origin"), "the origin")
        new.promote()
        setup = f"select pg_replication_origin_session_setup('{origin}')"
        old.sql(setup, "select pg_replication_origin_xact_setup('0/1', now())", "create table lost ()", "checkpoint")
        paths = Mock(data=old.data, programs=tmp_path)
        instance = Mock(postgresql=PROGRAMS.parent.name, paths=paths)
        instance.name = "shop"
        program = f"{sys.executable} -c 'from tuchanka.node.guard.rewind import main; exit(main())'"
        script = fill(PACKAGE, "pg_rewind.j2", instance=instance, here=instance, scope="shop", program=program)
        script += "pg_rewind\n"

        def run_patroni() -> tuple[int, str]:
            source = f"host={new.folder} port={new.port} user=rewinder dbname=postgres"
            argv = ["sh", "-c", 'sh -c "$0" pg_rewind "$@"; true', script, "-D", "data", "--source-server", source]
            environment = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
            done = subprocess.run(argv, capture_output=True, text=True, env=environment, check=False)
            return done.returncode, done.stdout + done.stderr

        status, said = run_patroni()
        assert (status, "1 commit of the subscription feed" in said) == (-9, True), said
        new.sql("alter subscription feed set (synchronous_commit = on)")
        assert run_patroni() == (0, "rewound\n")
