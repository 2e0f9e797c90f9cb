"""The manual's guarantees and tested systems have tests."""

import re
import sys

import pytest

from tests.conftest import ROOT, run
from tests.docs.tested import TESTED
from tests.long.guarantees import GUARANTEE_TESTS, GUARANTEES

DOCS = ROOT / "docs"
TESTS = [*GUARANTEE_TESTS, *(f"tests/real/{test}" for test in TESTED.values())]


def test_each_mapped_guarantee_is_in_the_manual_and_has_a_test():
    for guarantee in GUARANTEES:
        is_quoted = guarantee.says in " ".join((DOCS / guarantee.page).read_text(encoding="utf-8").split())
        assert is_quoted, f"update tests/long/guarantees.toml: {guarantee.page} no longer says: {guarantee.says}"
        assert guarantee.tests


def test_each_row_of_a_table_of_guarantees_is_mapped():
    rows = [
        (str(file.relative_to(DOCS)), row)
        for file in DOCS.rglob("*.md")
        for table in re.findall(r"(?m)(?:^\|.*\n)+", file.read_text(encoding="utf-8"))
        if file.name == "guarantees.md"
        for row in table.splitlines()[2:]
    ]
    assert rows
    for page, row in rows:
        is_mapped = any(guarantee.page == page and guarantee.says in row for guarantee in GUARANTEES)
        assert is_mapped, f"add this row of {page} to tests/long/guarantees.toml: {row}"


def test_each_named_function_exists():
    places = (test.partition("[")[0].split("::") for test in TESTS)
    assert [name for file, *_, name in places if f"def {name}(" not in (ROOT / file).read_text()] == []


@pytest.mark.slow
def test_each_named_parameter_exists():
    run(sys.executable, "-m", "tests.long", "list", *TESTS, cwd=ROOT)
