"""What the agent asks, ends and waits for beside an action: real servers, a primary and its standby."""

import contextlib
import os
import pwd
import shutil
import socket
import struct
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests import patience
from tests.measure.heartbeat.server import Server, binaries, created
from tests.stacks.pacemaker.helpers.node import SOURCES

PROGRAMS = binaries()
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("perl") is None, reason="no perl on this host"),
    pytest.mark.skipif(PROGRAMS is None, reason="no PostgreSQL server programs on this host"),
]
LOAD = f"use lib '{SOURCES}'; require $_ for qw(supervision.pl election.pl);"
SLEEPS = "select pg_sleep(60)"


def perl(server: Server, script: str, **environment: str) -> subprocess.CompletedProcess[str]:
    """Run a script beside the agent's part for the server."""
    given = {"pghost": server.folder, "pgport": server.port, "system_user": "postgres", "datadir": server.data}
    environment = {f"OCF_RESKEY_{name}": str(value) for name, value in given.items()} | environment
    environment["OCF_RESKEY_bindir"] = str(PROGRAMS)
    command = ["perl", "-e", LOAD + script]
    environment = {**os.environ, "OCF_RESKEY_CRM_meta_timeout": "60000", **environment}
    return subprocess.run(command, capture_output=True, text=True, check=False, env=environment, timeout=60)


def psql(server: Server, *statements: str) -> subprocess.Popen[str]:
    """Begin a session that goes on in the background."""
    assert PROGRAMS is not None
    command = [PROGRAMS / "psql", "-XAtq", "-U", "postgres", "-h", server.folder, "-p", str(server.port)]
    asked = [word for statement in statements for word in ("-c", statement)]
    output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    return subprocess.Popen([*map(str, command), "-d", "postgres", *asked], **output)  # type: ignore[call-overload]


@contextlib.contextmanager
def ended(*processes: subprocess.Popen[str]) -> Iterator[None]:
    try:
        yield
    finally:
        for process in processes:
            process.kill()
            process.communicate()


def until(server: Server, question: str) -> None:
    patience.until(lambda: server.sql(question, database="postgres")[0][0], question)


@pytest.fixture(scope="module")
def primary() -> Iterator[Server]:
    assert PROGRAMS is not None
    with created(PROGRAMS) as server:
        yield server


@pytest.fixture
def standby(primary: Server) -> Iterator[Server]:
    assert PROGRAMS is not None
    with tempfile.TemporaryDirectory(prefix="tuchanka-pg-") as folder:
        server = Server(Path(folder), PROGRAMS)
        where = ["-h", primary.folder, "-p", str(primary.port), "-U", "postgres", "-D", server.data]
        command = [PROGRAMS / "pg_basebackup", *where, "-c", "fast", "--no-sync", "--write-recovery-conf"]
        subprocess.run(list(map(str, command)), check=True, timeout=60, cwd=folder, **server.account)
        try:
            server.start()
            yield server
        finally:
            server.stop()


def test_a_promotion_ends_the_query_that_holds_the_log_up_and_no_other(primary: Server, standby: Server):
    primary.sql("create table report as select 1 as n", database="postgres")
    until(standby, "select to_regclass('report') is not null")
    report, other = psql(standby, "begin", "select * from report", SLEEPS), psql(standby, SLEEPS)
    with ended(report, other):
        until(standby, "select count(*) = 2 from pg_stat_activity where wait_event = 'PgSleep'")
        primary.sql("alter table report add column m int", "create table later ()", database="postgres")
        until(
            standby,
            "select exists (select from pg_stat_activity where backend_type = 'startup' and wait_event = 'relation')",
        )
        clear = r"my %way; for (1 .. 20) { Supervision::unblock_replay(\%way); select undef, undef, undef, 0.05 }"
        assert perl(standby, clear).returncode == 0
        until(standby, "select to_regclass('later') is not null")
        assert "terminating connection" in report.communicate(timeout=patience.HANGS_S)[0]
        assert other.poll() is None
    primary.sql("drop table report, later", database="postgres")


