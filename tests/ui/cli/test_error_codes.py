"""Error codes reach ``--json`` and the API, and stay."""

import json
import re
from functools import cache
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.conftest import ROOT
from tests.golden import updating
from tests.refusals import check_json_error, raises_code
from tests.ui.cli.conftest import Tuchanka, entry
from tuchanka import api

RECORDED = Path(__file__).with_name("recorded") / "error_codes.txt"


@cache
def find_codes() -> set[str]:
    """Return the codes in the source: each is a class's attribute, or the argument ``code``."""
    texts = (file.read_text(encoding="utf-8") for file in (ROOT / "src").rglob("*.py"))
    return {code for text in texts for code in re.findall(r'(?:\bcode=|\n    code = )"([a-z][a-z0-9-]+)"', text)}


def test_the_lab_tests_expect_only_existing_codes():
    texts = (file.read_text(encoding="utf-8") for file in (ROOT / "tests/real").rglob("*.py"))
    assert {code for text in texts for code in re.findall(r'\bcode="([^"]+)"', text)} <= find_codes()


def test_no_code_is_renamed_or_removed():
    assert set(RECORDED.read_text().split()) - find_codes() == set(), "programs depend on these codes"
    if updating():
        RECORDED.write_text("".join(f"{code}\n" for code in sorted(find_codes())))
    assert find_codes() == set(RECORDED.read_text().split()), "run this test with UPDATE_GOLDEN=1"


@pytest.mark.parametrize(
    ("words", "code"),
    [(["uri", "no-such"], "unknown-name"), (["--topology"], "invalid-input"), ([], "invalid-input")],
)
def test_json_adds_one_line_and_changes_nothing_else(tuchanka: Tuchanka, words: list[str], code: str):
    plain, as_json = tuchanka(*words), tuchanka("--json", *words)
    plain.refused(2, code=code)
    assert (as_json.status, as_json.out) == (2, "")
    assert as_json.err.startswith(plain.err)
    error = json.loads(as_json.err.removeprefix(plain.err))["error"]
    assert error.pop("code") == code
    assert [key for key, part in error.items() if part in plain.err] == ["what", "where", "hint"]


def test_the_option_of_another_program_asks_for_no_json(tuchanka: Tuchanka):
    tuchanka("no-such", "--", "--json").refused(2)


@pytest.mark.parametrize(("cause", "code"), [(KeyboardInterrupt, "interrupted"), (PermissionError, "host-error")])
def test_other_endings_have_a_code(tuchanka: Tuchanka, monkeypatch: pytest.MonkeyPatch, cause: type, code: str):
    monkeypatch.setattr(entry, "_run_command", Mock(side_effect=cause))
    done = tuchanka("status", "--json")
    assert (done.status, done.out) == (3, "")
    check_json_error(done.err, code)


def test_the_api_has_the_same_code(tuchanka: Tuchanka, tmp_path: Path):
    file = tmp_path / "my.toml"
    file.write_text("name = 1\n")
    tuchanka("--topology", file, "plan").refused(2, code="invalid-topology")
    with raises_code(api.InputError, "invalid-topology"):
        api.open_deployment(file)
