"""What databases need outside the data directory: read from a real server, and compared between nodes."""

import asyncio
import os
import shutil
from collections.abc import Iterator
from dataclasses import replace

import pytest

from tests.measure.heartbeat.server import Server, binaries, created
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.manage.moves.statements import NAME as MOVE
from tuchanka.measure.client.target import Target
from tuchanka.measure.session.look import look
from tuchanka.measure.session.ready import Readiness, Standby, add_dependencies
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.postgres import dependencies
from tuchanka.postgres.dependencies import Dependency, Inventory, compare_inventories, parse_inventory
from tuchanka.postgres.readiness import Facts
from tuchanka.stacks.common.readiness import Inspected, list_unchecked
from tuchanka.topology.found import FoundInstance
from tuchanka.topology.load import load

HERE = ThisMachine("pg1")
INSTANCE = replace(load(None).clusters[0].instances[0], found=FoundInstance(programs=str(binaries())))
COMMAND = (
    "PW=secret cp %p /mnt/wal/db-%f.gz 2>> /var/log/x && /opt/copy 'a; secret b' | gzip > /srv/%f; rsync h:/w/%f"
)


@pytest.fixture
def server() -> Iterator[Server]:
    if (programs := binaries()) is None:
        pytest.skip("needs PostgreSQL's server programs")
    with created(programs) as running:
        yield running


def read(server: Server, seconds: int = 600, which: str = "changed") -> Inventory:
    words = map(str, (server.programs / "psql", server.folder, server.port, seconds, which))
    argv = ["env", "PGUSER=postgres", *dependencies.READ, *words]
    done = asyncio.run(HERE.run(argv, stdin=dependencies.PROBE.encode(), user="postgres"))
    assert done.stderr == ""
    return parse_inventory(done.stdout)


def list_names(inventory: Inventory, *, is_there: bool) -> set[str]:
    found = (own for own in inventory.dependencies if own.user != "krb_server_keyfile")  # it has a default
    return {own.name.partition("--")[0] for own in found if bool(own.path) == is_there}


@pytest.mark.slow
def test_a_subscription_needs_its_password_file_unless_a_move_has_made_it(server: Server):
    subscribe = "create subscription {0} connection 'passfile=/srv/{0}' publication rows with (connect = false)"
    server.sql(subscribe.format("feed"), subscribe.format(MOVE))
    assert list_names(read(server), is_there=False) == {"/srv/feed"}


@pytest.mark.slow
def test_every_kind_of_dependency_is_found(server: Server):
    assert list_names(read(server), is_there=False) == set()
    ((libraries,),) = server.sql("select setting from pg_config where name = 'PKGLIBDIR'")
    own = shutil.copy(f"{libraries}/autoinc.so", server.folder / "own.so")
    server.sql('create database "it\'s \\ =\n@@ü"')
    server.sql(
        "create extension file_fdw; create server files foreign data wrapper file_fdw; create extension unaccent",
        "create foreign table rates (n int) server files options (filename '/srv/my rates.csv')",
        "create foreign table feed (n int) server files options (program 'fetch-feed --key=secret')",
        "create text search dictionary words (template = ispell, dictfile = ispell_sample, afffile = ispell_sample)",
        f"create function own() returns trigger language c as '{own}', 'autoinc'",
        "create collation used (locale = 'C'); create collation unused (locale = 'C')",
        "create domain word as text collate used",
        "update pg_collation set collcollate = collname || '_XX' where collname ~ 'used'",
        "update pg_extension set extversion = '1.10' where extname = 'unaccent'",
        "alter role heartbeat set session_preload_libraries = absent, auto_explain",
        "alter system set archive_mode = on",
        f"alter system set archive_command = $${COMMAND}$$",
        database="it's \\ =\n@@ü",
    )
    os.unlink(own)  # noqa: PTH108
    inventory = read(server)
    assert inventory.unknown == ""
    assert "secret" not in repr(inventory)
    assert list_names(inventory, is_there=False) - {"rsync"} == {
        *("/srv/my rates.csv", "fetch-feed", str(own), "used_XX", "unaccent", "absent", "/mnt/wal", "/opt/copy")
    }
    assert list_names(inventory, is_there=True) >= {
        *("file_fdw", "$libdir/file_fdw", "ispell_sample.dict", "ispell_sample.affix", "unaccent.rules"),
        *("auto_explain", "cp", "gzip", "/srv"),
    }
    wanted = dependencies.list_for_version(inventory, 99)
    assert {"file_fdw", "auto_explain", "unaccent.rules"} <= {dependency.name for dependency in wanted}
    assert asyncio.run(dependencies.find_lacking(HERE, INSTANCE, wanted)) == []
    assert (
        asyncio.run(dependencies.find_lacking(HERE, replace(INSTANCE, found=None, postgresql=99), wanted)) == wanted
    )


