"""``tuchanka try`` as users run it, with real servers and real clients."""

import asyncio
import json
import os
import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import psycopg
import pytest

from tests.patience import HANGS_S, state_of, until
from tuchanka.trials.pair.faults import FAULTS
from tuchanka.trials.pair.options import ServerOptions
from tuchanka.trials.pair.programs import find_programs
from tuchanka.trials.pair.servers import Servers, run_servers

TRY = [str(Path(sys.executable).with_name("tuchanka")), "try"]
CLIENT = shlex.join([sys.executable, str(Path(__file__).with_name("client.py"))])
WITH_KEEPALIVES = 'psql "keepalives_idle=1 keepalives_interval=1 keepalives_count=1" -c "SELECT pg_sleep(600)"'
READ_WRITE = "BEGIN READ WRITE; SELECT txid_current(); COMMIT; SELECT pg_sleep(0.5);"
ORDERS = ("--setup", 'psql -Xqc "CREATE TABLE orders (id int)"')
KEYS = ("--keys", "SELECT id FROM orders")
LOOP = """for id in $(seq 9999); do
  until psql -Xqc "INSERT INTO orders VALUES ($id)"; do sleep 0.2; done
  echo "ok $id"; sleep 0.2
done"""
SERVICE = shlex.join([sys.executable, str(Path(__file__).with_name("service.py"))])
WORKER = shlex.join([sys.executable, str(Path(__file__).with_name("worker.py"))])
FINITE = shlex.join([sys.executable, str(Path(__file__).with_name("finite.py"))])
APPLICATION_SESSIONS = "SELECT count(*) FROM pg_stat_activity WHERE datname = 'app'"
# Writes down the primary's data directory, its own PID and those of both servers, and then waits.
REPORTER = """
import os, pathlib, psycopg, time
(data,) = psycopg.connect().execute("SHOW data_directory").fetchone()
pids = [file.read_text().split()[0] for file in pathlib.Path(data).parent.glob("*/postmaster.pid")]
pathlib.Path("found.new").write_text(" ".join([data, str(os.getpid()), *pids]))
os.rename("found.new", "found")
time.sleep(600)
"""


@pytest.fixture(autouse=True)
def _in_an_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PGSSLMODE", "verify-full")  # the settings for another server must not matter


def run(*arguments: str, status: int) -> str:
    done = subprocess.run([*TRY, *arguments], capture_output=True, text=True, timeout=HANGS_S, check=False)
    assert done.returncode == status, done.stdout + done.stderr
    assert "Traceback" not in done.stderr
    verdicts = re.findall(r"^(?:PASS|FAIL): .*", done.stdout, re.MULTILINE)
    assert verdicts == (done.stdout.splitlines()[-1:] if status < 2 else [])
    assert all(line.startswith("FAIL" if status else "PASS") for line in verdicts)
    return " ".join((done.stdout + done.stderr).split())


def read_trial() -> dict:
    (summary,) = Path().glob("tuchanka-reports/*-try/summary.json")
    return json.loads(summary.read_text())["trials"][0]


@pytest.mark.slow
def test_without_arguments_it_reports_a_crash():
    assert "tests the client, not an HA stack" in run(status=0)
    trial = read_trial()
    assert (trial["fault"], trial["lost"], trial["recovered"]) == ("crash", 0, True)
    assert trial["reaction_s"] > 0
    assert "<title>PASS: " in next(Path().rglob("report.html")).read_text()


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "bug", "moment", "error"),
    [
        pytest.param(
            "--fault crash", "exit-at-update", "inside a transaction (UPDATE", "OperationalError", id="update"
        ),
        pytest.param("--fault switchover", "exit-at-commit", "at COMMIT", "administrator command", id="commit"),
        pytest.param(
            "--wait 15s", "leak-at-commit", "at COMMIT", "the pool is empty hint: The application", id="leak"
        ),
    ],
)
def test_a_bug_in_one_state_of_the_protocol_fails(options: str, bug: str, moment: str, error: str):
    output = run(*options.split(), "--client", f"{WORKER} {bug}", "--out", "out", status=1)
    assert f"after a connection broke {moment}" in output
    assert error in output.partition("last error:")[2]
    assert "<title>FAIL: " in Path("out/report.html").read_text()


@pytest.mark.slow
@pytest.mark.long
def test_a_command_gets_the_failover_at_its_commit():
    assert "connection.commit()" in run("--", "sh", "-c", f"{WORKER} exit-at-commit 2>&1", status=1)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "variable"), [("lose-commits", "URL"), ("crash", "REPLICA_URL"), ("read-only", "REPLICA_URL")]
)
def test_a_client_that_misses_the_fault_is_not_tested(fault: str, variable: str):
    probe = f'psql -X "$DATABASE_{variable}" -c "SELECT 1"'
    assert "FAIL: not tested" in run("--fault", fault, "--wait", "5s", "--probe", probe, status=1)


