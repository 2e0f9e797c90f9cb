"""The rooms of the code, and who may use whom: ARCHITECTURE.md says it, and this holds the code to it."""

import re
from functools import cache
from graphlib import TopologicalSorter
from pathlib import Path

from tests.imports import imports
from tuchanka.topology.traits import NAMES

ROOT = Path(__file__).parents[2]
SOURCE = ROOT / "src" / "tuchanka"
PAGE = (ROOT / "ARCHITECTURE.md").read_text(encoding="utf-8")
# Room → the rooms that it may import, as the table says.
TABLE: dict[str, set[str]] = {
    row[1]: set(re.findall(r"`([a-z_/]+)`", row[2]))
    for row in re.finditer(r"^\| `([a-z_/]+)` \|[^|]+\|([^|]*)\|$", PAGE, re.MULTILINE)
}
MODULES = sorted(file for file in SOURCE.rglob("*.py") if file != SOURCE / "stacks" / "__init__.py")
BESIDE = sorted([*(ROOT / "tests").rglob("*.py"), *(ROOT / "benchmarks").glob("*.py")])
MOST_LINES = 600
MAY_KNOW_A_STACK = ("stacks/", "faults/processes", "faults/etcd")


def room(parts: tuple[str, ...]) -> str:
    """The room of a module: its folder, or ``ground`` for the modules that stand beside the folders."""
    if parts[0] == "stacks":
        return "ground" if parts[1] == "traits" else "/".join(parts[:2])
    return parts[0] if (SOURCE / parts[0]).is_dir() else "ground"


def imported(file: Path) -> list[tuple[str, ...]]:
    """The modules of ours that a file imports, as the parts of their names."""
    found = imports(file.read_text(encoding="utf-8"))
    names = [f"tuchanka.{name}" if module == "tuchanka" and name else module for module, name in found]
    return [tuple(name.split(".")[1:]) for name in names if name.startswith("tuchanka.")]


@cache
def uses() -> dict[str, set[str]]:
    """Room → the other rooms that it imports."""
    found: dict[str, set[str]] = {}
    for file in MODULES:
        own = room(file.relative_to(SOURCE).with_suffix("").parts)
        found.setdefault(own, set()).update(room(parts) for parts in imported(file))
    return {own: others - {own} for own, others in found.items()}


def test_the_table_has_every_room_and_no_other():
    assert set(TABLE) == set(uses())


def test_a_room_imports_only_what_the_table_permits():
    assert {(own, other) for own, others in uses().items() for other in others - TABLE[own]} == set()


def test_what_the_table_permits_has_no_cycle_and_is_used():
    assert list(TopologicalSorter(TABLE).static_order())
    unused = {(own, other) for own, others in TABLE.items() for other in others - uses()[own]}
    assert unused == set()


def test_nobody_else_imports_a_stack_or_asks_for_one_by_name():
    names = "|".join(NAMES)
    # A fault may state which stack it is for.
    asks = re.compile(rf'stacks(\.| import )({names})\b|(?<! stack=)"({names})"')
    files = {str(file.relative_to(SOURCE)): file for file in MODULES}
    others = {name: file for name, file in files.items() if not name.startswith(MAY_KNOW_A_STACK)}
    assert [name for name, file in others.items() if asks.search(file.read_text(encoding="utf-8"))] == []


def test_no_module_is_longer_than_a_subject_needs():
    lengths = {str(file.relative_to(ROOT)): len(file.read_bytes().splitlines()) for file in [*MODULES, *BESIDE]}
    assert {name: length for name, length in lengths.items() if length > MOST_LINES} == {}
