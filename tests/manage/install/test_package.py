"""The nodes' package is installed, switched and removed by the shipped scripts, in a temporary directory."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tuchanka.base.quoting import with_variables
from tuchanka.migrations.servers.old_files import REMOVE_BUNDLES
from tuchanka.node.main import PROGRAMS
from tuchanka.services.node_package import HOME, LINK, read_node_file, render_package, render_program

WAITS = """\
def main():
    print(flush=True)
    input()
    from tuchanka.late import VERSION
    print(VERSION)
"""


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def call(home: Path, version: str, functions: str) -> None:
    (home / "replaced").mkdir(exist_ok=True)
    variables = {"home": str(home), "version": version, "replaced": str(home / "replaced")}
    script = with_variables(read_node_file("install.sh") + functions, **variables)
    subprocess.run(["sh", "-e"], input=script, text=True, check=True, umask=0o077)


def install(home: Path, version: str, functions: str = "prepare_package; switch_package") -> None:
    """Install a package whose keeper imports a module only when it has read a line."""
    modules = {"__init__": "", "node/main": read_node_file("main.py"), "node/pair/keeper": WAITS}
    for name, text in {**modules, "late": f"VERSION = {version!r}"}.items():
        write(home / f"versions/{version}.new/tuchanka/{name}.py", text)
    call(home, version, functions)
    launcher = render_program("pair")[f"{HOME}/pair/__main__.py"].content
    write(home / "pair/__main__.py", launcher.replace(HOME, str(home)))


@contextmanager
def running(home: Path, version: str) -> Iterator[None]:
    """Keep the program running, and check afterwards which version it has imported."""
    argv = ["python3", "-ISB", str(home / "pair")]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout
        assert process.stdout.readline()
        yield
        assert process.communicate("\n")[0].strip() == version


def test_a_process_keeps_its_version_which_is_removed_only_after_its_end(tmp_path: Path):
    install(tmp_path, "old")
    with running(tmp_path, "old"):
        install(tmp_path, "new")
        call(tmp_path, "new", "remove_unused_packages")
    with running(tmp_path, "new"):
        call(tmp_path, "new", "remove_unused_packages")
    assert [path.name for path in (tmp_path / "versions").iterdir()] == ["new"]


def test_an_update_that_ends_before_the_switch_changes_nothing_and_can_be_repeated(tmp_path: Path):
    install(tmp_path, "old")
    install(tmp_path, "new", "prepare_package")
    with running(tmp_path, "old"):
        install(tmp_path, "new")
    with running(tmp_path, "new"):
        (compiled,) = tmp_path.glob("node/tuchanka/__pycache__/late.*.pyc")
    assert compiled.stat().st_mode & compiled.parent.stat().st_mode & 0o004


def test_the_same_version_repairs_an_edited_module(tmp_path: Path):
    install(tmp_path, "same")
    write(tmp_path / "node/tuchanka/late.py", "VERSION = 'edited'")
    with running(tmp_path, "same"):
        install(tmp_path, "same")


def test_an_old_bundle_stays_while_it_runs(tmp_path: Path):
    for name in ("pair", "collector"):
        write(tmp_path / name / "__main__.py", f"{WAITS}main()")
        write(tmp_path / name / "tuchanka/late.py", "VERSION = 'bundle'")
    with running(tmp_path, "bundle"):
        install(tmp_path, "new")
        call(tmp_path, "new", REMOVE_BUNDLES)
    with running(tmp_path, "new"):
        call(tmp_path, "new", REMOVE_BUNDLES)
    assert {path.parent.name for path in tmp_path.glob("*/tuchanka")} == {"node", "collector"}


@pytest.mark.parametrize("module", PROGRAMS.values())
def test_each_program_loads_from_the_package_alone(tmp_path: Path, module: str):
    for path, file in render_package().items():
        write(tmp_path / path.removeprefix(LINK), file.content)
    script = f"import sys; from {module} import main; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-ESBc", script], cwd=tmp_path, text=True).split()
    if module.startswith("tuchanka.node."):
        assert {name.split(".")[1] for name in loaded if name.startswith("tuchanka.")} <= {"base", "node"}
    else:
        assert [name for name in loaded if name in PROGRAMS.values() and ".stacks." in name] == [module]
