"""The lists in ``services/shipped`` have exactly what the machines' programs import and read.

After a change of their imports, ``UPDATE_GOLDEN=1 .venv/bin/pytest tests/layout/test_shipped_files.py`` writes them.
"""

import ast
from collections.abc import Iterable, Iterator
from functools import cache
from pathlib import Path

import pytest

from tests.golden import check_golden
from tuchanka.node.main import PROGRAMS
from tuchanka.services.node_package import SOURCE, list_own_modules
from tuchanka.topology.traits import NAMES, traits_of

LISTS = SOURCE / "services/shipped"
COLLECTORS = [collector for name in NAMES if (collector := traits_of(name).collector)]


def locate_module(name: str) -> Path:
    return SOURCE.parent / f"{name.replace('.', '/')}.py"


def walk_at_run_time(node: ast.AST) -> Iterator[ast.AST]:
    if not (isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING"):
        yield node
        for child in ast.iter_child_nodes(node):
            yield from walk_at_run_time(child)


@cache
def list_needs(module: Path) -> frozenset[Path]:
    """Return the modules that a module imports, and the files whose paths it derives from ``__file__``.

    No ``__init__.py`` is needed, and some import their whole package.
    """
    text, needs = module.read_text(encoding="utf-8"), set()
    for node in walk_at_run_time(ast.parse(text)):
        match node:
            case ast.Import(names):
                needs.update(locate_module(alias.name) for alias in names)
            case ast.ImportFrom(str(parent), names):
                needs.update(map(locate_module, [parent, *(f"{parent}.{alias.name}" for alias in names)]))
            case ast.Call(base, [ast.Constant(str(name))]) if ast.unparse(base) == "Path(__file__).with_name":
                needs.add(module.with_name(name))
            case ast.BinOp(base, ast.Div(), ast.Constant(str(path))) if "Path(__file__)" in ast.unparse(base):
                assert ast.unparse(base) == "Path(__file__).parents[1]", module
                needs.add(module.parents[1] / path)
    return frozenset(path for path in needs if path.is_relative_to(SOURCE) and path.is_file())


def find_closure(modules: Iterable[Path]) -> set[Path]:
    closure, waiting = set(), [*modules]
    while waiting:
        if (path := waiting.pop()) not in closure:
            closure.add(path)
            waiting += list_needs(path) if path.suffix == ".py" else ()
    return closure


def format_list(paths: Iterable[Path]) -> str:
    return "".join(sorted(f"{path.relative_to(SOURCE)}\n" for path in paths))


def test_nodes_get_all_that_their_programs_need():
    closure = find_closure([*list_own_modules(), *map(locate_module, PROGRAMS.values())])
    check_golden(LISTS / "node.txt", format_list(closure - {*list_own_modules()}))


@pytest.mark.parametrize("module", COLLECTORS)
def test_a_collector_gets_all_that_it_needs(module: str):
    check_golden(
        LISTS / f"{module.removeprefix('tuchanka.')}.txt", format_list(find_closure([locate_module(module)]))
    )
