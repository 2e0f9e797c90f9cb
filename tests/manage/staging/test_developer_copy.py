"""A developer's copy has only the chosen databases, and no trace of the values that its script has replaced."""

import asyncio
import json
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import psycopg
import pytest

from tests.manage.staging.plain_host import PlainHost
from tests.measure.heartbeat.server import Server, binaries, created
from tests.patience import until
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.manage.staging import masking, selection

pytestmark = pytest.mark.skipif(not (binaries() and shutil.which("pgbackrest")), reason="needs pgBackRest")

CHOSEN = "the shop's = db"
PEOPLE = (
    "create table people as select id, 'unmasked' as name, 'unmasked' as dropped from generate_series(1, 99) id",
    "create index on people (name)",
    "create statistics both_columns on name, id from people",
    "create table emptied as select 'unmasked' as name from generate_series(1, 99)",
    "create statistics emptied_names on (name || '') from emptied",
    "analyze",
)
MASK = "update people set name = 'person'; alter table people drop dropped; delete from emptied"
DATABASES = "select datname from pg_database order by 1"


def start_archiving(server: Server) -> PlainHost:
    options = {"repo1-path": "archive", "pg1-path": "data", "lock-path": "locks", "pg1-socket-path": ""}
    lines = [f"{name}={server.folder / path}" for name, path in options.items()]
    lines += (f"pg1-port={server.port}", "pg1-user=postgres", "log-level-file=off", "start-fast=y")
    lines += ("repo1-cipher-type=aes-256-cbc", "repo1-cipher-pass=closed", "compress-type=lz4")
    conf = server.folder / "pgbackrest.conf"
    conf.write_text("\n".join(["[shop]", *lines, ""]))
    push = f"pgbackrest --config={conf} --stanza=shop archive-push %p"
    server.sql("alter system set archive_mode = on", f"alter system set archive_command = '{push}'")
    stop_cleanly(server)
    server.start()
    host = PlainHost(server, PGBACKREST_CONFIG=str(conf))
    run_pgbackrest(host, "stanza-create")
    return host


def run_pgbackrest(host: PlainHost, *words: str) -> str:
    command = 'pgbackrest --config="$PGBACKREST_CONFIG" --stanza=shop "$@"'  # for the restore_command
    return asyncio.run(host.run(["sh", "-c", command, "pgbackrest", *words])).stdout


def stop_cleanly(server: Server) -> None:
    server.process.terminate()
    server.process.wait()


@pytest.fixture
def server() -> Iterator[Server]:
    with created(binaries()) as started:
        yield started


def fill_and_back_up(server: Server, host: PlainHost) -> SimpleNamespace:
    (space := server.folder / "space").mkdir()
    shutil.chown(space, space.parent.owner())
    server.sql(f"create tablespace space location '{space}'", f'create database "{CHOSEN}"')
    server.sql("create database large is_template true tablespace space")
    large = "create table large as select 'unmasked' from generate_series(1, 500000)"
    subscription = "create subscription feed connection 'password=unmasked' publication feed with (connect = false)"
    server.sql(large, subscription, database="large")
    for database in (CHOSEN, "postgres", "template1"):
        server.sql(*PEOPLE, database=database)
    run_pgbackrest(host, "backup")
    (backup,) = json.loads(run_pgbackrest(host, "--output=json", "info"))[0]["backup"]
    return SimpleNamespace(label=backup["label"], size=backup["info"]["size"])


def write_after_the_backup(server: Server) -> None:
    """Leave rows in the WAL, in a new database, and in the table of a transaction that never ends."""
    server.sql("insert into large values ('unmasked')", "create database later template template0", database="large")
    server.sql(*PEOPLE, database="later")
    with psycopg.connect(host=str(server.folder), port=server.port, user="postgres", dbname=CHOSEN) as session:
        session.execute("create table unfinished tablespace space as select 'unmasked'")
        ((segment,),) = server.sql("select pg_walfile_name(pg_switch_wal())")
        until(lambda: server.sql("select last_archived_wal from pg_stat_archiver") == [(segment,)])
        server.stop()
        session.close()


def find_unmasked(server: Server) -> list[str]:
    search = ["grep", "-rl", "unmasked", server.data, server.folder / "space"]
    return subprocess.run(search, capture_output=True, text=True, check=False).stdout.split()