def test_first_aid_can_read_who_follows_the_primary_whatever_the_umask(
    primary: Server, standby: Server, tmp_path: Path
):
    until(primary, "select exists (select from pg_stat_replication where state = 'streaming')")
    assert (
        perl(
            primary,
            "umask 027; Server::note_successors()",
            TUCHANKA_RUN=str(tmp_path),
            OCF_RESOURCE_INSTANCE="krogan",
        ).returncode
        == 0
    )
    note = tmp_path / "krogan.successors"
    assert (note.read_text(), note.stat().st_mode & 0o777) == ("-\n", 0o644)  # "-": it comes by the socket


def test_a_standby_that_was_promoted_by_hand_beside_the_primary_is_known(primary: Server, standby: Server):
    look = r"print Server::is_second_primary() // 'not yet'"
    standby.sql("select pg_promote()", database="postgres")
    assert perl(standby, look, OCF_RESKEY_CRM_meta_role="Promoted").stdout == "0"
    assert perl(primary, look).stdout == "0"
    patience.until(lambda: perl(standby, look, OCF_RESKEY_CRM_meta_role="Unpromoted").stdout == "1")
    assert perl(standby, r"Server::mark_stray(); print -e $Common::STRAY_MARK").stdout == "1"
    mark = standby.data / "tuchanka.promoted-by-hand"
    assert mark.owner() == standby.data.owner()


def test_a_password_for_the_primary_is_no_argument():
    ways = [r"host=a password='a\'b c' port=1", r"password=x\ y host=a", "host=a"]
    take = r"for (@ARGV) { print Server::take_password(\$_), qq(;$_;) }"
    take = f"{LOAD} {take}"
    said = subprocess.run(["perl", "-e", take, *ways], capture_output=True, text=True, check=True).stdout
    assert said == "a'b c;host=a  port=1;x y; host=a;;host=a;"


def test_an_address_is_known_to_be_of_another_host():
    ways = ["host=127.0.0.1 port=1", "host='192.0.2.1,127.0.0.1'", "host=/run/postgresql", "port=1"]
    look = f"{LOAD} print Server::is_local_address($_) // '?' for @ARGV"
    assert subprocess.run(["perl", "-e", look, *ways], capture_output=True, text=True, check=True).stdout == "10??"


def test_the_end_of_the_log_can_be_read_without_a_login(primary: Server, standby: Server):
    primary.sql("create table written as select generate_series(1, 1000)", database="postgres")
    until(standby, "select to_regclass('written') is not null")
    received = "select pg_wal_lsn_diff(pg_last_wal_receive_lsn(), '0/0')::text"
    for _ in ("in the middle of a file", "after a full file"):
        ((has,),) = standby.sql(received, database="postgres")
        found = int(perl(standby, "print Election::find_end_of_wal(1)").stdout)
        # The background writer may have logged the running transactions meanwhile.
        ((written,),) = primary.sql("select pg_current_wal_lsn() - '0/0'", database="postgres")
        assert int(has) <= found <= written
        ((end,),) = primary.sql("select pg_switch_wal()", "select pg_current_wal_lsn()::text", database="postgres")
        until(standby, f"select pg_last_wal_receive_lsn() >= '{end}'")


# A checkpoint while it is open makes a standby that starts again wait for its end.
SAVEPOINTS = """do $$ begin for i in 1..100 loop begin insert into load values (i); exception when unique_violation
    then null; end; end loop; perform pg_sleep(600); end $$"""


def test_a_standby_that_waits_for_a_transaction_before_it_lets_anybody_in_is_started_and_can_be_promoted(
    primary: Server, standby: Server
):
    primary.sql("create table load (n int primary key)", database="postgres")
    with ended(psql(primary, SAVEPOINTS)):
        until(primary, "select count(*) = 1 from pg_stat_activity where wait_event = 'PgSleep'")
        primary.sql("checkpoint", database="postgres")
        until(standby, "select pg_last_wal_replay_lsn() >= redo_lsn from pg_control_checkpoint()")
        standby.sql("checkpoint", database="postgres")
        standby.stop()
        standby.launch()
        assert perl(standby, "exit Supervision::supervise('start', 30, sub { sleep 600 })").returncode == 0
        assert perl(standby, "print Server::run_query('SELECT 1', []), Server::find_status(1)").stdout == "00"
        assert perl(standby, "print Postmaster::promote()").stdout == "0"
        end = "select pg_terminate_backend(pid) from pg_stat_activity where wait_event = 'PgSleep'"
        primary.sql(end, "drop table load", database="postgres")


