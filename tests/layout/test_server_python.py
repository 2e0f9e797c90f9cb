"""Servers run tuchanka's programs with their own Python, which is older than the Python of these tests."""

import subprocess
import tomllib
from pathlib import Path

import pytest

from tuchanka.services.node_package import LINK, render_bundle, render_package

ROOT = Path(__file__).parents[2]
SYSTEM_PYTHON = "/usr/bin/python3"
BUNDLES = {
    "node": {path.removeprefix(LINK): file.content for path, file in render_package().items()},
    "collector": render_bundle("tuchanka.stacks.pacemaker.collector"),
}
IMPORT_ALL = "import sys; sys.path.append('.'); [__import__(name) for name in sys.argv[1:]]"


def list_modules(bundle):
    return sorted(path for path in BUNDLES[bundle] if path.startswith("tuchanka/") and path.endswith(".py"))


def expand(pattern):
    before, brace, rest = pattern.partition("{")
    choices, _, after = rest.partition("}")
    return [before + choice + after for choice in choices.split(",")] if brace else [pattern]


@pytest.mark.parametrize("bundle", BUNDLES)
def test_ruff_holds_each_installed_module_to_the_older_python(bundle):
    targets = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["ruff"]["per-file-target-version"]
    patterns = [pattern for patterns in targets for pattern in expand(patterns)]
    assert [path for path in list_modules(bundle) if not any(map(Path("src", path).full_match, patterns))] == []


def test_the_python_of_the_system_imports_each_module_of_a_node(tmp_path):
    if subprocess.run([SYSTEM_PYTHON, "-c", "import tomllib"], capture_output=True, check=False).returncode:
        pytest.skip("the system's Python is older than that of any supported server")
    for path, text in BUNDLES["node"].items():
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(text)
    names = [path.removesuffix(".py").removesuffix("/__init__").replace("/", ".") for path in list_modules("node")]
    argv = [SYSTEM_PYTHON, "-IB", "-c", IMPORT_ALL, *names]
    done = subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, timeout=120, check=False)
    assert (done.returncode, done.stderr) == (0, "")