@pytest.mark.slow
@pytest.mark.long
def test_a_correct_client_passes_all_faults_over_tls():
    output = run("--fault", "all", "--tls", "--strikes", "2", "--client", CLIENT, *KEYS, "--out", "all", status=0)
    table = output.partition("fault result outage reason")[2]
    assert re.findall(r"(\S+) (pass|skip) ", table) == [
        (name, "pass" if fault.fails_over else "skip") for name, fault in FAULTS.items()
    ]
    trials = json.loads(Path("all/summary.json").read_text())["trials"]
    assert [trial["fault"] for trial in trials if trial["lost"]] == ["lose-commits"]


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize(
    ("fault", "pauses"),
    [("crash", "0"), ("silent", "0.1 0.1 0.1 0.1 4"), ("read-only", "0.1 2 0.1 0.1 6"), ("crash", "22")],
)
def test_a_correct_client_passes_in_any_rhythm(fault: str, pauses: str):
    strikes = "0" if pauses == "22" else "1"
    run("--fault", fault, "--strikes", strikes, "--client", f"PAUSES='{pauses}' {CLIENT}", *KEYS, status=0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mode", "status", "text"),
    [
        ("finish", 0, "finished in round 1"),
        pytest.param("count", 0, "because the client ended first", marks=pytest.mark.long, id="count"),
        pytest.param("quit", 1, "never came back after a connection broke", marks=pytest.mark.long, id="quit"),
    ],
)
def test_a_client_may_finish_during_the_strikes_but_not_give_up(mode: str, status: int, text: str):
    assert text in run(*ORDERS, "--client", f"{FINITE} {mode}", status=status)


@pytest.mark.slow
@pytest.mark.long
def test_listeners_learn_of_a_demotion_by_a_write_or_by_their_end():
    run("--fault", "read-only", "--client", f"{SERVICE} listen_in_both_ways", status=0)


@pytest.mark.slow
def test_a_client_that_never_connects_has_tested_nothing():
    client = "echo password: hush; while echo ok; do sleep 0.1; done"
    output = run("--fault", "all", "--wait", "1s", "--client", client, "--out", "out", status=1)
    assert "not tested: the application never connected" in output
    assert "password: *" in Path("out/client.log").read_text()
    assert not any("hush" in file.read_text() for file in Path("out").rglob("*.*"))


@pytest.mark.slow
def test_a_request_that_hangs_fails_and_is_quoted():
    output = run("--fault", "silent", "--wait", "3s", "--client", f"{SERVICE} hang", status=1)
    assert "waits for the dead primary, in: SELECT pg_sleep(600)" in output
    assert "tcp_user_timeout" in output


@pytest.mark.slow
def test_a_lost_lock_and_a_lost_channel_are_named():
    output = run("--wait", "3s", "--client", f"{SERVICE} forget", status=1)
    assert "did not restore LISTEN jobs, advisory lock (1, -2), advisory lock -7" in output


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "behaviour", "status", "text"),
    [
        ("--fault read-only", "restore", 0, "data not checked"),
        ("--watch 2m", "die_late", 1, "ended with status 7"),
        ("--fault stale-reads --downtime 20s", "read_replica", 1, "failed while the standby lagged"),
    ],
)
def test_the_background_work_of_a_service_is_judged(options: str, behaviour: str, status: int, text: str):
    assert text in run(*options.split(), "--client", f"{SERVICE} {behaviour}", status=status)


@pytest.mark.slow
def test_a_key_that_is_stored_twice_fails():
    output = run("--fault", "commit-unanswered", *ORDERS, *KEYS, "--client", LOOP, status=1)
    assert "1 key stored more than once" in output


@pytest.mark.slow
@pytest.mark.long
def test_the_keys_of_an_unlogged_table_are_lost():
    unlogged = ORDERS[1].replace("TABLE", "UNLOGGED TABLE")
    assert "keys lost, such as 1, 2" in run("--setup", unlogged, *KEYS, "--client", LOOP, status=1)


@pytest.mark.slow
def test_the_settings_of_the_setup_survive_and_its_daemon_does_not():
    setup = """(setsid sleep 600 > /dev/null 2>&1 & echo $! > pid)
      psql -c "ALTER SYSTEM SET max_connections = 50"
      psql -c "ALTER SYSTEM SET default_transaction_isolation = serializable" """
    check = 'psql -XAt -c "SHOW max_connections" -c "SHOW default_transaction_isolation"'
    assert "50 serializable" in run("--setup", setup, "--check", check, status=0)
    assert state_of(int(Path("pid").read_text())) == ""


