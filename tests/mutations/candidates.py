"""The mutations that can be drawn: each makes one condition always true, or always false."""

import ast
import random
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate, zip_longest
from pathlib import Path

STACK = "stacks/pacemaker"
AGENT_PARTS = (
    *("pgsqlms", "patch_paf", "server", "first_aid", "identity", "last_record", "switchover", "paf_shortcuts"),
    *("follow_primary", "wal_slots", "own_unit", "storage_progress"),
)
AREAS = {
    "pair": ["node/pair/*.py", "node/corosync.py", "node/agent/pair.pl", "node/agent/fence_commits.pl"],
    "agent": ["node/agent/Common.pm", *(f"node/agent/{part}.pl" for part in AGENT_PARTS)],
    "restore": [
        f"{STACK}/restore/cold_start.py",
        *(f"node/restore/{name}.py" for name in ("plan", "facts", "ranking", "pair_marks")),
    ],
}
PERL_COMMENT = re.compile(r"(?:^|(?<=\s))#.*|^__DATA__(?s:.*)", re.MULTILINE)
PERL_CONDITIONS = (
    re.compile(r"^ *(?:if|elsif|unless) \((.*?)\) \{(?: .*)?$", re.MULTILINE),
    re.compile(r" (?:if|unless) (.*); *$", re.MULTILINE),
)


@dataclass(frozen=True, slots=True)
class Mutation:
    """Replaces the condition ``old``, which begins at the byte ``offset`` of a file below the package."""

    path: str
    line: int
    offset: int
    old: str
    new: str

    def apply(self, source: bytes) -> bytes:
        return source[: self.offset] + self.new.encode() + source[self.offset + len(self.old.encode()) :]

    def __str__(self) -> str:
        return f"{self.path}:{self.line}: {' '.join(self.old.split())} -> {self.new}"


def _find_python_conditions(source: bytes) -> Iterator[tuple[int, int]]:
    starts = [0, 0, *accumulate(map(len, source.splitlines(keepends=True)))]
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.If | ast.IfExp) and not re.match(r"__name__|TYPE_CHECKING", ast.unparse(node.test)):
            test = node.test
            yield starts[test.lineno] + test.col_offset, starts[test.end_lineno or 0] + (test.end_col_offset or 0)


def _find_perl_conditions(source: bytes) -> Iterator[tuple[int, int]]:
    code = PERL_COMMENT.sub(lambda comment: " " * len(comment[0]), source.decode("latin-1"))
    return (found.span(1) for pattern in PERL_CONDITIONS for found in pattern.finditer(code))


def list_mutations(package: Path, path: str) -> Iterator[Mutation]:
    """Yield the mutations of a file. A condition that binds a variable is still evaluated."""
    source, is_perl = (package / path).read_bytes(), path.endswith((".pl", ".pm"))
    for begin, end in sorted(_find_perl_conditions(source) if is_perl else _find_python_conditions(source)):
        old = source[begin:end].decode()
        never, always = ("0", "1") if is_perl else ("False", "True")
        if re.search(r"\bmy [$@]|:=", old):
            never, always = f"({old}) and {never}", f"({old}) or {always}"
        for new in (never, always):
            yield Mutation(path, source.count(b"\n", 0, begin) + 1, begin, old, new)


def draw_mutations(package: Path, areas: Sequence[str], seed: int) -> list[Mutation]:
    """Return all mutations in a random order, in which the areas take turns."""
    pools = []
    for area in areas:
        paths = sorted(str(file.relative_to(package)) for pattern in AREAS[area] for file in package.glob(pattern))
        pools.append([mutation for path in paths for mutation in list_mutations(package, path)])
        random.Random(f"{area} {seed}").shuffle(pools[-1])
    return [mutation for turn in zip_longest(*pools) for mutation in turn if mutation]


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
        "node/restore/plan.py",
        "_find_acknowledged(seen.copy.marks, data.timeline, seen.tail)",
        "''",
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