def test_a_client_that_never_confirms_the_log_does_not_keep_a_server_from_its_end(primary: Server, standby: Server):
    assert PROGRAMS is not None
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(f"{standby.folder}/.s.PGSQL.{standby.port}")
        hello = b"user\0postgres\0replication\0true\0application_name\0backup\0\0"
        client.sendall(struct.pack("!ii", 8 + len(hello), 196608) + hello)
        position = standby.sql("select pg_last_wal_replay_lsn()::text", database="postgres")[0][0]
        start = f"START_REPLICATION PHYSICAL {position}\0".encode()
        client.sendall(b"Q" + struct.pack("!i", 4 + len(start)) + start)
        until(standby, "select exists (select from pg_stat_replication where state = 'streaming')")
        stop = f"'{PROGRAMS}/pg_ctl', '-s', '-D', '{standby.data}', '-m', 'fast', '-t', '300', 'stop'"
        user = "$) = $( = (stat $Common::DATA)[5]; $> = $< = (stat $Common::DATA)[4];"
        script = f"exit Supervision::supervise('demote', 30, sub {{ {user} exec {stop} }})"
        done = perl(standby, script, OCF_RESKEY_CRM_meta_notify_all_uname="a b")
        assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize(
    ("action", "timeout_s", "does", "status", "why"),
    [
        ("promote", 50, "exit 3", 3, ""),
        ("promote", 50, "sleep 60", 1, "ocf-exit-reason:nothing has moved for 2 s\n"),
        ("start", 5, "sleep 60", 1, "ocf-exit-reason:not done after 2 s\n"),
    ],
)
def test_an_action_ends_with_its_work_or_when_nothing_moves(
    tmp_path: Path, action: str, timeout_s: int, does: str, status: int, why: str
):
    limit = {"OCF_RESKEY_CRM_meta_timeout": f"{timeout_s}000"}
    without_processes = Server(tmp_path, Path())
    done = perl(without_processes, f"exit Supervision::supervise('{action}', 2, sub {{ {does}; }})", **limit)
    assert (done.returncode, done.stderr) == (status, why)


def test_a_standby_with_less_than_its_primary_s_settings_gets_them(primary: Server, tmp_path: Path):
    said = [
        "FATAL:  recovery aborted because of insufficient parameter settings",
        "DETAIL:  max_connections = 100 is a lower setting than on the primary server, where its value was 300.",
        "CONTEXT:  WAL redo at 0/3059638 for XLOG/PARAMETER_CHANGE: max_connections=300 max_worker_processes=32",
    ]
    journal = tmp_path / "journalctl"
    journal.write_text("#!/bin/sh\n[ $1 = --sync ] || cat <<'END'\n" + "\n".join(said) + "\nEND\n")
    journal.chmod(0o755)
    around = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "OCF_RESOURCE_INSTANCE": "krogan"}
    settings = primary.data / "postgresql.auto.conf"
    before = settings.read_text()
    done = perl(primary, r"print Supervision::raise_settings(0)", **around)
    assert (done.stdout, settings.read_text()) == ("1", f"{before}max_connections = 300\n")
    settings.write_text(before)


def test_without_the_database_postgres_the_agent_is_answered_still(primary: Server):
    primary.sql("alter database postgres rename to other", database="template1")
    try:
        done = perl(primary, r"print map {qq{@$_}} Server::fetch_rows('SELECT current_database()')")
    finally:
        primary.sql("alter database other rename to postgres", database="template1")
    assert (done.stdout, done.stderr) == ("template1", "")


