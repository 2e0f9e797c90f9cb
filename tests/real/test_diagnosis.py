"""Real stalls reach the receiver and end with their advice; ``top``, ``logs`` and the merge of deleted rows."""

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

import pytest

from tests.patience import HANGS_S
from tests.real.lab import ADDRESSES, INSTANCE, NODES, UP_S, RealLab, Running, wait_for
from tests.real.pairs import RECOMMENDED, start_pair
from tests.real.runbooks import read_section
from tests.real.test_views import on_terminal

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

SLOW_LINK = """table ip slow {{ chain output {{ type filter hook output priority 0;
  ip daddr {} tcp sport {} limit rate over 100 kbytes/second burst 100 kbytes drop; }}; }}"""
JOB = "insert into notes select string_agg(md5(random()::text), '') from generate_series(1, 1000000)"


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    text = RECOMMENDED + 'hba = ["host shop clerk 192.168.89.0/24 scram-sha-256"]\n'
    with start_pair(text, tmp_path_factory.mktemp("diagnosis")) as running:
        running.sql(running.primary, "create role clerk login password 'secret'")
        running.sql(running.primary, "create database shop owner clerk")
        tables = "create table orders (id int generated always as identity primary key, note text)"
        running.sql(running.primary, f"set role clerk; {tables}; create table notes (note text)", database="shop")
        yield running


@contextmanager
def run_clients(lab: RealLab, script: str) -> Iterator[None]:
    """Run a script in the lab's network, in which ``clerk`` is psql."""
    port = lab.sql(lab.primary, "show port")
    clerk = f'clerk() {{ PGPASSWORD=secret psql -X -h {ADDRESSES[lab.primary]} -p {port} -U clerk shop "$@"; }}'
    lab.started.append(clients := Running(lab.argv_inside("sh", "-c", f"{clerk}\n{script}\nwait")))
    try:
        yield
    finally:
        os.killpg(clients.process.pid, signal.SIGKILL)
        clients.end()


def wait_for_message(lab: RealLab, alarm: str, words: str) -> str:
    def find() -> list[str]:
        grep = f"--grep=^incident {alarm} .*{words}"
        journal = ("journalctl", "--quiet", "--identifier=notified", "--output=cat")
        if not any(lab.execute(node, *journal, grep, status=None) for node in NODES):
            return []
        return [lab.execute(node, *journal) for node in NODES]

    began = time.monotonic()
    text = "".join(wait_for(find, f"the message {alarm} {words}", every=2))
    print(f"{alarm} {words}: after {time.monotonic() - began:.0f} s")  # noqa: T201
    return text


def paste_advice(lab: RealLab, words: str) -> None:
    status = " ".join(lab.run("status", status=1).stdout.split())
    found = re.search(rf"{words}.*?run '([^']*)' there", status)
    assert found, status
    lab.run("psql", INSTANCE, "--", "-c", found[1])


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
    assert [json.loads(line)["text"].split()[0] for line in logged[:2]] == ["ERROR:", "STATEMENT:"]


def test_exhausted_connections_are_notified(lab: RealLab) -> None:
    most = int(lab.sql(lab.primary, "show max_connections"))
    with run_clients(lab, f"for _ in $(seq {most}); do sleep 999 | clerk & sleep 0.05; done"):
        assert "clerk has" in wait_for_message(lab, "ConnectionsRunningOut", "running out")
        paste_advice(lab, "connections for clients")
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


def test_top_follows_a_switchover_and_logs_follows_new_lines(lab: RealLab) -> None:
    with on_terminal(lab, "top") as top:
        top.shows("RUNNING QUERIES")
        lab.run("switchover", INSTANCE)
        follower = lab.start("logs", "--follow", "--grep", "after_the_switch")
        with run_clients(lab, "while :; do clerk -c 'select pg_sleep(5) after_the_switch' -c after_the_switch; done"):
            top.shows("after_the_switch")
            follower.wait_for(lambda: follower.says("STATEMENT: after_the_switch"), "the new line")
        follower.stop()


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
