"""Every key that the manual names exists, and every whole topology in it loads."""

import re
import tomllib
from collections.abc import Iterator, Mapping
from typing import Any

import pytest
from pydantic import ValidationError

from tests.conftest import ROOT
from tests.docs.keys import list_change_kinds
from tests.docs.pages import FENCE, USERS_PAGES, list_inline_code, read_page
from tuchanka.topology.load import parse
from tuchanka.topology.model import TopologyInput

TEXTS = {str(file.relative_to(ROOT)): file.read_text(encoding="utf-8") for file in USERS_PAGES}
BLOCKS = [(page, code) for page, text in TEXTS.items() for kind, code in FENCE.findall(text) if kind == "toml"]
KEYS = [path.split(".") for path, _ in list_change_kinds()]
"""The parts of each key's path; a part in capitals stands for any name."""
TABLES = {part for key in KEYS for part in key[:-1] if not part.isupper()}
FILES = {"metrics.txt", "patroni.key"}
"""File names that look like keys."""


def list_paths(table: Mapping[str, Any], path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    for name, value in table.items():
        tables = [item for item in (value if isinstance(value, list) else [value]) if isinstance(item, dict)]
        yield *path, name
        for inner in tables:
            yield from list_paths(inner, (*path, name))


def is_key(path: tuple[str, ...]) -> bool:
    """Say whether a path, which may begin in any table, is a table, a key, or an entry of ``settings``."""
    ends = (key[start:] for key in KEYS for start, part in enumerate(key) if part == path[0])
    return any(all(part.isupper() or part == name for part, name in zip(end, path, strict=False)) for end in ends)


def test_every_key_in_a_block_exists():
    blocks = ((page, code) for page, code in BLOCKS if "[[systems]]" not in code)  # for --other-systems
    paths = [(page, path) for page, code in blocks for path in list_paths(tomllib.loads(code))]
    assert len(paths) > 100
    assert [(page, ".".join(path)) for page, path in paths if not is_key(path)] == []


def test_every_table_and_dotted_key_in_the_prose_exists():
    codes = [(page, code) for page, text in TEXTS.items() for code in list_inline_code(text)]
    tables = [(page, name[1]) for page, code in codes if (name := re.fullmatch(r"\[+([a-z][\w.]*)\]+", code))]
    dotted = [(page, name[1]) for page, code in codes if (name := re.fullmatch(r"(\w+\.[\w.]+)(?: = .*)?", code))]
    named = [*tables, *((page, name) for page, name in dotted if name.partition(".")[0] in TABLES)]
    assert len(named) > 20
    assert [(page, name) for page, name in named if name not in FILES and not is_key(tuple(name.split(".")))] == []


def test_every_whole_topology_loads():
    whole = [(page, code) for page, code in BLOCKS if {"name", "clusters"} <= tomllib.loads(code).keys()]
    assert "README.md" in dict(whole)
    for page, code in whole:
        assert parse(code, page).clusters


def test_each_heading_of_the_reference_can_be_copied_into_a_file():
    headings = re.findall(r"(?m)^### `(.*)`$", read_page("reference/topology.md"))
    assert headings
    for heading in headings:
        with pytest.raises(ValidationError) as caught:
            TopologyInput.model_validate(tomllib.loads(heading.lower()))
        assert {error["type"] for error in caught.value.errors()} == {"missing"}, heading
