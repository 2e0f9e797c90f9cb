"""``tuchanka measure`` against servers that it did not make."""

import contextlib
import re
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import PASSWORD, USER, Server, binaries, created
from tests.measure.session.replicated import SECONDS, Measurement, conninfo, far_away, pair, wait
from tuchanka.measure.session.guest import SCHEMA, Table
from tuchanka.ui.cli.main import main

PROGRAMS = binaries()
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's server programs and a user to run them"),
]
OUTAGE = r"(?m)^\S+-\S+  .*\(1\)$"
TABLES = "SELECT tablename FROM pg_tables WHERE schemaname = 'tuchanka_measure'"


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    assert PROGRAMS
    with created(PROGRAMS) as one:
        one.sql(f"GRANT CREATE ON DATABASE postgres TO {USER}", database="postgres")
        yield one


HAS_REPLAYED = (
    "SELECT pg_last_wal_replay_lsn() >= lsn OR mod(lsn - '0/0', 8192) = 0 FROM pg_last_wal_receive_lsn() lsn"
)
"""WAL that ends with a page may end within a record, which is never replayed."""


def test_who_is_ready_and_what_a_failover_loses(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
):
    assert PROGRAMS
    with pair(PROGRAMS) as (primary, standby):
        primary.sql(
            f"GRANT CREATE ON DATABASE postgres TO {USER}", f"GRANT pg_monitor TO {USER}", database="postgres"
        )
        monkeypatch.setenv("PGPASSWORD", PASSWORD)
        wait(lambda: main(["ready", conninfo(primary, standby)]) == 0)
        standby.sql("SELECT pg_wal_replay_pause()", database="postgres")
        capsys.readouterr()
        assert main(["ready", conninfo(primary, standby)]) == 1
        assert "NOT READY: has WAL replay paused" in capsys.readouterr().out
        standby.sql("SELECT pg_wal_replay_resume()", database="postgres")
        reload, setting = "SELECT pg_reload_conf()", "default_transaction_read_only"
        primary.sql(f"ALTER SYSTEM SET {setting} = on", reload, database="postgres")
        wait(lambda: main(["ready", conninfo(primary, standby)]) == 1)
        assert "WRONG: refuses writes in every new session" in capsys.readouterr().out
        primary.sql(f"SET {setting} = off", f"ALTER SYSTEM RESET {setting}", reload, database="postgres")
        with Measurement(tmp_path, conninfo(primary, standby)) as measurement:
            measurement.until("first write was acknowledged")
            standby.cut_off()
            wait(lambda: standby.sql(HAS_REPLAYED, database="postgres")[0][0])
            (table,) = [row[0] for row in standby.sql(TABLES, database="postgres")]
            rows = f"SELECT coalesce(max(last), 0) FROM {SCHEMA}.{table}"  # noqa: S608
            has = standby.sql(rows, database="postgres")[0][0]
            while primary.sql(rows, database="postgres")[0][0] < has + 10:
                pass
            primary.crash()
            standby.promote()
            measurement.until(r"\(1\) > \S+ \(2\)")
            status = measurement.end()
            acknowledged = {one["seq"] for one in measurement.events("write") if one["outcome"] == "acknowledged"}
            counted = measurement.events("commits-counted")[0]
            lost = {seq for seq in acknowledged if has < seq <= counted["up_to"] and seq < counted["ranges"][-1][0]}
            totals = measurement.summary()["totals"]
            assert (status, totals["lost"]) == (1, len(lost))
            assert len(lost) >= 9, "beats of before the crash"
            assert re.search(rf" {len(lost)}(  | lost)", measurement.printed)
            assert standby.sql(TABLES, database="postgres") == []


def test_a_failover_that_loses_the_table_too(tmp_path: Path):
    assert PROGRAMS
    with pair(PROGRAMS) as (primary, standby):
        primary.sql(f"GRANT CREATE ON DATABASE postgres TO {USER}", database="postgres")
        wait(lambda: standby.sql(f"SELECT has_database_privilege('{USER}', 'postgres', 'CREATE')")[0][0])
        standby.cut_off()
        with Measurement(tmp_path, conninfo(primary, standby)) as measurement:
            measurement.until("first write was acknowledged")
            primary.crash()
            standby.promote()
            measurement.until(r"\(1\) > \S+ \(2\)")
            assert measurement.end() == 1, measurement.printed
        acknowledged = [one["seq"] for one in measurement.events("write") if one["outcome"] == "acknowledged"]
        there = measurement.events("commits-counted")[-1]["ranges"]
        assert 0 < measurement.summary()["totals"]["lost"] == sum(seq < there[0][0] for seq in acknowledged)
        assert standby.sql(TABLES, database="postgres") == []


