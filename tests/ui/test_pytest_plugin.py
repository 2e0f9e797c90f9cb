"""The pytest plugin, in a project of a user's."""

import re
import sys
from pathlib import Path

import pytest

from tests.conftest import ROOT, run

PAGE = (ROOT / "docs" / "how-to" / "try.md").read_text(encoding="utf-8")
PYTEST = (sys.executable, "-m", "pytest", "-W", "error", "-p", "tuchanka.ui.pytest_plugin")
UNRELATED = """
import sys

def test_little_is_loaded():
    loaded = {name for name in sys.modules if name.startswith(("tuchanka", "psycopg"))}
    assert loaded == {"tuchanka", "tuchanka.ui", "tuchanka.ui.pytest_plugin"}

def test_lab(pg_lab):
    pass
"""


@pytest.fixture(autouse=True)
def _only_the_named_plugins(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")


def test_a_project_without_a_pair_loads_nothing_else_and_skips_labs(tmp_path: Path):
    (tmp_path / "test_app.py").write_text(UNRELATED)
    assert "1 passed, 1 skipped" in run(*PYTEST, cwd=tmp_path)


@pytest.mark.slow
def test_the_examples_of_the_manual_pass_under_xdist(tmp_path: Path):
    (tmp_path / "test_app.py").write_text(
        "\n\n".join(re.findall(r"^```python\n(.*?)^```", PAGE, re.DOTALL | re.MULTILINE))
    )
    assert "2 passed" in run(*PYTEST, "-p", "xdist.plugin", "-n", "2", cwd=tmp_path)


@pytest.mark.slow
def test_the_wheel_registers_the_plugin(installed: Path):
    (entry_points,) = installed.glob("lib/*/site-packages/tuchanka-*.dist-info/entry_points.txt")
    assert "[pytest11]\ntuchanka = tuchanka.ui.pytest_plugin" in entry_points.read_text()
