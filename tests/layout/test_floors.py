"""Pacemaker's floors: what looks does nothing, and what operates restores nothing."""

from pathlib import Path

from tests.imports import imports
from tuchanka.stacks import pacemaker


def names_from(floor: str, *above: str) -> set[str]:
    prefixes = tuple(f"{pacemaker.__name__}.{name}" for name in above)
    files = (Path(pacemaker.__file__).parent / floor).glob("*.py")
    return {name for file in files for module, name in imports(file.read_text()) if module.startswith(prefixes)}


def test_no_floor_calls_one_above_it():
    assert names_from("observe", "operate", "restore") == set()
    assert names_from("operate", "restore") == set()
