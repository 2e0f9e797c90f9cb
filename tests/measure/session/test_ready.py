"""``tuchanka ready`` on servers that it did not make: what it says has to be so."""

import json
import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.measure.heartbeat.server import PASSWORD, USER, Server, binaries, created
from tests.measure.session.replicated import PROGRAM, SECONDS, Standby, conninfo, pair, wait
from tuchanka.base.findings import Finding
from tuchanka.postgres.durability import find_unsafe_settings
from tuchanka.postgres.readiness import FACTS, FILES, read_facts
from tuchanka.ui.cli.main import main

PROGRAMS = binaries()
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's server programs and a user to run them"),
]
PLAIN = "plain"
RELOAD = "SELECT pg_reload_conf()"
Ask = Callable[..., tuple[int, str]]


@pytest.fixture(scope="module")
def two() -> Iterator[tuple[Server, Standby]]:
    assert PROGRAMS
    with pair(PROGRAMS) as servers:
        yield servers


@pytest.fixture
def ask(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Ask:
    """Ask `ready` about servers; return its status, and what it said of them."""
    monkeypatch.setenv("PGPASSWORD", PASSWORD)

    def asked(*servers: Server, string: str = "", user: str = USER) -> tuple[int, str]:
        capsys.readouterr()
        status = main(["ready", string or conninfo(*servers, more=f"user={user}")])
        return status, capsys.readouterr().out.partition("Not seen")[0]

    return asked


def test_one_server_with_two_names_is_one(two: tuple[Server, Standby], ask: Ask):
    port, other = (one.port for one in two)
    status, said = ask(
        string=f"host=127.0.0.1,localhost,127.0.0.1 port={port},{port},{other} user={USER} dbname=postgres"
    )
    assert (status, f"primary, also called localhost:{port}" in said) == (0, True), said


def test_an_account_of_its_own_settings_changes_nothing(two: tuple[Server, Standby], ask: Ask):
    two[0].sql(f"ALTER ROLE {USER} SET default_transaction_read_only = on", database="postgres")
    status, said = ask(*two)
    two[0].sql(f"ALTER ROLE {USER} RESET default_transaction_read_only", database="postgres")
    assert status == 0, said


def test_a_function_that_is_forbidden_takes_only_its_own_line_away(two: tuple[Server, Standby], ask: Ask):
    functions = [f"pg_current_wal_{one}" for one in ("lsn()", "flush_lsn()", "insert_lsn()")]
    for change in ("REVOKE EXECUTE ON FUNCTION {} FROM PUBLIC", "GRANT EXECUTE ON FUNCTION {} TO PUBLIC"):
        two[0].sql(*map(change.format, functions), database="postgres")
        status, said = ask(*two)
        assert (status, "bytes behind" in said) == (0, change.startswith("GRANT")), said


def test_what_an_account_does_not_see_is_neither_good_nor_bad(two: tuple[Server, Standby], ask: Ask):
    primary, change = two[0], "ALTER SYSTEM {} synchronous_standby_names {}"
    primary.sql(f"CREATE ROLE {PLAIN} LOGIN PASSWORD '{PASSWORD}'", database="postgres")
    wait(lambda: two[1].sql("SELECT 1 FROM pg_roles WHERE rolname = 'plain'", database="postgres"))
    assert ask(*two, user=PLAIN)[0] == 0
    assert ask(primary, user=PLAIN)[0] == 1, "the standby is there, and this account can't see how it is"
    primary.sql(change.format("SET", "= '*'"), RELOAD, database="postgres")
    wait(lambda: primary.sql("SHOW synchronous_standby_names", database="postgres") == [("*",)])
    status, said = ask(*two, user=PLAIN)
    primary.sql(change.format("RESET", ""), RELOAD, database="postgres")
    assert (status, "WRONG" in said, f"GRANT pg_monitor TO {PLAIN}" in said) == (1, False, True), said


def find_unsafe(server: Server, accepted: str = "fsync") -> list[Finding]:
    answers = [server.sql(f"{query}::text", database="postgres")[0][0] for query in (FACTS, FILES)]
    assert not any("\n" in answer for answer in answers), "status reads one line for each answer"
    return list(find_unsafe_settings(read_facts(*answers), [accepted]))


@pytest.mark.parametrize(
    ("target", "value", "says"),
    [
        ('ROLE "Odd one"', "local", 'local for the role "Odd one"'),
        ("DATABASE template1", "'NO'", "off for the database template1"),
        ('ROLE "Odd one" IN DATABASE template1', "0", 'off for the role "Odd one" in database template1'),
        ("ROLE ALL", "remote_write", "remote_write for every role"),
        ("SYSTEM", "off", "off for the whole server"),
    ],
)
def test_a_weak_commit_level_is_named_and_the_advice_removes_it(
    two: tuple[Server, Standby], target: str, value: str, says: str
):
    primary, standby = two
    hide = "ALTER ROLE postgres SET synchronous_commit = remote_apply"
    change = f"ALTER {target} SET synchronous_commit = {value}"
    primary.sql('CREATE ROLE "Odd one"', hide, change, RELOAD, database="postgres")
    (reason,) = find_unsafe(primary)
    assert reason.says.startswith(f"has synchronous_commit = {says} (")
    assert not find_unsafe(standby)
    primary.sql(*re.findall(r"'(.+?)'", reason.hint), database="postgres")
    assert not find_unsafe(primary)
    primary.sql('DROP ROLE "Odd one"', "ALTER ROLE postgres RESET ALL", database="postgres")


def test_fsync_off_is_named_on_a_standby(two: tuple[Server, Standby]):
    two[1].sql("ALTER SYSTEM SET fsync = off", database="postgres")
    (reason,) = find_unsafe(two[1], accepted="synchronous_commit")
    two[1].sql("ALTER SYSTEM RESET fsync", database="postgres")
    assert "'alter system reset fsync'" in reason.hint


def test_a_service_is_meant_for_its_own_node(
    two: tuple[Server, Standby], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    lines = ["[shop]", *conninfo(two[0]).split(), "target_session_attrs=read-write"]
    (tmp_path / "services").write_text("\n".join(lines))
    monkeypatch.setenv("PGSERVICEFILE", str(tmp_path / "services"))
    monkeypatch.setenv("PGPASSWORD", PASSWORD)
    nodes = ("--node", "pg1=service=shop", "--node", f"pg2={conninfo(two[1])}")
    done = subprocess.run([PROGRAM, "ready", *nodes], capture_output=True, text=True, timeout=SECONDS, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
def test_any_account_hears_that_nothing_arrives(ask: Ask):
    assert PROGRAMS
    with pair(PROGRAMS) as (primary, standby):
        primary.sql(f"CREATE ROLE {PLAIN} LOGIN PASSWORD '{PASSWORD}'")
        wait(lambda: standby.sql("SELECT 1 FROM pg_roles WHERE rolname = 'plain'"))
        standby.cut_off()
        status, said = ask(primary, standby, user=PLAIN)
    assert (status, "NOT READY: receives no WAL" in said) == (1, True), said


def test_a_base_backup_is_no_standby_whatever_its_name(two: tuple[Server, Standby], ask: Ask, tmp_path: Path):
    primary = two[0]
    way = f"host={primary.folder} port={primary.port} user=postgres application_name=nightly"
    slowly = ("--max-rate=32k", "-c", "fast", "-X", "none")
    copies = "SELECT 1 FROM pg_stat_replication WHERE state = 'backup'"
    with subprocess.Popen([primary.programs / "pg_basebackup", "-D", tmp_path, "-d", way, *slowly]) as backup:
        try:
            wait(lambda: primary.sql(copies))
            status, said = ask(*two)
        finally:
            backup.kill()
    wait(lambda: not primary.sql(copies))
    assert (status, "nightly" in said) == (0, False), said


def test_a_lost_slot_gets_an_advice_that_works(ask: Ask):
    assert PROGRAMS
    with created(PROGRAMS) as server:
        server.sql("ALTER SYSTEM SET max_slot_wal_keep_size = 0", RELOAD)
        server.sql("SELECT pg_create_physical_replication_slot('cdc', true)")
        lost = "SELECT 1 FROM pg_replication_slots WHERE wal_status = 'lost'"
        wait(lambda: server.sql("SELECT pg_switch_wal()", "CHECKPOINT", lost))
        said = ask(server)[1]
    assert "the slot can't be recovered" in said


def test_a_standby_that_would_not_start_again_as_one_is_not_ready(two: tuple[Server, Standby], ask: Ask):
    standby = two[1]
    standby.sql("ALTER SYSTEM SET max_worker_processes = 4", RELOAD, database="postgres")
    wait(
        lambda: standby.sql(
            "SELECT 1 FROM pg_settings WHERE pending_restart AND name ~ 'worker_processes'", database="postgres"
        )
    )
    sockets = f"host={two[0].folder},{standby.folder} port={two[0].port},{standby.port} dbname=postgres user=postgres"
    for string, told in (
        ("", "CAN'T TELL: would restart with a different max_"),
        (sockets, "= 4, the"),
    ):
        status, said = ask(*two, string=string)
        assert (status, told in said) == (1, True), said
    standby.sql("ALTER SYSTEM SET max_worker_processes = 8", RELOAD, database="postgres")
    wait(
        lambda: (
            not standby.sql(
                "SELECT 1 FROM pg_settings WHERE pending_restart AND name ~ 'worker_processes'", database="postgres"
            )
        )
    )


def test_what_only_fetches_from_a_primary_is_no_standby(ask: Ask):
    assert PROGRAMS
    with created(PROGRAMS) as server:
        server.sql(f"GRANT pg_monitor TO {USER}", database="postgres")
        wal = server.folder / "wal"
        wal.mkdir()
        wal.chmod(0o777)
        command = [
            PROGRAMS / "pg_receivewal",
            "-D",
            wal,
            "-h",
            server.folder,
            "-p",
            str(server.port),
            "-U",
            "postgres",
        ]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL, **server.account) as receives:
            streams = "SELECT 1 FROM pg_stat_replication WHERE state = 'streaming'"
            wait(lambda: server.sql(streams, database="postgres"))
            status, said = ask(server)
            receives.terminate()
        assert (status, "has no standby" in said) == (1, True), said


LISTS = """CREATE OR REPLACE FUNCTION busy.pg_ls_waldir(OUT name text) RETURNS SETOF text LANGUAGE plpgsql AS $$BEGIN
UPDATE busy.last SET redo_lsn = '0/2000028'; name = '{}'; RETURN NEXT; END$$"""


def test_a_file_of_wal_that_a_checkpoint_removes_meanwhile_is_not_missed(two: tuple[Server, Standby]):
    """The functions that are asked here are those of a server that does a checkpoint while its files are listed."""
    begins, there, later = "0/1000028", "000000010000000000000002", "000000010000000000000003"
    two[0].sql(
        "CREATE SCHEMA busy",
        f"CREATE TABLE busy.last AS SELECT '{begins}'::pg_lsn redo_lsn",
        "CREATE FUNCTION busy.pg_current_wal_lsn() RETURNS pg_lsn LANGUAGE sql AS $$SELECT '0/2000100'::pg_lsn$$",
        "CREATE FUNCTION busy.pg_control_checkpoint(OUT redo_lsn pg_lsn) LANGUAGE plpgsql AS "
        "$$BEGIN SELECT last.redo_lsn INTO redo_lsn FROM busy.last; END$$",
        database="postgres",
    )
    try:
        for file, missed in ((there, None), (later, there[8:])):
            again = f"UPDATE busy.last SET redo_lsn = '{begins}'"  # noqa: S608
            (found,) = two[0].sql(
                LISTS.format(file), again, "SET search_path = busy, pg_catalog", FILES, database="postgres"
            )
            assert json.loads(found[0])["no_wal"] == missed
    finally:
        two[0].sql("DROP SCHEMA busy CASCADE", database="postgres")


def test_servers_of_other_versions_are_understood(two: tuple[Server, Standby]):
    """PostgreSQL 16 says which file a rule is in, and 12 doesn't say whether a slot has lost its WAL."""
    two[0].sql(
        "CREATE SCHEMA other",
        "CREATE VIEW other.pg_hba_file_rules AS SELECT 3 line_number, 'wrong' error, '/etc/more.conf' file_name",
        "CREATE VIEW other.pg_replication_slots AS SELECT slot_name, slot_type, active, active_pid, xmin, "
        "catalog_xmin, restart_lsn, temporary FROM pg_catalog.pg_replication_slots",
        "SELECT pg_create_physical_replication_slot('one', true)",
        database="postgres",
    )
    try:
        path = "SET search_path = other, pg_catalog"
        (files,), (facts,) = (two[0].sql(path, one, database="postgres")[0] for one in (FILES, FACTS))
        assert [one["file"] for one in json.loads(files)["wrong"]] == ["/etc/more.conf"]
        assert [(one["name"], one["status"]) for one in json.loads(facts)["slots"]] == [("one", None)]
    finally:
        drop = "SELECT pg_drop_replication_slot('one')"
        two[0].sql("DROP SCHEMA other CASCADE", drop, database="postgres")


def test_a_standby_that_refuses_questions_is_judged_by_its_primary(two: tuple[Server, Standby], ask: Ask):
    primary, standby = two
    primary.sql(f"GRANT pg_monitor TO {USER}", database="postgres")
    settings = standby.data / "postgresql.auto.conf"
    before = settings.read_text()
    for text, start in ((f"{before}hot_standby = off\n", standby.launch), (before, standby.start)):
        standby.stop()
        settings.write_text(text)
        start()
        wait(lambda: ask(*two)[0] == 0, lambda: ask(*two)[1])


def test_a_standby_of_the_old_primary_is_not_ready(two: tuple[Server, Standby], ask: Ask):
    """The last one here: it promotes the standby."""
    old, new = two
    with tempfile.TemporaryDirectory(prefix="tuchanka-pg-") as folder:
        left = Standby(Path(folder), old)
        try:
            left.create()
            new.promote()
            wait(lambda: not new.sql("SELECT pg_is_in_recovery()", database="postgres")[0][0])
            new.sql("CREATE TABLE written AS SELECT generate_series(1, 1000)", database="postgres")
            status, said = ask(new, left)
            assert (status, "follows a server other than" in said) == (1, True), said
            status, said = ask(old, new, left)
            assert (status, "are both primaries" in said) == (1, True), said
        finally:
            left.stop()