@pytest.mark.slow
def test_the_fault_is_dated_after_the_first_connection_and_needs_traffic_afterwards():
    program = """import pathlib, psycopg, select, time
time.sleep(2)
pathlib.Path("connected").write_text(str(time.monotonic()))
select.select([psycopg.connect()], [], [])"""
    assert "FAIL: not tested" in run("--out", "out", "--", sys.executable, "-c", program, status=1)
    events = map(json.loads, Path("out/history.jsonl").read_text().splitlines())
    (injected,) = (event["t"] for event in events if event["kind"] == "fault-injected")
    assert injected > float(Path("connected").read_text())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("fault", "error"),
    [
        ("read-only", "read-only transaction"),
        pytest.param("crash", "connection is closed", marks=pytest.mark.long),
        pytest.param("silent", "no attempt has ended", marks=pytest.mark.long),
        pytest.param("switchover", "ended with status 1", marks=pytest.mark.long),
        pytest.param("lose-commits", "violates foreign key", marks=pytest.mark.long),
        pytest.param("commit-unanswered", "duplicate key", marks=pytest.mark.long),
    ],
)
def test_a_client_with_the_matching_bug_fails(fault: str, error: str):
    run("--fault", fault, "--client", f"{CLIENT} {fault}", "--wait", "2s", status=1)
    application = read_trial()["application"]
    assert application["outage_s"] is None
    assert error in application["errors"][0]


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "status", "text"),
    [
        ("--fault lose-commits --max-lost 0", 1, "RPO"),
        ("--max-outage 0.1s", 1, "RTO"),
        ("--setup 'exit 7'", 3, "--setup ended with status 7"),
        ("""--setup 'psql -c "CREATE TABLE t ()"' --check 'psql -c "TABLE t" && exit 7'""", 1, "status 7"),
        ("""--fault commit-unanswered --wait 1s --probe 'psql -c "SELECT 1"'""", 1, "committed no write"),
        ("""--keys 'TABLE t' --probe 'psql -c "SELECT 1"'""", 1, 'relation "t" does not exist'),
        ("""--keys 'SELECT 1' --probe 'psql -c "" && echo ok 2'""", 1, "lacks every key, such as 2"),
        ("""--fault silent --wait 12s --probe 'psql -c "SELECT pg_sleep(1)"'""", 1, "for the dead primary"),
        ("-- true", 1, "ended before the fault"),
        ("-- psql -c 'SELECT pg_sleep(600)'", 1, "psql ended with status 2"),
        ("--fault silent --wait 1s -- psql -c 'SELECT pg_sleep(600)'", 1, "was stopped"),
        ("--fault silent --max-outage 3s -- psql -c 'SELECT pg_sleep(600)'", 1, "within --max-outage"),
        (
            f"--fault silent -- sh -c '{WITH_KEEPALIVES}; until psql -c TABLE\\ pg_am; do sleep 1; done'",
            0,
            "timed out",
        ),
        (
            f"--fault read-only -- sh -c 'yes \"{READ_WRITE}\" | head -n 40 | psql -q'",
            1,
            "cannot set transaction read-write mode during recovery",
        ),
    ],
)
def test_commands_and_objectives_decide_the_exit_status(arguments: str, status: int, text: str):
    assert text in run(*shlex.split(arguments), status=status)


@pytest.mark.slow
@pytest.mark.parametrize("number", [signal.SIGKILL, pytest.param(signal.SIGTERM, marks=pytest.mark.long)])
def test_nothing_is_left_after_a_signal(number: int):
    argv = [*TRY, "--after", "10m", "--", sys.executable, "-c", REPORTER]
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, start_new_session=True) as process:
        until(lambda: Path("found").exists() or process.poll() is not None)
        os.killpg(process.pid, number)
        assert process.wait(HANGS_S) in {-signal.SIGKILL, 3}
    data, *pids = Path("found").read_text().split()
    assert len(pids) == 3
    until(lambda: not Path(data).parents[1].exists(), "the removal of the directory")
    until(lambda: all(state_of(int(pid)) in {"", "Z"} for pid in pids), "the end of the processes")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        ("--fault power-off", "choose from: crash, silent"),
        ("--client python app.py", "quote the whole command"),
        ("--keys TABLE", "needs --client"),
        ("--watch 1s -- true", "omit --watch"),
        ("--set fsync", "has no value"),
        ("--set Port=1", "managed by the pair"),
        ("--set wal_levle=logical", 'unrecognized configuration parameter "wal_levle"'),
        ("--locale xx_XX", "locale -a"),
        ("-- ./missing", "./missing: is not a program"),
    ],
)
def test_bad_input_is_refused_before_anything_starts(arguments: str, text: str):
    assert text in run(*arguments.split(), status=2)
    assert list(Path().iterdir()) == []


@pytest.mark.slow
def test_a_statement_that_executes_is_progress_and_one_that_waits_is_not():
    async def measure(servers: Servers, statement: str, state: str) -> int:
        async with await psycopg.AsyncConnection.connect(servers.url, sslmode="disable") as connection:
            running = asyncio.create_task(connection.execute(statement.encode()))
            await servers.primary.wait_for(f"{APPLICATION_SESSIONS} AND {state}", "the statement")
            first, second = await servers.measure_work(), await servers.measure_work()
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)
            return second - first

    async def measure_both() -> list[int]:
        async with run_servers(find_programs(), ServerOptions()) as servers:
            waits = await measure(servers, "SELECT pg_sleep(600)", "wait_event = 'PgSleep'")
            return [waits, await measure(servers, "DO 'BEGIN LOOP END LOOP; END'", "query LIKE 'DO%'")]

    assert asyncio.run(measure_both()) == [0, 1]
