"""The mutations that can be drawn: each makes a condition always true or always false, or deletes a call."""

import ast
import random
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path

EVERYWHERE = ("node", "postgres/proxy_rules.py")
LOG_CALL = re.compile(r"LOG\.\w+")
COMMENT = re.compile(r"(?:^|(?<=\s))#.*|^__DATA__(?s:.*)", re.MULTILINE)
PERL_CONDITIONS = (
    re.compile(r"^ *(?:if|elsif|unless) \((.*?)\) \{(?: .*)?$", re.MULTILINE),
    re.compile(r" (?:if|unless) (.*); *$", re.MULTILINE),
)
SHELL_CONDITIONS = (
    re.compile(r"^ *(?:if|elif) (.*?); then", re.MULTILINE),
    re.compile(r"^ *(?!(?:if|elif|while) )((?:\[ |! |\w+ )[^{};\n]*?) \|\| (?!true|:)", re.MULTILINE),
)

Change = tuple[int, int, str]
"""The first byte, the end, and the new text."""


@dataclass(frozen=True, slots=True)
class Mutation:
    """Replaces the text ``old``, which begins at the byte ``offset`` of a file below the package."""

    path: str
    line: int
    offset: int
    old: str
    new: str

    def apply(self, source: bytes) -> bytes:
        return source[: self.offset] + self.new.encode() + source[self.offset + len(self.old.encode()) :]

    def __str__(self) -> str:
        return f"{self.path}:{self.line}: {' '.join(self.old.split())[:200]} -> {self.new}"


def _fix_condition(source: bytes, begin: int, end: int, never: str, always: str) -> Iterator[Change]:
    """Yield both outcomes of a condition. A condition that binds a variable is still evaluated."""
    old = source[begin:end].decode()
    if re.search(r"\bmy [$@]|:= ", old):
        never, always = f"({old}) and {never}", f"({old}) or {always}"
    yield from ((begin, end, never), (begin, end, always))


def _change_python(source: bytes) -> Iterator[Change]:
    starts = [0, 0, *accumulate(map(len, source.splitlines(keepends=True)))]

    def locate(node: ast.expr) -> tuple[int, int]:
        return starts[node.lineno] + node.col_offset, starts[node.end_lineno or 0] + (node.end_col_offset or 0)

    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.If | ast.IfExp) and not re.match(r"__name__|TYPE_CHECKING", ast.unparse(node.test)):
            yield from _fix_condition(source, *locate(node.test), "False", "True")
        elif isinstance(node, ast.Expr):
            call = node.value.value if isinstance(node.value, ast.Await) else node.value
            if isinstance(call, ast.Call) and not LOG_CALL.fullmatch(ast.unparse(call.func)):
                yield *locate(node.value), "pass"


def _change_script(source: bytes, patterns: Sequence[re.Pattern[str]], never: str, always: str) -> Iterator[Change]:
    code = COMMENT.sub(lambda comment: " " * len(comment[0]), source.decode("latin-1"))
    for found in (found for pattern in patterns for found in pattern.finditer(code)):
        yield from _fix_condition(source, *found.span(1), never, always)


def list_mutations(path: str, source: bytes) -> list[Mutation]:
    """Return the mutations of a file; a file that is no program has none."""
    if path.endswith(".py"):
        changes = _change_python(source)
    elif path.endswith((".pl", ".pm")):
        changes = _change_script(source, PERL_CONDITIONS, "0", "1")
    elif path.endswith(".sh"):
        changes = _change_script(source, SHELL_CONDITIONS, "false", "true")
    else:
        return []
    return [
        Mutation(path, source.count(b"\n", 0, begin) + 1, begin, source[begin:end].decode(), new)
        for begin, end, new in sorted(set(changes))
    ]


def draw_mutations(package: Path, places: Sequence[str], seed: int) -> list[Mutation]:
    """Return all mutations of some files and directories below the package, in a random order."""
    files = {file for place in places for file in (package / place, *(package / place).rglob("*")) if file.is_file()}
    mutations = [
        mutation
        for file in sorted(files)
        for mutation in list_mutations(str(file.relative_to(package)), file.read_bytes())
    ]
    random.Random(seed).shuffle(mutations)
    return mutations


NAMED = {
    "pairs again without the final wait for the standby": (
        "node/pair/commits.py",
        "self.wait_for_standby(self.settings.patience_s)",
        "1",
    ),
    "gives up the sole mark without asking the peer": (
        "node/pair/keeper.py",
        'self.election.ask_peer("received", timeline, checkpoint + 1)',
        "True",
    ),
    "promotes when the keeper does not answer": ("node/agent/pair.pl", "$answer eq 'yes'", "$answer ne 'no'"),
    "discards the commits that a sole copy has acknowledged": (
        "node/restore/data_loss.py",
        "_find_acknowledged(pair_state, data.timeline, seen.tail)",
        "None",
    ),
    "accepts another database's directory as a copy": (
        "manage/apply/acting/copies.py",
        "if there and",
        "if False and",
    ),
    "accepts another system identifier": ("node/agent/identity.pl", "( $recorded // $found ) eq $found", "1"),
}
"""What a mutation does → its file, the text that it replaces, and the new text."""


def find_named_mutation(package: Path, name: str) -> Mutation:
    path, old, new = NAMED[name]
    source = (package / path).read_bytes()
    assert source.count(old.encode()) == 1, f"{path} does not have {old!r} exactly once: correct NAMED"
    offset = source.index(old.encode())
    return Mutation(path, source.count(b"\n", 0, offset) + 1, offset, old, new)
