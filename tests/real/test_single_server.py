"""A lived-in single server becomes a pair while a client writes, loses its power, and is handed back.

SINGLE_MB sets the size of its data. With KEEP_BEDS=1 a bed that is there is used as it is, and stays.
"""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.manage.apply.single_topology import complete_topology
from tests.patience import HANGS_S, until
from tests.real.bed.driver import BED, Bed, roles
from tests.real.lab import wait_for
from tests.real.messages import ON_CALL
from tests.real.test_deploy import APPLY
from tuchanka.topology.load import load

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

KINDS = {"pacemaker": ("12",)}
"""The stack → the servers' release of Debian, and the options of initdb."""
SIZE_MB = int(os.environ.get("SINGLE_MB", "64"))
SLOW_APPLY = (*APPLY, f"--max-rate={max(SIZE_MB // 16, 1)}MB")
"""The copy outlasts the command that has started it."""
DATA, OWN = "/var/lib/postgresql/1[57]/store", "/etc/postgresql/1[57]/store"
SUBSCRIBE = (
    "create table goods (n int, name text)",
    "create subscription copy connection 'port=5432 dbname=shop' publication goods with (copy_data = false)",
)
FILL = f"create table bulk as select n, repeat('x', 980) as filler from generate_series(1, {SIZE_MB << 10}) n"  # noqa: S608
OWN_FILES = f"cd {OWN}; cksum *.conf conf.d/*; sort {DATA}/postgresql.auto.conf | cksum"
SETTINGS = (
    "select name, setting from pg_settings where name in ('work_mem', 'search_path', 'TimeZone', 'ssl_cert_file')"
)
SETTINGS += " union select '', current_setting('shop.greeting') order by 1"
CLIENT = {"user": "clerk", "password": "clerk", "dbname": "shop", "target_session_attrs": "read-write"}
DECLARATION = """
[clusters.prod.instances.shop.databases.shop]
owner = "clerk"
readers = ["reports"]
client_networks = ["subnet"]
"""
MOMENTS = (
    ("pg2", "test -e /etc/postgresql/1[57]/shop/pg_hba.conf && test -e /srv/pgwal/archive"),
    ("pg1", "systemctl is-active --quiet tuchanka-hold-wal-shop"),
    ("pg2", f"test -e {DATA}.copying/base -o -e {DATA}/base"),
    ("pg2", f"test -e {DATA}/postmaster.pid"),
    ("pg1", f"test ! -e {OWN}/postgresql.conf"),
    ("pg1", "runuser -u postgres -- psql -p 5432 -Atl | grep -q ^tuchanka_heartbeat"),
    ("pg1", "systemctl is-active --quiet corosync etcd"),
)
"""Where ``apply`` is killed: as soon as the command succeeds on the node."""


@dataclass
class Written:
    """What the client has seen: the acknowledged rows, its longest wait in seconds, and its errors."""

    acknowledged: set[int]
    longest_s: float = 0
    errors: int = 0


def ask(bed: Bed, node: str, query: str, database: str = "shop", port: str = "5432") -> str:
    psql = ("runuser", "-u", "postgres", "--", "psql", "-XAt", "-p", port, "-d", database, "-c", query)
    return bed.run(*BED, "console", node, *psql).stdout.strip()


def ask_subscriber(bed: Bed, query: str) -> str:
    """Ask Debian's own cluster on the single server's node."""
    return ask(bed, "pg1", query, "postgres", "5433")


def unit_of(bed: Bed) -> str:
    return f"postgresql@{load(bed.file).clusters[0].instances[0].postgresql}-store"


def find_lost(bed: Bed, node: str, written: Written) -> set[int]:
    return written.acknowledged - {*map(int, ask(bed, node, "select seq from written").split())}


@contextmanager
def writing(bed: Bed, *hosts: str, **options: str) -> Iterator[Written]:
    written, pipe = Written(set()), subprocess.PIPE
    with bed.start(sys.executable, Path(__file__).with_name("writer.py"), stdin=pipe, stdout=pipe) as client:
        assert client.stdin
        assert client.stdout
        try:
            client.stdin.write(json.dumps(CLIENT | options | {"hosts": hosts}) + "\n")
            client.stdin.flush()
            assert client.stdout.readline() == '"ready"\n'
            yield written
        finally:
            client.terminate()
        told = json.loads(client.stdout.readline())
    written.acknowledged, written.longest_s, written.errors = (
        {*told["acknowledged"]},
        told["longest_s"],
        told["refused"],
    )
    sys.stdout.write(f"{len(written.acknowledged)} commits, longest wait {written.longest_s:.2f} s\n")


def kill_when(bed: Bed, is_reached: Callable[[], object], *words: str) -> None:
    with bed.start_tuchanka(*words) as run:
        try:
            until(lambda: run.poll() is not None or is_reached(), "the moment to kill the command")
            assert run.poll() is None, run.communicate(timeout=HANGS_S)[1]
        finally:
            run.kill()


def holds(bed: Bed, node: str, test: str) -> Callable[[], bool]:
    script = f"cd /; for try in $(seq 40); do if {test}; then echo yes; break; fi; sleep 0.05; done 2> /dev/null"
    return lambda: bool(bed.on(node, script))


def count_starts(bed: Bed) -> int:
    """Count by the server's own log, and by the journal, to which it logs in the cluster."""
    logs = "cat /var/log/postgresql/postgresql-*-store.log; journalctl -t postgres-shop"
    return int(bed.on("pg1", f"{{ {logs}; }} | grep -c 'LOG:  starting PostgreSQL'"))


