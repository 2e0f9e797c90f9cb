"""Real stalls reach the receiver and end with their advice; the workload's metrics, ``top``, ``logs`` and a merge."""

import json
import os
import re
import shlex
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pexpect
import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.patience import HANGS_S
from tests.real.lab import ADDRESSES, INSTANCE, NODES, UP_S, RealLab, Running, wait_for
from tests.real.pairs import RECOMMENDED, start_pair
from tests.real.runbooks import read_section
from tests.real.test_views import on_terminal
from tuchanka.cluster.monitoring.dashboard import dashboard
from tuchanka.postgres.stalls import Limits
from tuchanka.services.exporters import ROLE
from tuchanka.services.zabbix.template import template

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

SLOW_LINK = """table ip slow {{ chain output {{ type filter hook output priority 0;
  ip daddr {} tcp sport {} limit rate over 100 kbytes/second burst 100 kbytes drop; }}; }}"""
POOLED, WITNESS = 5532, "witness"
KEYS = f"""hba = ["host shop clerk 192.168.89.0/24 scram-sha-256"]
proxy = {{ machines = ["{NODES[0]}", "{WITNESS}"], port = {POOLED}, pooling = "transaction", pool_size = 3 }}
[metrics]
"""
SCRAPE = "import urllib.request; print(urllib.request.urlopen('http://127.0.0.1:9750/metrics').read().decode())"
FORGOTTEN = '(echo "begin; select txid_current();"; sleep 3600) | runuser -u postgres -- psql -X postgres'
JOB = "insert into notes select string_agg(md5(random()::text), '') from generate_series(1, 1000000)"


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    with start_pair(RECOMMENDED + KEYS, tmp_path_factory.mktemp("diagnosis")) as running:
        running.sql(running.primary, "create role clerk login password 'secret'")
        running.sql(running.primary, "create database shop owner clerk")
        tables = "create table orders (id int generated always as identity primary key, note text)"
        running.sql(running.primary, f"set role clerk; {tables}; create table notes (note text)", database="shop")
        running.execute(running.primary, "systemd-run", "--quiet", "sh", "-c", FORGOTTEN)  # it ages meanwhile
        yield running


@contextmanager
def run_clients(lab: RealLab, script: str, proxy: str = "") -> Iterator[None]:
    """Run a script in the lab's network, in which ``clerk`` is psql on the primary or on a proxy."""
    host, port = (proxy, POOLED) if proxy else (ADDRESSES[lab.primary], lab.sql(lab.primary, "show port"))
    clerk = f'clerk() {{ PGPASSWORD=secret psql -X -h {host} -p {port} -U clerk shop "$@"; }}'
    lab.started.append(clients := Running(lab.argv_inside("sh", "-c", f"{clerk}\n{script}\nwait")))
    try:
        yield
    finally:
        os.killpg(clients.process.pid, signal.SIGKILL)
        clients.end()


def wait_for_message(lab: RealLab, alarm: str, words: str) -> str:
    """Return all messages since about now, when one of them has these words."""
    since = f"--since=@{time.time() - 5:.0f}"

    def find() -> list[str]:
        grep = f"--grep=^incident {alarm} .*{words}"
        journal = ("journalctl", "--quiet", "--identifier=notified", "--output=cat", since)
        if not any(lab.execute(node, *journal, grep, status=None) for node in NODES):
            return []
        return [lab.execute(node, *journal) for node in NODES]

    began = time.monotonic()
    text = "".join(wait_for(find, f"the message {alarm} {words}", every=2))
    print(f"{alarm} {words}: after {time.monotonic() - began:.0f} s")  # noqa: T201
    return text


def paste_advice(lab: RealLab, words: str) -> None:
    status = " ".join(lab.run("status", status=1).stdout.split())
    found = re.search(rf"{words}.*?run '(select .*?)' there", status)
    assert found, status
    lab.run("psql", INSTANCE, "--", "-c", found[1])


def scrape(lab: RealLab, node: str) -> dict[str, list]:
    """Return the samples of each metric; none before the monitor's first look."""
    text = lab.execute(node, "python3", "-c", SCRAPE, status=None)
    families = [] if "HTTP Error 503" in text else [*text_string_to_metric_families(text)]
    assert len(families) == len({family.name for family in families})
    return {family.name: family.samples for family in families}