@pytest.mark.slow
@pytest.mark.parametrize("chosen", [CHOSEN, "postgres"])
def test_nothing_but_the_masked_database_is_left(server: Server, chosen: str):
    host = start_archiving(server)
    backup = fill_and_back_up(server, host)
    write_after_the_backup(server)
    with raises_code(InputError, "unknown-name"):
        asyncio.run(selection.select_databases(host, "shop", backup, ["later"]))
    selected = asyncio.run(selection.select_databases(host, "shop", backup, [chosen]))
    asyncio.run(host.run(["sh", "-c", "rm -r data space/*"]))
    run_pgbackrest(host, *selected.options, "--archive-mode=off", "restore")
    files = [
        path for folder in (server.data, server.folder / "space") for path in folder.rglob("*") if path.is_file()
    ]
    restored = sum(path.stat().st_size for path in files if path.stat().st_blocks)
    assert restored == pytest.approx(selected.size, rel=0.02)
    assert selected.size < backup.size - 20_000_000
    server.start()
    until(lambda: server.sql("select pg_is_in_recovery()", database="postgres") == [(False,)])
    for name in ("large", "gone"):
        with raises_code(InputError, "unknown-name"):
            asyncio.run(selection.require_databases(host, server.port, [name], selected))

    asyncio.run(selection.require_databases(host, server.port, [chosen], selected))
    asyncio.run(selection.drop_other_databases(host, server.port, [chosen]))
    (script := server.folder / "staging.sql").write_text(MASK)
    asyncio.run(masking.run_script(host, server.port, str(script), chosen))
    for view in ("pg_stats", "pg_stats_ext", "pg_stats_ext_exprs"):
        assert server.sql(f"select from {view} sample where sample::text ~ 'unmasked'", database=chosen) == []
    assert find_unmasked(server)
    asyncio.run(masking.rewrite_databases(host, server.port, str(server.data)))
    stop_cleanly(server)
    (server.data / "server.log").write_text("statement: alter role ann password 'unmasked'")
    asyncio.run(masking.erase_logs(host, str(server.data)))
    asyncio.run(masking.erase_wal(host, SimpleNamespace(data=str(server.data), programs=str(server.programs))))

    assert find_unmasked(server) == []
    server.start()
    names = [name for (name,) in server.sql(DATABASES, database="postgres")]
    assert names == sorted({chosen, "postgres", "template0", "template1"})
    assert server.sql("select count(*) from people where name = 'person'", database=chosen) == [(99,)]


def test_a_script_fails_unless_all_of_it_has_committed(server: Server):
    host, script = PlainHost(server), server.folder / "staging.sql"
    server.sql("alter system set log_statement = 'all'", "select pg_reload_conf()")
    failures = {
        "alter role stranger password 'secret';": "stranger",
        "select 1; update nobody set name = 'secret'; select 2;": "nobody",
        "begin; select 1;": "transaction open",
        "\\set AUTOCOMMIT off\nselect 1;": "transaction open",
        "\\connect absent": "absent",
    }
    for text, reason in failures.items():
        script.write_text(text)
        with raises_code(DeploymentError, "script-failed") as refusal:
            asyncio.run(masking.run_script(host, server.port, str(script), "postgres"))
        assert reason in str(refusal.value)
        assert "secret" not in str(refusal.value)
    assert "secret" not in (server.folder / "log").read_text()
    script.write_text("\\set AUTOCOMMIT off\n\\connect heartbeat\ncreate table masked ();\ncommit;")
    asyncio.run(masking.run_script(host, server.port, str(script), "postgres"))
    assert server.sql("select count(*) from masked") == [(0,)]


def test_a_partitioned_table_is_masked_through_its_parent(server: Server):
    server.sql(
        "create table visits (id int, name text) partition by hash (id)",
        *(
            f"create table visits{rest} partition of visits for values with (modulus 2, remainder {rest})"
            for rest in "01"
        ),
        "insert into visits select generate_series(1, 99), 'unmasked'",
        "analyze",
    )
    host, script = PlainHost(server), server.folder / "staging.sql"
    script.write_text("update visits set name = 'person';")
    asyncio.run(masking.run_script(host, server.port, str(script), "heartbeat"))
    asyncio.run(masking.rewrite_databases(host, server.port, str(server.data)))
    assert server.sql("select name, count(*), count(distinct id) from visits group by name") == [("person", 99, 99)]
    samples = "select most_common_vals::text from pg_stats where tablename ~ '^visits' and attname = 'name'"
    assert server.sql(samples) == [("{person}",)] * 3


def test_an_empty_script_does_not_replace_the_stored_script(tmp_path: Path):
    (script := tmp_path / "mask.sql").write_text("\n")
    with pytest.raises(InputError, match="is empty"):
        masking.read_script(script)
