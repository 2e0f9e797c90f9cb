"""Every connection to PostgreSQL gets its options from ``base.connections``.

The unit of the search is a Python function or constant, a Perl function, or a script. A unit that opens a connection
has to use a form of those options, or to be listed here with the reason.
"""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

import tuchanka
from tuchanka.base.connections import format_options

ROOT = Path(tuchanka.__file__).parent
CLIENTS = "psql|pgbench|pg_dump(all)?|pg_restore|vacuumdb|reindexdb|pg_amcheck|createdb|createuser"
OPENS = re.compile(
    rf"""/({CLIENTS})\b(?![.\w])|["']({CLIENTS})["'], +[*"']|\b({CLIENTS})"? +--?[A-Za-z]"""
    r"|psycopg\S*\.connect\(|\bconnect_start\(|PQconnect(Start|db)\w*\(|\b196_?608\b|DBI->connect"
    r"|PGOPTIONS|options='|\\c(onnect)? \w"
)
SAFE = re.compile(
    r"\b(format_(options|conninfo|environment|statements)\(|FOR_TRANSACTION|locate_server\()"
    r"|\$(Common::)?OPTIONS\b"
)
INDIRECT = {
    "manage/apply/single_server/hold_wal.sh": "node/postgres/psql.py OPENING",
    "manage/moves/rehearsal.sh": "manage/moves/rehearsal.py rehearse_schemas",
    "manage/replicas/herald.sh": "manage/replicas/promotion.py render_calls",
    "measure/client/connection.py _open": "measure/client/connection.py ask",
    "node/postgres/psql.py command": "node/postgres/psql.py OPENING",
    "node/postgres/replicator.py QUERY": "node/postgres/replicator.py locate_server",
    "node/session.py _connect": "node/session.py __init__",
    "postgres/dependencies.pl read_server": "postgres/dependencies.py READ",
    "postgres/dependencies.py read_port_inventory": "postgres/dependencies.py READ",
    "postgres/dependencies.py render_probe": "postgres/dependencies.py READ",
    "postgres/pg_upgrade.py UPDATE_EXTENSIONS": "postgres/pg_upgrade.py PATIENT",
    "postgres/pg_upgrade.py analyze": "postgres/pg_upgrade.py PATIENT",
    "services/zabbix/own_zabbix.py problems": "services/zabbix/service.py check",
    "services/zabbix/templates/prepare.sh.j2": "services/zabbix/service.py prepare",
    "trials/faults/people/mistakes.sh": "trials/faults/people/mistakes.py run_script",
}
"""Unit → the unit that gives it the options."""
EXEMPT = {
    "cli/entry.py QUICK": "names a command",
    "ui/cli/main.py REUSING_LOGINS": "names a command",
    "node/proxy/full_pools.py look": "selects only a literal",
    "api/opening.py DEPLOYED": "the names of commands",
    "machines/systems/dnf.py OF_PGDG": "the files by which dnf chooses a package",
    "manage/apply/lockouts.py SHOW_CLIENTS": "PgBouncer's console, which runs no SQL",
    "measure/load/habits.toml": "plays an application, in databases that it has just made from template0",
    "node/agent/caught_up.py DATABASE": "a copy of the options",
    "node/agent/caught_up.py _query_server": "uses that copy",
    "postgres/pg_upgrade.py check_release": "searches the program's file",
    "postgres/single_server.py _ask": "a hint",
    "services/proxy/service.py machine_packages": "the names of packages",
    "trials/faults/inside/wal_client.py __init__": "a physical replication connection, which runs no SQL",
    "ui/cli/archive.py _restore_aside": "a hint",
    "ui/cli/connect.py psql": "the user's own session",
}
"""Unit → why it needs no options."""
COPIES = "node/agent/Common.pm", "node/agent/caught_up.py"


def split_python(source: str) -> Iterator[tuple[str, str]]:
    """Yield the name and the code of each function and assignment, without docstrings and hints."""
    tree = ast.parse(source)
    for node in ast.walk(tree):
        if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
            node.value.value = ""
        elif isinstance(node, ast.keyword) and node.arg == "hint":
            node.value = ast.Constant("")
    for statement in tree.body:
        for node in statement.body if isinstance(statement, ast.ClassDef) else [statement]:
            code = ast.unparse(node)
            yield (
                getattr(node, "name", None) or re.split(r"\W", code)[0],
                code.replace("\\n", "\n").replace("\\'", "'"),
            )


def split_script(source: str) -> Iterator[tuple[str, str]]:
    """Yield the same for Perl's functions; the rest of a script has no name."""
    for part in re.split(r"(?m)^(?=sub )", re.sub(r"(?m)^\s*#.*", "", source)):
        yield (part.split()[1] if part.startswith("sub ") else ""), part


@cache
def read_units() -> dict[str, str]:
    units: dict[str, str] = {}
    for file in ROOT.rglob("*"):
        if file.is_file() and file.suffix not in {".pyc", ".md", ".json"}:
            split = split_python if file.suffix == ".py" else split_script
            for name, code in split(file.read_text(encoding="utf-8")):
                unit = f"{file.relative_to(ROOT)} {name}".strip()
                units[unit] = f"{units.get(unit, '')}{code}\n"
    return units


def is_bypass(code: str) -> bool:
    return bool(OPENS.search(code)) and not SAFE.search(code)


def test_every_connection_gets_its_options_from_one_place():
    bypasses = {unit for unit, code in read_units().items() if is_bypass(code) and "base/connections" not in unit}
    assert bypasses == INDIRECT.keys() | EXEMPT.keys()


def test_the_named_unit_has_the_options():
    assert [source for source in INDIRECT.values() if not SAFE.search(read_units()[source])] == []


@pytest.mark.parametrize("file", COPIES)
def test_a_resource_agent_has_the_same_options(file: str):
    assert f"'{format_options()}'" in (ROOT / file).read_text(encoding="utf-8")


@pytest.mark.parametrize(
    "source",
    [
        'run(["psql", "-c", query])',
        'run([f"{paths.programs}/psql", *words])',
        "SCRIPT = \"set -e\\npsql -XAt -c 'select 1'\"",
        "psycopg.connect(conninfo)",
        "psycopg.AsyncConnection.connect(conninfo)",
        'run(["env", "PGOPTIONS=-c jit=off", *command(port)])',
        'psql(machine, port, "\\\\connect shop")',
    ],
)
def test_a_new_bypass_is_found(source: str):
    assert [is_bypass(code) for _, code in split_python(source)] == [True]
