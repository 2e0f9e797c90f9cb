"""No decision reads a sentence of ours: messages get reworded, so test a code, a type or a field."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import tuchanka

ROOT = Path(tuchanka.__file__).parent
PROSE = re.compile(
    r".*\.(what|says|hint|note|diverged|why_silent)|(finding|problem)\.(text|subject)|says|hint|str\((error|refusal)\)"
)
"""The expressions whose value is written for people."""
METHODS = {"startswith", "endswith", "partition", "rpartition", "find", "index"}
SEARCHES = {"search", "match", "fullmatch", "findall"}
FOREIGN = {
    "machines/providers/virtualbox/manage.py": "the error is VBoxManage's message",
    "manage/lint/formats.py": "the error is tomllib's message",
    "measure/session/visit.py": "the error is libpq's message",
    "node/archive/owner.py": "the error is pgBackRest's message",
    "stacks/patroni/planned_work.py": "the error is Patroni's message",
    "ui/cli/main.py": "looks for the user's own argument in the error",
}
"""The modules that search an error for words which are not ours, and whose words these are."""


def list_searched(node: ast.AST) -> list[ast.expr]:
    """Return the expressions in whose text a node searches."""
    match node:
        case ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=searched):
            return searched
        case ast.Call(ast.Attribute(text, method)) if method in METHODS:
            return [text]
        case ast.Call(ast.Attribute(_, method), arguments) if method in SEARCHES:
            return arguments[-1:]
    return []


def find_tests_of_prose(source: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(source)):
        if any(PROSE.fullmatch(ast.unparse(text)) for text in list_searched(node)):
            yield ast.unparse(node)


@pytest.mark.parametrize(
    ("source", "is_found"),
    [
        ('"discards" in error.what', True),
        ('"full" not in str(error)', True),
        ('finding.subject.partition(" on ")', True),
        ('copy.diverged.startswith("is ahead")', True),
        ("re.search(PATTERN, finding.says)", True),
        ('"FATAL" in done.stderr', False),
        ("finding.subject in nodes", False),
    ],
)
def test_the_search_recognises_a_test_of_prose(source: str, is_found: bool):
    assert any(find_tests_of_prose(source)) is is_found


def test_no_decision_reads_a_sentence():
    paths = (path for path in ROOT.rglob("*.py") if not path.is_relative_to(ROOT / "migrations"))
    by_module = {str(path.relative_to(ROOT)): [*find_tests_of_prose(path.read_text("utf-8"))] for path in paths}
    assert {module: tests for module, tests in by_module.items() if tests and module not in FOREIGN} == {}
    assert [module for module in FOREIGN if not by_module[module]] == []