@pytest.mark.slow
def test_a_missing_locale_and_extension_are_named_also_by_sql_alone(server: Server):
    server.sql(
        "update pg_database set datcollate = 'xx_XX.UTF-8', datcollversion = '1' where datname = 'heartbeat'",
        "create extension cube; update pg_extension set extname = 'ip9r' where extname = 'cube'",
        database="postgres",
    )
    inventory = read(server)
    assert list_names(inventory, is_there=False) == {"xx_XX.UTF-8", "ip9r"}
    assert "heartbeat" in inventory.unknown
    target = Target.of(f"host={server.folder} port={server.port} user=postgres dbname=postgres")
    said = " ".join(reason.says for reason in asyncio.run(look([("pg1", target)])).primary_reasons)
    assert "xx_XX.UTF-8" in said
    assert "ip9r" in said


@pytest.mark.slow
def test_of_many_databases_only_the_changed_ones_and_a_few_others_are_read(server: Server):
    def count_logins() -> int:
        return (server.folder / "log").read_text().count("application_name=psql")

    server.sql("alter system set log_connections = on", "select pg_reload_conf()")
    server.sql(*(f"create database d{number}" for number in range(17)), "checkpoint")
    assert read(server, seconds=0).unknown.startswith("12 of the databases")
    assert read(server, which="all").unknown == ""
    before = count_logins()
    assert read(server).unknown == ""
    assert count_logins() - before == 1 + 8
    server.sql("create extension hstore", "checkpoint", database="d16")
    assert "hstore" in list_names(read(server), is_there=True)


@pytest.mark.slow
def test_the_machine_is_asked_for_the_topologys_extensions_and_libraries(server: Server):
    (server.folder / "timescaledb.so").touch()
    settings = {"shared_preload_libraries": "timescaledb, auto_explain"}
    search = {"dynamic_library_path": f"$libdir:{server.folder}"}
    instance = replace(INSTANCE, extensions=("uuid-ossp",), settings=settings | search)
    asyncio.run(dependencies.check_named_extensions(HERE, instance))
    for wrong in (
        replace(instance, extensions=("absent",)),
        replace(instance, settings={**search, "session_preload_libraries": "absent"}),
    ):
        with raises_code(DeploymentError, "dependency-missing"):
            asyncio.run(dependencies.check_named_extensions(HERE, wrong))


def make_inventory(kind: str, checksum: str | None) -> Inventory:
    if checksum is None:
        return parse_inventory("")
    return Inventory((Dependency(kind, "x", "the database shop", checksum and "/x", checksum),))


@pytest.mark.parametrize(
    ("kind", "on_primary", "on_standby", "blamed"),
    [
        ("extension", "1", "1", []),
        ("extension", "1", "", ["standby"]),
        ("file", "1", "", ["standby"]),
        ("file", "", "1", ["primary"]),
        ("file", "", "", []),
        ("locale", "", "", ["primary"]),
        ("locale", None, "", ["standby"]),
        ("locale", "", None, ["primary"]),
        ("dictionary", "1", "2", ["standby"]),
        ("preload", "1", "", []),
    ],
)
def test_a_lack_is_held_against_the_node_that_would_serve_worse(
    kind: str, on_primary: str | None, on_standby: str | None, blamed: list[str]
):
    inventories = {"primary": make_inventory(kind, on_primary), "standby": make_inventory(kind, on_standby)}
    assert [node for node in inventories if any(compare_inventories(node, "primary", inventories))] == blamed
    ready = add_dependencies(Readiness(("primary",), (Standby("standby", ()),), ()), "primary", inventories)
    assert ready.holds == (not blamed)


@pytest.mark.parametrize("text", ["", "extension cube--1.5 db /x \nexten", "unread 3"])
def test_an_incomplete_answer_is_unknown(text: str):
    inspected = Inspected(facts=Facts(170000, True), inventory=parse_inventory(text))
    assert [reason.code for reason in list_unchecked({"pg2": inspected})] == ["unknown"]


@pytest.mark.slow
def test_a_database_with_zeroed_or_missing_files_is_damaged(server: Server):
    server.sql(*(f"create database {name}" for name in ("omit", "lost", "locale")), "checkpoint")
    server.sql("update pg_database set datcollate = 'xx_XX.UTF-8' where datname = 'locale'")
    oids = dict(server.sql("select datname::text, oid::text from pg_database"))
    (server.data / "base" / oids["omit"] / "pg_filenode.map").write_bytes(bytes(8192))
    (server.data / "base" / oids["lost"] / "PG_VERSION").unlink()
    inventory = read(server)
    assert inventory.damaged == ("omit", "lost")
    assert inventory.unknown.startswith("3 of the databases")


@pytest.mark.parametrize(("of_primary", "count"), [("", 1), ("damaged omit\n", 0)])
def test_a_damaged_database_is_held_against_a_standby_unless_the_primary_has_it_too(of_primary: str, count: int):
    printed = {"pg1": of_primary, "pg2": "damaged omit\n"}
    inventories = {node: parse_inventory(f"{text}unread 1 omit\n") for node, text in printed.items()}
    reasons = [*compare_inventories("pg2", "pg1", inventories)]
    assert ["database omit" in reason.says for reason in reasons] == [True] * count
    assert [*compare_inventories("pg1", "pg1", inventories)] == []