def test_ctrl_c_in_psql_cancels_only_the_query(lab: RealLab) -> None:
    program, *words = lab.argv("psql", INSTANCE)
    with pexpect.spawn(program, words, timeout=HANGS_S) as terminal:
        terminal.expect("=# ")
        terminal.sendline("select pg_sleep(600);")
        sleeping = "select count(*) from pg_stat_activity where wait_event = 'PgSleep'"
        wait_for(lambda: lab.sql(lab.primary, sleeping) == "1", "the query")
        terminal.sendintr()
        terminal.expect("canceling statement")
        terminal.sendline("select 1000000 + 1;")
        terminal.expect("1000001")


def test_a_new_instance_logs_slow_statements_without_parameters_or_passwords(lab: RealLab) -> None:
    slow = r"select pg_sleep(1.2), $1 \bind private \g"
    lab.run("psql", INSTANCE, "--", "-d", "shop", stdin=f"{slow}\nalter role clerk password 'secret';\n")
    logged = lab.run("logs", "--grep", "pg_sleep").stdout
    assert "user=postgres,db=shop LOG:  duration" in logged
    assert "private" not in logged
    statements = json.loads(lab.run("--json", "top").stdout)["statements"]
    assert "pg_sleep" in statements[0]["query"]
    assert lab.sql(lab.primary, "select count(*) from pg_stat_statements where query ~* 'password +.secret'") == "0"


def test_each_node_serves_the_workload_of_all_machines(lab: RealLab) -> None:
    def list_up(metrics: dict[str, list]) -> set[str]:
        samples = (*metrics.get("pg_up", ()), *metrics.get("pgbouncer_up", ()))
        return {f"{sample.name} {sample.labels['node']}" for sample in samples if sample.value}

    expected = {*(f"pg_up {node}" for node in NODES), f"pgbouncer_up {NODES[0]}", f"pgbouncer_up {WITNESS}"}
    for node in NODES:
        wait_for(lambda node=node: list_up(scrape(lab, node)) == expected, "all exporters", every=3)
    metrics = wait_for(
        lambda: "tuchanka_archive_backup_age_seconds" in (found := scrape(lab, NODES[1])) and found,
        "the age",
        every=3,
    )
    served = re.findall(r"(?m)^\w+", lab.execute(NODES[1], "python3", "-c", SCRAPE))
    assert {*re.findall(r"\bpg(?:bouncer)?_\w+", json.dumps([dashboard(), template()]))} <= {*served}
    assert "shop" in {sample.labels["datname"] for sample in metrics["pg_database_size_bytes"]}
    for machine in (*NODES, WITNESS):
        assert "prometheus" not in lab.execute(machine, "ss", "-ltnp")
        assert "prometheus" not in lab.execute(machine, "ls", "-R", "/etc/systemd/system")
    as_exporter = ("runuser", "-u", ROLE, "--", "/usr/lib/postgresql/17/bin/psql", "-XAt")
    assert "permission denied" in lab.execute(
        lab.primary, *as_exporter, "shop", "-c", "table public.orders", status=1
    )
    console = ("-h", f"/run/proxy-pgbouncer-{INSTANCE}", "-p", str(POOLED), "pgbouncer", "-c", "PAUSE")
    assert "admin access needed" in lab.execute(NODES[0], *as_exporter, *console, status=1)


def test_a_lock_is_notified_without_its_query_and_shown_by_top(lab: RealLab) -> None:
    script = """(echo "begin; lock orders; select 'private';"; sleep 999) | clerk &
        sleep 2; while :; do clerk -c "set lock_timeout = '10s'" -c 'table orders'; done"""
    with run_clients(lab, script):
        message = wait_for_message(lab, "LockWait", "behind a lock")
        assert "behind a transaction of clerk" in message
        assert "private" not in message
        assert "private" in lab.run("top").stdout
        with on_terminal(lab, "top") as top:
            top.shows("private")
            top.press("q")
            assert top.end() == 0
        paste_advice(lab, "for a lock")
        wait_for_message(lab, "LockWait", "has ended")
    logged = lab.run("--json", "logs", "--grep", "lock timeout", "--level", "error").stdout.splitlines()
    assert [json.loads(line)["text"].split()[1] for line in logged[:2]] == ["ERROR:", "STATEMENT:"]


def test_exhausted_connections_are_notified(lab: RealLab) -> None:
    most = int(lab.sql(lab.primary, "show max_connections"))
    with run_clients(lab, f"for _ in $(seq {most}); do sleep 999 | clerk & sleep 0.05; done"):
        assert "clerk has" in wait_for_message(lab, "ConnectionsRunningOut", "running out")
        paste_advice(lab, "connections for clients")
        wait_for_message(lab, "ConnectionsRunningOut", "has ended")


