"""A package imports only the packages that ARCHITECTURE.md lists before it."""

import re
import sys
from graphlib import TopologicalSorter
from pathlib import Path

import pytest

from tests.imports import imports
from tuchanka.topology.traits import NAMES

ROOT = Path(__file__).parents[2]
SOURCE = ROOT / "src" / "tuchanka"
ORDER = re.findall(
    r"^\| `([a-z]+)(?:\.py)?` \|", (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8"), re.MULTILINE
)
# Installed scripts and users' SSH configurations name these modules.
ENTRY_POINTS = {"cli/__init__.py", "cli/entry.py", "lab/__init__.py", "lab/pipe.py"}
MODULES = sorted(file for file in SOURCE.rglob("*.py") if str(file.relative_to(SOURCE)) not in ENTRY_POINTS)
BESIDE = sorted([*(ROOT / "tests").rglob("*.py"), *(ROOT / "benchmarks").glob("*.py")])
MOST_LINES = 600
MAY_KNOW_A_STACK = (
    "stacks/",
    "migrations/",
    "node/",
    "machines/systems/",
    "topology/traits",
    "trials/faults/processes",
    "trials/faults/etcd",
)


def rank(name: str) -> int:
    return ORDER.index(name) if name in ORDER else -1


def imported(file: Path) -> set[str]:
    found = imports(file.read_text(encoding="utf-8"))
    names = [f"tuchanka.{name}" if module == "tuchanka" and name else module for module, name in found]
    return {name.split(".")[1] for name in names if name.startswith("tuchanka.")}


def test_every_package_is_listed():
    folders = {file.relative_to(SOURCE).parts[0] for file in MODULES if file.parent != SOURCE}
    assert folders == set(ORDER)


def test_a_package_imports_only_those_before_it():
    wrong = [
        f"{file.relative_to(SOURCE)} imports {other}"
        for file in MODULES
        for other in imported(file)
        if rank(other) > rank(file.relative_to(SOURCE).with_suffix("").parts[0])
    ]
    assert wrong == []


@pytest.mark.parametrize("package", ["node", "stacks", "manage"])
def test_a_folder_imports_only_those_before_it(package: str):
    """A module that is not listed, such as a program's entry point, comes last, and no folder imports it."""
    (line,) = re.findall(rf"(?m)^- `{package}`: (.*)", (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8"))
    order, root = line.split(", "), SOURCE / package
    assert {file.parent.name for file in root.glob("*/__init__.py")} - {"agent"} <= {*order}
    wrong = []
    for file in root.rglob("*.py"):
        own = file.relative_to(root).with_suffix("").parts[0]
        for module, name in imports(file.read_text(encoding="utf-8")) if own in order else ():
            parts = f"{module}.{name}".split(".")
            if parts[:2] == ["tuchanka", package] and parts[2] not in order[: order.index(own) + 1]:
                wrong.append(f"{file.relative_to(SOURCE)} imports {parts[2]}")
    assert not wrong, wrong


def test_no_modules_import_each_other_in_a_circle() -> None:
    """Imports in functions and under ``TYPE_CHECKING`` count, too."""
    paths = {file: file.relative_to(SOURCE.parent).with_suffix("") for file in MODULES}
    files = {".".join(path.parts).removesuffix(".__init__"): file for file, path in paths.items()}
    sorter: TopologicalSorter[str] = TopologicalSorter()
    for importer, file in files.items():
        for module, name in imports(file.read_text(encoding="utf-8")):
            sorter.add(importer, f"{module}.{name}" if f"{module}.{name}" in files else module)
    sorter.prepare()  # its CycleError names the modules


def test_only_stacks_import_a_stack_or_name_it():
    names = "|".join(NAMES)
    # A fault may state which stack it is for.
    asks = re.compile(rf'stacks(\.| import )({names})\b|(?<! stack=)"({names})"')
    files = {str(file.relative_to(SOURCE)): file for file in MODULES}
    others = {name: file for name, file in files.items() if not name.startswith(MAY_KNOW_A_STACK)}
    assert [name for name, file in others.items() if asks.search(file.read_text(encoding="utf-8"))] == []


def test_no_module_is_longer_than_a_subject_needs():
    lengths = {str(file.relative_to(ROOT)): len(file.read_bytes().splitlines()) for file in [*MODULES, *BESIDE]}
    assert {name: length for name, length in lengths.items() if length > MOST_LINES} == {}


def test_a_deployment_does_not_know_the_contract_of_the_stacks():
    files = (SOURCE / "cluster/deployment").glob("*.py")
    assert [file.name for file in files if "cluster.contract" in file.read_text(encoding="utf-8")] == []


def test_the_nodes_need_only_the_standard_library_and_the_base_package():
    allowed = (*(f"{name}." for name in sys.stdlib_module_names), "tuchanka.base.", "tuchanka.node.")
    wrong = [
        f"{file.relative_to(SOURCE)} imports {module}"
        for package in ("base", "node")
        for file in (SOURCE / package).rglob("*.py")
        for module, name in imports(file.read_text(encoding="utf-8"))
        if not f"{module}.{name}.".startswith(allowed)
    ]
    assert wrong == []


def test_every_module_is_in_a_package():
    assert [file.name for file in SOURCE.glob("*.py")] == ["__init__.py"]