def test_where_all_connections_are_taken_the_agent_is_answered_still(primary: Server):
    most = int(primary.sql("show max_connections", database="postgres")[0][0])
    with ended(*[psql(primary, SLEEPS) for _ in range(most + 1)]):
        patience.until(lambda: "too many clients" in (primary.folder / "log").read_text(), "the refusal")
        done = perl(primary, r"print map {qq{@$_}} Server::fetch_rows('SELECT pg_is_in_recovery()')")
    assert (done.stdout, done.stderr) == ("f", "")


def test_a_server_whose_socket_was_removed_is_alive_and_one_that_ended_is_not(primary: Server, standby: Server):
    lives = "print Server::find_status(1)"
    assert perl(primary, lives).stdout == "8"
    (standby.folder / f".s.PGSQL.{standby.port}").unlink()
    assert perl(standby, lives).stdout == "0"
    standby.stop()
    assert perl(standby, lives).stdout == "1"


def test_a_server_whose_shared_memory_was_removed_lets_nobody_in_and_fails_its_monitor(standby: Server):
    asleep = "from pg_stat_activity where wait_event = 'PgSleep'"
    with ended(psql(standby, SLEEPS)):
        until(standby, f"select count(*) = 1 {asleep}")
        maps = Path(f"/proc/{standby.sql(f'select pid {asleep}', database='postgres')[0][0]}/maps").read_text()
    role = "print Server::find_status(Common::read_meta('interval')), $ENV{TUCHANKA_LOST}"
    for lost, interval, said in ((False, "3000", "0"), (True, "0", "0"), (True, "3000", "11")):
        if lost:
            for file in {word for word in maps.split() if "/PostgreSQL." in word}:
                Path(file).unlink(missing_ok=True)
        assert perl(standby, f"no warnings; {role}", OCF_RESKEY_CRM_meta_interval=interval).stdout == said


WAY = "user=replicator passfile=''/x'' host={host} port=5432 application_name={name} sslmode=prefer"


@pytest.mark.parametrize(
    ("host", "name", "kept"), [("192.0.2.1", "b", False), ("192.0.2.9", "a", False), ("192.0.2.9", "b", True)]
)
def test_a_way_to_the_primary_that_a_copy_has_brought_along_is_taken_away(
    tmp_path: Path, host: str, name: str, kept: bool
):
    server = Server(tmp_path, Path())
    server.data.mkdir()
    settings = server.data / "postgresql.auto.conf"
    way = f"primary_conninfo = '{WAY.format(host=host, name=name)}'\n"
    settings.write_text(f"# Do not edit\nwork_mem = '8MB'\n{way}primary_slot_name = 'b'\n")
    before = settings.read_text()
    (tmp_path / "logger").write_text("#!/bin/sh\n")
    (tmp_path / "logger").chmod(0o755)
    user = pwd.getpwuid(os.geteuid()).pw_name
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "OCF_RESKEY_system_user": user}
    done = perl(server, "Server::remove_foreign_conninfo('b', '192.0.2.9')", **environment)
    assert (done.returncode, done.stderr) == (0, "")
    assert settings.read_text() == (before if kept else "# Do not edit\nwork_mem = '8MB'\n")
    assert kept or settings.stat().st_mode & 0o777 == 0o600


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to act as another user")
def test_a_link_in_the_data_directory_leads_root_nowhere(tmp_path: Path):
    server, of_root = Server(tmp_path, Path()), tmp_path / "of-root"
    server.data.mkdir()
    of_root.write_text("kept")
    (server.data / "tuchanka.promoted-by-hand").symlink_to(of_root)
    assert perl(server, "Server::mark_stray()", OCF_RESKEY_system_user="nobody").returncode == 0
    assert (of_root.read_text(), of_root.owner()) == ("kept", "root")


def test_the_folder_of_the_socket_is_made_again(tmp_path: Path):
    server = Server(tmp_path, Path())
    server.folder = tmp_path / "run"
    user = pwd.getpwuid(os.geteuid()).pw_name
    for _ in range(2):
        assert perl(server, "Server::make_run_directories()", OCF_RESKEY_system_user=user).returncode == 0
        assert server.folder.stat().st_mode & 0o7777 == 0o2775
