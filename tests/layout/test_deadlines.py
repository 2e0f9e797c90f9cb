"""Work that grows with the data has no fixed deadline: it ends only when it makes no progress.

Commands and statements that do such work go through ``long_work`` or ``work_unit``, and a wait for
it gives ``wait_until`` a ``remaining``. Two rules find what does not.
"""

import ast
import importlib
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import tuchanka
from tuchanka.base.waiting import UNLIMITED_S

ROOT = Path(tuchanka.__file__).parent
PACKAGES = ("node", "postgres", "cluster", "stacks", "manage", "api")
LONGEST_S = 200
LIMITS = {"timeout", "deadline_s", "seconds"}
WITH_DEADLINE = {"run", "psql", "ask", "run_to_its_end"}
GROWS = re.compile(
    r"\b(pg_basebackup|pg_rewind|pg_upgrade|pg_createsubscriber|pg_dump|pg_restore|vacuumdb|pg_waldump)\b.* -"
    r"|\bdu -|\bpg_database_size\(|\bpg_prewarm\(|^\s*(checkpoint|analyze|vacuum)\b *(;|$)"
    r"|\brefresh materialized\b|\bpgbackrest\b.* (backup|restore|verify)$",
    re.IGNORECASE | re.MULTILINE,
)
INDEPENDENT = {
    "cluster/monitoring/alarm_timing.py UNREAD_S": "is the delay of an alarm",
    "cluster/deployment/late_address.py WAIT_S": "waits for an IP address at boot",
    "manage/adopt/apply.py EARLIER_S": "waits for a change of files or of the CIB",
    "node/rejoin/healer.py SEALED_S": "waits until killed processes have freed their memory",
    "stacks/common/replacing.py REPLACE_S": "replaces configuration files",
    "manage/install/machines.py PREPARE_S": "prepares a machine that has no data",
    "manage/operations/reboot.py 60 * BOOT_MINUTES": "a reboot, after the servers were stopped",
    "stacks/pacemaker/configuration.py 5 * SETTLE_S": "changes the CIB in maintenance mode",
    "stacks/patroni/etcd.py DEFRAG_S": "etcd's store has a quota",
    "stacks/patroni/members.py operate.STOP_S": "stops etcd",
    "stacks/patroni/operate.py STOP_S": "stops etcd, vip-manager and Patroni, whose unit gives up after 30 s",
}
"""Long deadlines on work that does not depend on the size of a database, and why not."""


def find_calls(source: str) -> Iterator[tuple[str, ast.Call]]:
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call):
            yield ast.unparse(node.func).rpartition(".")[2], node


def evaluate(node: ast.expr, names: dict[str, object]) -> object:
    """Return the value of an expression of literals and the module's constants; ``None`` for any other."""
    if any(isinstance(part, ast.Call | ast.Await | ast.Starred) for part in ast.walk(node)):
        return None
    try:
        return eval(ast.unparse(node), dict(names))  # noqa: S307 - the project's own source
    except NameError, AttributeError, TypeError:
        return None


def find_texts(node: ast.AST, names: dict[str, object], variables: dict[str, ast.expr]) -> Iterator[str]:
    """Yield the strings that an argument is made of, through constants and local variables."""
    if isinstance(node, ast.Name) and node.id in variables:
        rest = {name: value for name, value in variables.items() if name != node.id}
        yield from find_texts(variables[node.id], names, rest)
    elif isinstance(node, ast.Constant | ast.Name | ast.Attribute):
        if isinstance(value := evaluate(node, names), str):
            yield value
    else:
        for child in ast.iter_child_nodes(node):
            yield from find_texts(child, names, variables)


def find_fixed_deadlines(source: str, names: dict[str, object]) -> Iterator[str]:
    """Yield the long limits without ``remaining``, and the growing work that is run with a deadline."""
    for called, call in find_calls(source):
        keywords = {keyword.arg: keyword.value for keyword in call.keywords}
        limits = [value for name, value in keywords.items() if name in LIMITS]
        limits += {"timeout": call.args[:1], "within": call.args[:1], "run_to_its_end": call.args[4:]}.get(called, [])
        for limit in limits if "remaining" not in keywords else ():
            if isinstance(seconds := evaluate(limit, names), int | float) and LONGEST_S < seconds < UNLIMITED_S:
                yield ast.unparse(limit)
    for function in ast.walk(ast.parse(source)):
        if not isinstance(function, ast.AsyncFunctionDef):
            continue
        assignments = (node for node in ast.walk(function) if isinstance(node, ast.Assign))
        variables = {ast.unparse(node.targets[0]): node.value for node in assignments}
        for called, call in find_calls(ast.unparse(function)):
            if called in WITH_DEADLINE and "UNLIMITED_S" not in ast.unparse(call):
                words = " ".join(
                    text for part in (*call.args, *call.keywords) for text in find_texts(part, names, variables)
                )
                if found := GROWS.search(words):
                    yield f"{function.name}: {found[0].split()[0]}"


def test_no_work_that_grows_with_the_data_has_a_fixed_deadline():
    found = set()
    for file in (file for package in PACKAGES for file in (ROOT / package).rglob("*.py") if file.stem != "__main__"):
        relative = file.relative_to(ROOT)
        module = importlib.import_module(".".join(("tuchanka", *relative.with_suffix("").parts)))
        found |= {f"{relative} {what}" for what in find_fixed_deadlines(file.read_text(), vars(module))}
    assert found == set(INDEPENDENT), "\n".join(sorted(found ^ set(INDEPENDENT)))


@pytest.mark.parametrize(
    "statement",
    [
        "await machine.run(argv, timeout=COPY_S)",
        "await wait_until(replayed, deadline_s=2 * 120)",
        "await psql(machine, port, 'checkpoint;')",
        "argv = [f'{programs}/pg_basebackup', '-D', data]; await machine.run(argv)",
        "await machine.run(['sh', '-c', SIZE])",
    ],
)
def test_the_rules_find_a_fixed_deadline(statement: str):
    assert list(find_fixed_deadlines(f"async def work():\n {statement}", {"COPY_S": 3600, "SIZE": "du -sb $0"}))