def test_nothing_is_lost_and_nothing_left(server: Server, tmp_path: Path):
    with Measurement(tmp_path, conninfo(server), "--duration", "2s") as measurement:
        assert measurement.process.wait(SECONDS) == 0, measurement.printed
    assert re.search(r"\n0 of \d+ acknowledged commits lost", measurement.printed)
    assert ("--reconnect" in measurement.printed) == ("no outages" in measurement.printed)
    assert server.sql(f"SELECT to_regnamespace('{SCHEMA}')", database="postgres") == [(None,)]
    assert {"report.html", "junit.xml", "metrics.txt", "summary.json"} <= {
        one.name for one in measurement.out.iterdir()
    }
    assert all(PASSWORD not in one.read_text() for one in measurement.out.rglob("*.*"))


def test_old_beats_become_few_rows_and_none_is_lost_or_found(server: Server):
    table = Table.of("0a1b2c3d")
    written = [*range(1, 31), *range(33, 60), 70]
    server.sql(*table.make.split(";"), database="postgres")
    for up_to in (20, 50):
        server.sql(*(table.write(seq, 1.5) for seq in written if up_to - 30 < seq <= up_to - 10), database="postgres")
        server.sql(table.fold(up_to - 15), database="postgres")
    server.sql(*(table.write(seq, 2.5) for seq in written if seq > 40), table.fold(60), database="postgres")
    ((standby, found),) = server.sql(table.found, database="postgres")
    assert (standby, found) == (False, "1-10,21-30,33-59,70-70")
    assert server.sql(table.newest, database="postgres") == [(70, 2.5)]
    server.sql(*";".join(table.remove).split(";"), database="postgres")


def test_a_frozen_server_is_waited_for_no_longer_than_a_beat(server: Server, tmp_path: Path):
    with Measurement(tmp_path, conninfo(server)) as measurement:
        measurement.until("first write was acknowledged")
        server.freeze()
        try:
            wait(lambda: '"indeterminate"' in (measurement.out / "history.jsonl").read_text())
            assert measurement.process.poll() is None
        finally:
            server.thaw()
        measurement.until(OUTAGE)
        assert measurement.end() == 0, measurement.printed
    late = [one for one in measurement.events("write") if one["outcome"] != "acknowledged"]
    assert late
    assert {one["outcome"] for one in late} <= {"indeterminate", "refused"}


def test_what_a_killed_one_leaves_is_one_table_and_the_next_removes_it(server: Server, tmp_path: Path):
    with Measurement(tmp_path, conninfo(server)) as measurement:
        measurement.until("first write was acknowledged")
        measurement.end(signal.SIGKILL)
    ((left,),) = server.sql(TABLES, database="postgres")
    (tmp_path / "next").mkdir()
    with Measurement(tmp_path / "next", conninfo(server)) as following:
        following.until(f"{left}: left by a measurement that was killed")
        assert following.end() == 0
    assert server.sql(TABLES, database="postgres") == []


def test_two_accounts_measure_and_a_silent_one_keeps_its_table(server: Server, tmp_path: Path):
    server.sql("CREATE ROLE other LOGIN", "GRANT CREATE ON DATABASE postgres TO other", database="postgres")
    with Measurement(tmp_path, conninfo(server)) as silent:
        silent.until("first write was acknowledged")
        silent.process.send_signal(signal.SIGSTOP)
        try:
            (tmp_path / "same").mkdir()
            (tmp_path / "other").mkdir()
            as_other = f"host={server.folder} port={server.port} user=other dbname=postgres"
            with (
                Measurement(tmp_path / "same", conninfo(server), "--duration", "2s") as same,
                Measurement(tmp_path / "other", as_other, "--duration", "2s") as other,
            ):
                assert same.process.wait(SECONDS) == 0, same.printed
                assert other.process.wait(SECONDS) == 0, other.printed
            assert len(server.sql(TABLES, database="postgres")) == 1
        finally:
            silent.process.send_signal(signal.SIGCONT)
        assert silent.end() == 0, silent.printed
    assert server.sql("SELECT nspname FROM pg_namespace WHERE nspname LIKE 'tuchanka%'", database="postgres") == []