def declare_database(bed: Bed) -> None:
    """Declare the server's database and its owner, who has no password file; a new reader sees the old tables."""
    ask(bed, "pg1", "alter table goods owner to clerk")
    with writing(bed, "10.77.0.11") as written:
        bed.file.write_text(bed.file.read_text() + DECLARATION)
        assert "close it to PUBLIC" in bed.tuchanka(*APPLY, check=False).stdout
        bed.tuchanka(*APPLY, "--take-over")
    assert (written.errors, bed.file.with_name("clerk.password").exists()) == (0, False)
    reader = bed.json("uri", "shop", "--user=reports")["libpq"]
    assert bed.run("psql", "-XAtw", reader, "-c", "select count(*) from goods").stdout == "100000\n"
    assert bed.run("psql", "-XAtw", f"{reader}&user=clerk&password=clerk", "-c", "select user").stdout == "clerk\n"


@pytest.fixture(scope="module", params=KINDS)
def bed(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bed]:
    if os.geteuid() != 0 or not shutil.which("socat"):
        pytest.skip("the servers need root and socat")
    made, keep = (
        Bed(f"single-{request.param}", tmp_path_factory.mktemp("bed") / "my.toml"),
        os.environ.get("KEEP_BEDS"),
    )
    try:
        is_new = not made.config.exists()
        debian, *options = KINDS[request.param]
        made.run(*BED, "up", "--lived-in", *(f"{name}:{debian}" for name in ("pg1", "pg2", "qw")))
        if is_new:
            script = (ROOT / "tests/real/bed/single.sh").read_text()
            made.run(*BED, "console", "pg1", "bash", "-c", script, "single", *options)
            ask(made, "pg1", "select pg_drop_replication_slot('reader')")  # it would keep all WAL of the filling
            ask(made, "pg1", FILL)
            ask(made, "pg1", "select pg_create_logical_replication_slot('reader', 'pgoutput')")
            made.on("pg1", "sync --file-system / /var/lib/postgresql")
        printed = made.tuchanka("adopt", "--ssh-config", str(made.config), "pg1").stdout
        made.file.write_text(ON_CALL + complete_topology(printed, request.param))
        yield made
    finally:
        if not keep:
            made.run(*BED, "down")


def test_a_single_server_becomes_a_pair_and_is_handed_back(bed: Bed) -> None:
    files, settings, starts = bed.on("pg1", OWN_FILES), ask(bed, "pg1", SETTINGS), count_starts(bed)
    bed.on("pg2", "rm -rf /srv/pgwal/archive")
    refused = bed.json("plan")
    assert "pg2: lacks the file /srv/pgwal/archive" in refused["refusal"]
    assert "/srv/pgwal/archive" in refused["obstacles"][0]["what"]
    bed.on("pg2", "install -d -o postgres /srv/pgwal/archive")
    for statement in SUBSCRIBE:
        ask_subscriber(bed, statement)
    with writing(bed, "10.77.0.11") as written:
        for node, test in MOMENTS:
            kill_when(bed, holds(bed, node, test), *SLOW_APPLY)
        bed.tuchanka(*APPLY)
    assert (count_starts(bed), find_lost(bed, "pg1", written)) == (starts + 1, set())
    assert roles(bed) == {"pg1": "primary", "pg2": "standby"}
    declare_database(bed)
    assert bed.json("plan")["differences"] == []
    assert [ask(bed, node, SETTINGS) for node in ("pg1", "pg2")] == [settings, settings]
    assert bed.on("pg2", "psql -p 5432 -U clerk -Atc 'select current_user' shop") == "clerk\n"
    assert ask(bed, "pg1", "select count(*) from pg_replication_slots where slot_name in ('reader', 'barman')") == "2"
    ask(bed, "pg1", "insert into goods values (0, 'new')")
    until(lambda: ask_subscriber(bed, "select name from goods") == "new", "the row at the subscriber")
    ask_subscriber(bed, "drop subscription copy")

    bed.run(*BED, "off", "pg1")
    wait_for(lambda: ask(bed, "pg2", "select pg_is_in_recovery()") == "f", "the failover", every=2)
    assert (find_lost(bed, "pg2", written), ask(bed, "pg2", "select count(*) from goods")) == (set(), "100001")
    bed.run(*BED, "on", "pg1")
    wait_for(lambda: not bed.tuchanka("exec", "pg1", "--", "true", check=False).returncode, "the boot", every=2)
    assert bed.on("pg1", f"systemctl is-active {unit_of(bed)}; true") == "inactive\n"
    bed.tuchanka("restore", "pg1")
    assert "switchover shop --to pg1" in bed.tuchanka("hand-back", "--yes", "prod", check=False).stderr
    bed.tuchanka("switchover", "shop", "--to", "pg1")

    with writing(bed, "10.77.0.11") as written:
        kill_when(bed, holds(bed, "pg1", "! systemctl is-active --quiet corosync etcd"), "hand-back", "--yes", "prod")
        bed.tuchanka("hand-back", "--yes", "prod")
    assert (find_lost(bed, "pg1", written), bed.on("pg1", OWN_FILES)) == (set(), files)
    bed.run(*BED, "cycle", "pg1")
    wait_for(lambda: not bed.run(*BED, "console", "pg1", "true", check=False).returncode, "the boot", every=1)
    is_ready = f"systemctl is-active --quiet {unit_of(bed)} && pg_isready --quiet --port=5432"
    until(holds(bed, "pg1", is_ready), "Debian's unit")
    assert ask(bed, "pg1", SETTINGS) == settings
    assert ask(bed, "pg1", "select count(*) from pg_roles where rolname ~ 'replicator|heartbeat|rewinder'") == "0"