def test_a_full_pool_on_another_machine_is_notified(lab: RealLab) -> None:
    script = """for _ in 1 2 3; do (echo "begin; select 'private';"; sleep 999) | clerk & done
        sleep 2; while :; do clerk -c 'table orders' & sleep 4; pkill -P $!; done"""
    with run_clients(lab, script, ADDRESSES[WITNESS]):
        assert "clerk holds all its 3 connections to shop" in wait_for_message(
            lab, "ConnectionsRunningOut", "running out"
        )
        paste_advice(lab, "full pool")
        wait_for_message(lab, "ConnectionsRunningOut", "has ended")


def test_commits_behind_a_slow_link_are_notified(lab: RealLab) -> None:
    primary, standby = lab.primary, lab.standby
    lab.execute(primary, "nft", SLOW_LINK.format(ADDRESSES[standby], lab.sql(primary, "show port")))
    try:
        with run_clients(lab, f'clerk -c "{JOB}"'):
            assert f"check the link to {standby}" in wait_for_message(lab, "CommitsSlow", "wait long")
    finally:
        lab.execute(primary, "nft", "delete table ip slow")
    wait_for_message(lab, "CommitsSlow", "has ended")


def test_a_forgotten_transaction_is_notified(lab: RealLab) -> None:
    age = "select extract(epoch from now() - state_change) from pg_stat_activity where query ~ '^select txid_current'"
    time.sleep(max(Limits().idle_s - float(lab.sql(lab.primary, age)), 0))
    wait_for(
        lambda: "TransactionOpen" in "".join(lab.execute(node, "journalctl", "-t", "notified") for node in NODES),
        "the message",
        every=2,
    )
    paste_advice(lab, "has been idle")
    wait_for_message(lab, "TransactionOpen", "has ended")


def test_top_follows_a_switchover_and_a_failover_and_logs_follows_new_lines(lab: RealLab) -> None:
    with on_terminal(lab, "top") as top:
        top.shows("RUNNING QUERIES")
        lab.run("switchover", INSTANCE)
        follower = lab.start("logs", "--follow", "--grep", "after_the_switch")
        with run_clients(lab, "while :; do clerk -c 'select pg_sleep(5) after_the_switch' -c after_the_switch; done"):
            top.shows("after_the_switch")
            follower.wait_for(lambda: follower.says("STATEMENT: after_the_switch"), "the new line")
        follower.stop()
        primary, standby = lab.primary, lab.standby
        lab.run("power-off", primary)
        with run_clients(
            lab, "while :; do clerk -c 'select pg_sleep(5) after_the_failover'; sleep 1; done", ADDRESSES[WITNESS]
        ):
            top.shows("after_the_failover")
    lab.run("power-on", primary)
    lab.run("up", seconds=UP_S)
    assert lab.primary == standby


def test_the_manuals_recipe_merges_deleted_rows_back(lab: RealLab, tmp_path: Path) -> None:
    primary, standby = lab.primary, lab.standby
    lab.run("archive", "backup", INSTANCE, seconds=UP_S)
    lab.sql(primary, "insert into orders (note) values ('deleted'), ('old'); select pg_sleep(3)", database="shop")
    began = time.time()
    mistake = "select pg_sleep(10); delete from orders where id = 1; update orders set note = 'changed'"
    lab.sql(primary, mistake, database="shop")
    lab.sql(primary, "insert into orders (note) values ('new')", database="shop")
    age = f"{time.time() - began:.0f} seconds ago"
    restored = lab.run("archive", "restore", INSTANCE, "--at", age, "--aside", f"{standby}:5499", seconds=UP_S)
    assert f"'{age}' is " in restored.stderr
    recipe = "\n".join(re.findall(r"(?m)^    (.*)", read_section("backup.md", "Merge deleted rows back")))
    recipe = recipe.replace("pg2", standby).replace("psql shop", f"psql {INSTANCE}")
    script = recipe.replace("tuchanka ", f"{shlex.join(lab.argv())} ")
    subprocess.run(["sh", "-ec", script], cwd=tmp_path, timeout=HANGS_S, check=True)
    merged = lab.sql(primary, "select string_agg(note, ' ' order by id) from orders", database="shop")
    assert merged == "deleted changed new"