def test_new_clients_that_are_refused_show_where_they_are_tried(server: Server, tmp_path: Path):
    with Measurement(tmp_path, conninfo(server), "--reconnect", "5") as measurement:
        measurement.until("first write was acknowledged")
        server.sql(f"ALTER ROLE {USER} CONNECTION LIMIT 1", database="postgres")
        try:
            measurement.until("the server refused the writes: .*too many connections")
        finally:
            server.sql(f"ALTER ROLE {USER} CONNECTION LIMIT -1", database="postgres")
        assert measurement.end() == 0, measurement.printed
    outcomes = {
        one["seq"] % 5: one["outcome"] for one in measurement.events("write") if one["outcome"] != "acknowledged"
    }
    assert outcomes == {0: "refused"}


def test_commits_that_wait_for_a_standby_are_counted_and_released(tmp_path: Path):
    assert PROGRAMS
    with pair(PROGRAMS) as (primary, standby):
        primary.sql(f"GRANT CREATE ON DATABASE postgres TO {USER}", database="postgres")
        with Measurement(tmp_path, conninfo(primary), "--node", f"pg1={conninfo(primary)}") as measurement:
            measurement.until("first write was acknowledged")
            standby.freeze()
            primary.sql("ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
            wait(lambda: primary.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep' OFFSET 7"))
            assert measurement.end() == 1, measurement.printed
            standby.thaw()
        assert "commits wait for a synchronous standby" in measurement.printed
        assert re.search(r"\n0 of \d+ acknowledged commits lost; 8 unclear", measurement.printed)
        assert primary.sql(f"SELECT to_regnamespace('{SCHEMA}')", database="postgres") == [(None,)]


def test_no_traceback_where_it_is_ended_early_or_twice(server: Server, tmp_path: Path):
    for number, line in enumerate(("writes/s to", "first write was acknowledged")):
        (tmp_path / str(number)).mkdir()
        with Measurement(tmp_path / str(number), conninfo(server)) as measurement:
            measurement.until(line)
            measurement.process.send_signal(signal.SIGINT)
            measurement.end()
            assert "Traceback" not in measurement.printed
    assert server.sql(TABLES, database="postgres") == []


def test_a_server_far_away_has_no_outage(server: Server, tmp_path: Path):
    with far_away(server.port, 0.3) as port:
        there = conninfo(server).replace(f"port={server.port}", f"port={port}")
        with Measurement(tmp_path, there, "--duration", "4s") as measurement:
            assert measurement.process.wait(SECONDS) == 0, measurement.printed
    assert "no outages" in measurement.printed


def test_one_server_with_two_names_is_one_primary(server: Server, tmp_path: Path):
    twice = conninfo(server, more="host=127.0.0.1,localhost")
    with Measurement(tmp_path, twice, "--duration", "2s") as measurement:
        assert measurement.process.wait(SECONDS) == 0, measurement.printed
    assert "TWO PRIMARIES" not in measurement.printed


@pytest.mark.parametrize("refusal", ["insufficient_privilege", "object_not_in_prerequisite_state"])
def test_a_node_that_hides_its_wal_has_a_role(server: Server, tmp_path: Path, refusal: str):
    server.sql(f"CREATE DATABASE {refusal} OWNER {USER}")
    server.sql(
        "ALTER FUNCTION pg_current_wal_lsn RENAME TO hidden",
        "CREATE FUNCTION pg_catalog.pg_current_wal_lsn() RETURNS pg_lsn LANGUAGE plpgsql AS "
        f"$$BEGIN RAISE {refusal}; END$$",
        database=refusal,
    )
    there = conninfo(server, more=f"dbname={refusal}")
    with Measurement(tmp_path, there, "--node", f"pg1={there}") as measurement:
        measurement.until("first write was acknowledged")
        wait(lambda: '"role":"primary"' in (measurement.out / "history.jsonl").read_text())
        measurement.end()
    assert {probe.get("lsn") for probe in measurement.events("role-probe")} == {None}


@pytest.mark.long
def test_writes_come_back_through_a_slow_login(tmp_path: Path):
    assert PROGRAMS
    with created(PROGRAMS) as slow:
        slow.sql(f"GRANT CREATE ON DATABASE postgres TO {USER}", "ALTER SYSTEM SET pre_auth_delay = 2")
        with Measurement(tmp_path, conninfo(slow)) as measurement:
            measurement.until("first write was acknowledged")
            slow.stop()
            slow.start()
            measurement.until(OUTAGE)
            assert measurement.end() == 0, measurement.printed
        assert slow.sql(TABLES, database="postgres") == []


@pytest.mark.long
def test_who_is_cut_off_keeps_its_table(server: Server, tmp_path: Path):
    (tmp_path / "second").mkdir()
    with contextlib.ExitStack() as line:
        port = line.enter_context(far_away(server.port, 0))
        with Measurement(tmp_path, conninfo(server, more=f"port={port}")) as first:
            first.until("first write was acknowledged")
            line.close()
            with Measurement(tmp_path / "second", conninfo(server), "--duration", "6s") as second:
                assert second.process.wait(SECONDS) == 0, second.printed
            assert len(server.sql(TABLES, database="postgres")) == 1
            line.enter_context(far_away(server.port, 0, at=port))
            first.until(OUTAGE)
            assert first.end() == 0, first.printed


@pytest.mark.long
def test_outages_close_together_have_all_ended(server: Server, tmp_path: Path):
    """The next one begins about when writes count as back, and isn't known until a second later."""
    with Measurement(tmp_path, conninfo(server)) as measurement:
        measurement.until("first write was acknowledged")
        for calm_s in (1.0, 2.5, 2.7, 2.9, 3.1):
            time.sleep(calm_s)
            told = len(re.findall(OUTAGE, measurement.printed))
            server.freeze()
            time.sleep(2.5)
            server.thaw()
        measurement.until(OUTAGE, told + 1)
        assert measurement.end() == 0, measurement.printed


@pytest.mark.long
def test_ctrl_c_heals_and_what_stays_broken_is_the_last_word(server: Server, tmp_path: Path):
    broken, tries = tmp_path / "broken", tmp_path / "tries"
    commands = ("--run", f"touch {broken}; sleep {SECONDS}", "--heal", f"echo again >> {tries}; false")
    with Measurement(tmp_path, conninfo(server), *commands) as measurement:
        wait(broken.exists)
        assert measurement.end() == 1, measurement.printed
    assert tries.read_text().split() == ["again", "again"]
    assert measurement.printed.splitlines()[-1].startswith("NOT REPAIRED")
    assert "the run is incomplete (interrupted)" in measurement.printed


@pytest.mark.parametrize(
    ("words", "password", "told"),
    [
        ("host=127.0.0.1 port={port} user=heartbeat dbname=postgres", "wrong", "password authentication failed"),
        ("host=127.0.0.1 port={closed} user=heartbeat", PASSWORD, "Connection refused"),
        ("host=127.0.0.1 port={silent} connect_timeout=1", PASSWORD, "no answer within"),
        ("host=127.0.0.1 port={port} user=heartbeat dbname=nothing", PASSWORD, "does not exist"),
        ("host=127.0.0.1 port={port} user=heartbeat dbname=heartbeat", PASSWORD, "permission denied"),
        ("password=se cret-7 host=127.0.0.1", PASSWORD, "a word without '='"),
        ("hots=127.0.0.1", PASSWORD, "did you mean host?"),
        ("postgresql://u:p@se-cret-7@127.0.0.1/x", PASSWORD, "in a password as %40"),
    ],
)
def test_an_error_is_one_line(server: Server, tmp_path: Path, words: str, password: str, told: str):
    with socket.socket() as silent, socket.socket() as closed:
        silent.bind(("127.0.0.1", 0))
        silent.listen()
        closed.bind(("127.0.0.1", 0))
        there = words.format(port=server.port, silent=silent.getsockname()[1], closed=closed.getsockname()[1])
        with Measurement(tmp_path, there, password=password) as measurement:
            assert measurement.process.wait(SECONDS) in {2, 3}
    (line,) = [one for one in measurement.printed.splitlines() if "writes/s" not in one]
    assert told in line
    assert "cret-7" not in line


def test_it_needs_nothing_of_what_labs_need():
    code = (
        "import sys; from tuchanka.ui.cli.main import program; program('measure'); "
        "print(*{name.split('.')[1] for name in sys.modules if name.startswith('tuchanka.')}, "
        "*{'pydantic', 'jinja2'} & set(sys.modules))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert not {"lab", "topology", "providers", "stacks", "services", "pydantic"} & set(done.stdout.split())
