"""A lab test takes each command of the page for emergencies from that page."""

import ast
import re
from collections.abc import Iterator

from tests.conftest import ROOT
from tests.real.runbooks import EMERGENCY, read_commands, read_inline, read_row

PAGE = (ROOT / "docs/how-to" / EMERGENCY).read_text()
READERS = {
    "read_commands": lambda heading: read_commands(EMERGENCY, heading),
    "read_inline": read_inline,
    "read_row": read_row,
}


def list_passages() -> Iterator[tuple[str, str]]:
    """Yield the reader and the heading or symptom of each passage that has commands."""
    for symptom in re.findall(r"^\| \[([^]]+)\].*`tuchanka ", PAGE, re.MULTILINE):
        yield "read_row", symptom
    for section in re.split(r"^#+ ", PAGE, flags=re.MULTILINE)[1:]:
        heading = section.partition("\n")[0]
        if "\n    tuchanka " in section:
            yield "read_commands", heading
        if read_inline(heading):
            yield "read_inline", heading


def list_used_commands(function: ast.FunctionDef) -> Iterator[tuple[str, str, int, int]]:
    """For each used name of ``first, second = READER(PASSAGE)``, yield both, its index, and the number of names."""
    used = {node.id for node in ast.walk(function) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)}
    for node in ast.walk(function):
        match node:
            case ast.Assign([ast.Tuple(names)], ast.Call(ast.Name(reader), [*_, ast.Constant(str(passage))])):
                indexes = (index for index, name in enumerate(names) if ast.unparse(name) in used)
                yield from ((reader, passage, index, len(names)) for index in indexes)


def test_each_command_is_used_by_a_lab_test() -> None:
    sources = (file.read_text() for file in (ROOT / "tests/real").glob("test_*.py"))
    nodes = (node for source in sources if "tests.real.runbooks" in source for node in ast.parse(source).body)
    used = {use for node in nodes if isinstance(node, ast.FunctionDef) for use in list_used_commands(node)}
    passages = {(reader, passage): READERS[reader](passage) for reader, passage in list_passages()}
    unused = [
        (*passage, words)
        for passage, commands in passages.items()
        for index, words in enumerate(commands)
        if (*passage, index, len(commands)) not in used
    ]
    assert unused == []
    assert sum(map(len, passages.values())) == len(
        re.findall(r"(?:^ *|`|sudo )(?:tuchanka|pcs) ", PAGE, re.MULTILINE)
    )
