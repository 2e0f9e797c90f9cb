"""The manual page says what the program's help says, and explains every code."""

import os
import shutil
import subprocess
from pathlib import Path
from typing import get_args

import pytest

from tests.docs.manual import list_codes, manual
from tests.ui.cli.test_error_codes import find_codes
from tuchanka.base.findings import Code

PAGE = Path(__file__).parents[2] / "man" / "tuchanka.1"


def test_it_is_made_from_the_help() -> None:
    if os.environ.get("UPDATE_GOLDEN"):
        PAGE.write_text(manual(), encoding="utf-8")
    assert PAGE.read_text(encoding="utf-8") == manual()


def test_it_explains_each_error_code_once() -> None:
    assert sorted(list_codes("Error codes")) == sorted(find_codes())


def test_it_explains_each_finding_once() -> None:
    assert sorted(list_codes("Findings")) == sorted(get_args(Code))


def test_it_can_be_read_without_a_warning() -> None:
    if shutil.which("groff") is None:
        pytest.skip("no groff here")
    done = subprocess.run(
        ["groff", "-man", "-Tutf8", "-ww", "-P-cbou", str(PAGE)], capture_output=True, text=True, check=True
    )
    assert done.stderr == ""
    assert "--fault" in done.stdout
    assert "[bold]" not in done.stdout
