"""The pytest plugin, in a project of a user's."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import ROOT, run
from tests.patience import HANGS_S

PAGE = (ROOT / "docs" / "test.md").read_text(encoding="utf-8")
PYTEST = (sys.executable, "-m", "pytest", "-W", "error", "-p", "tuchanka.ui.pytest_plugin")
CODE = re.compile(r"^```python\n(.*?)^```", re.DOTALL | re.MULTILINE)
EXAMPLES = "\n\n".join(CODE.findall(PAGE.partition("## Django")[0]))
RECIPES = ROOT / "examples" / "recipes"
MISTAKES = """
import asyncio, pytest_tuchanka

def test_mistakes(monkeypatch):
    async def act():
        with pytest.raises(pytest_tuchanka.TuchankaError, match="still running"):
            pair.failover()
        raise KeyError

    with pytest.warns(RuntimeWarning, match="nothing was tested"), pytest_tuchanka.start_pair(downtime_s=0) as pair:
        with pytest.raises(pytest_tuchanka.TuchankaError, match="choose from"):
            pair.failover("flood")
        with pytest.raises(KeyError):
            asyncio.run(pair.failover_async(during=act))
    with pytest.raises(pytest_tuchanka.TuchankaError, match="^port: is managed"):
        pytest_tuchanka.start_pair(settings={"port": 1}).__enter__()
    monkeypatch.setenv("TUCHANKA", "/missing")
    with pytest.raises(pytest_tuchanka.TuchankaError, match="pipx"):
        pytest_tuchanka.start_pair().__enter__()
"""
RELEASED = """
import psycopg, pytest

STRICT = pytest.param("strict", marks=pytest.mark.filterwarnings("error::RuntimeWarning"))

@pytest.mark.parametrize("_", ["lax", STRICT])
def test_no_recovery(pg_pair, _):
    with psycopg.connect(pg_pair.url, autocommit=True) as connection:
        pg_pair.failover("crash")
        with pytest.raises(psycopg.OperationalError):
            connection.execute("SELECT 1")

def test_hang(pg_pair):
    pg_pair.hang_s = 1
    with psycopg.connect(pg_pair.url, autocommit=True) as connection:
        pg_pair.failover("silent")
        with pytest.raises(psycopg.OperationalError, match="waited 1 s for the dead primary"):
            connection.execute("SELECT 1")
"""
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
    monkeypatch.setenv("TUCHANKA", str(Path(sys.executable).with_name("tuchanka")))


@pytest.fixture(scope="module")
def project(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The Python of a project with Django and FastAPI, in which the plugin changes nothing; needs the network."""
    folder = tmp_path_factory.mktemp("project")
    pip = (sys.executable, "-m", "pip", "--python", folder)
    run(sys.executable, "-m", "venv", "--without-pip", folder, cwd=folder)
    run(*pip, "install", "--no-compile", "-r", RECIPES / "requirements.txt", cwd=folder)
    installed = run(*pip, "install", ROOT / "plugin", cwd=folder)
    assert re.search(r"^Successfully installed pytest-tuchanka-\S+$", installed, re.MULTILINE)
    return folder / "bin" / "python"


@pytest.mark.slow
@pytest.mark.parametrize("has_remedy", [True, pytest.param(False, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    "file", [pytest.param("django_shop/settings.py", marks=pytest.mark.long), "fastapi_shop/shop.py"]
)
def test_a_recipe_passes_only_with_its_remedy(
    project: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, file: str, has_remedy: bool
):
    monkeypatch.delenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD")
    copy = shutil.copytree(RECIPES, tmp_path / "recipes") / file
    copy.write_text(copy.read_text().replace("True", str(has_remedy)))
    argv = [project, "-m", "pytest", "-W", "error::RuntimeWarning"]
    done = subprocess.run(argv, cwd=copy.parent, capture_output=True, text=True, timeout=HANGS_S, check=False)
    assert (done.returncode, "OperationalError" in done.stdout) == (not has_remedy, not has_remedy), done.stdout


def test_the_manual_shows_the_recipes():
    shown = CODE.findall(PAGE.partition("## Django")[2])
    assert sorted(shown) == sorted(file.read_text() for file in RECIPES.glob("*/*test*.py"))


@pytest.mark.slow
def test_the_separate_plugin_runs_the_examples_and_explains_mistakes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "plugin" / "src"))
    (tmp_path / "test_app.py").write_text(EXAMPLES + MISTAKES)
    assert "3 passed" in run(*PYTEST, "-p", "pytest_tuchanka", cwd=tmp_path)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.parametrize("plugin", ["pytest_tuchanka", "tuchanka.ui.pytest_plugin"])
def test_a_hang_fails_and_a_doubt_fails_only_on_request(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, plugin: str):
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "plugin" / "src"))
    (tmp_path / "test_app.py").write_text(RELEASED)
    argv = [*PYTEST[:-1], plugin]
    output = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, timeout=HANGS_S, check=False).stdout
    assert re.findall(r"ERROR test_app.py::(\S+)", output) == ["test_no_recovery[strict]", "test_hang"], output
    assert "3 passed, 2 warnings" in output


def test_a_project_without_a_pair_loads_nothing_else_and_skips_labs(tmp_path: Path):
    (tmp_path / "test_app.py").write_text(UNRELATED)
    assert "1 passed, 1 skipped" in run(*PYTEST, cwd=tmp_path)


@pytest.mark.slow
def test_the_examples_of_the_manual_pass_under_xdist(tmp_path: Path):
    (tmp_path / "test_app.py").write_text(EXAMPLES)
    assert "2 passed" in run(*PYTEST, "-p", "xdist.plugin", "-n", "2", cwd=tmp_path)


@pytest.mark.slow
def test_the_wheel_registers_the_plugin(installed: Path):
    (entry_points,) = installed.glob("lib/*/site-packages/tuchanka-*.dist-info/entry_points.txt")
    assert "[pytest11]\ntuchanka = tuchanka.ui.pytest_plugin" in entry_points.read_text()
