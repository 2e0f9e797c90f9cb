"""Every file of the built-in topology as it was recorded, and of the examples what the built-in one doesn't have.

A file of a new kind is recorded whole, of the first machine that has it. Of the other kinds ``EXAMPLE.lines`` has the
lines that are new (+) or gone (-); names and addresses, which differ everywhere, are left out of them.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from tests.golden import check_golden_trees, parted
from tests.render.recorded import recorded
from tuchanka.manage.install.machines import tree
from tuchanka.topology.load import load
from tuchanka.topology.types import Topology

HERE = Path(__file__).parent
EXAMPLES = sorted((HERE.parents[1] / "examples").glob("*.toml"))
Tree = Mapping[str, str]


def nameless(topology: Topology) -> re.Pattern[str]:
    """Match everything that only this topology calls so: names, addresses, and their hashes."""
    instances = [instance for cluster in topology.clusters for instance in cluster.instances]
    named = [
        *topology.machines,
        *topology.clusters,
        *topology.sites,
        *instances,
        *(v for i in instances for v in i.vips),
    ]
    names = sorted({one.name for one in named} - {"witness"}, key=len, reverse=True)
    return re.compile(
        rf"(?<![a-z])(?:{'|'.join(map(re.escape, names))})(?![a-z])|\d+(?:\.\d+){{3}}|\b[0-9a-f]{{8,}}\b"
    )


def by_kind(files: Tree, names: re.Pattern[str]) -> dict[str, dict[str, str]]:
    """Return kind of file → the files of it, by their paths."""
    found = defaultdict[str, dict[str, str]](dict)
    for path, text in sorted(files.items()):
        top, _, rest = path.split("/", 2)
        found[f"{top}/{names.sub('*', rest)}"][path] = text
    return found


def lines(files: Tree, names: re.Pattern[str]) -> set[str]:
    return {names.sub("*", line).strip() for text in files.values() for line in text.splitlines()}


def changes(kinds: Mapping[str, Tree], names: re.Pattern[str], before: Mapping[str, set[str]]) -> Iterator[str]:
    """Yield what is new in the files of known kinds, and what is in none of them any more."""
    for kind, files in sorted(kinds.items()):
        if kind in before:
            own = lines(files, names)
            yield from (f"{kind} + {line}\n" for line in sorted(own - before[kind]))
            yield from (f"{kind} - {line}\n" for line in sorted(before[kind] - own))


def test_every_file_is_as_it_was_recorded():
    default = load(None)
    whole = {"default": recorded(tree(default))}
    names = nameless(default)
    known = {kind: lines(files, names) for kind, files in by_kind(whole["default"], names).items()}
    seen, told = set(known), {}
    for example in EXAMPLES:
        topology = load(example)
        names = nameless(topology)
        kinds = by_kind(recorded(tree(topology)), names)
        whole[example.stem] = dict(next(iter(files.items())) for kind, files in kinds.items() if kind not in seen)
        told[f"{example.stem}.lines"] = "".join(changes(kinds, names, known))
        seen |= set(kinds)
    check_golden_trees(HERE / "golden", {name: files for name, files in whole.items() if files} | {"changed": told})


def test_a_content_is_kept_once_and_the_maps_lead_to_it():
    contents, maps = parted({"one": {"b": "same", "a": "same"}, "two": {"b": "same", "c": "other"}})
    assert contents == {"one/a": "same", "two/c": "other"}
    assert maps == {"one": "a -> one/a\nb -> one/a\n", "two": "b -> one/a\nc -> two/c\n"}


def test_what_differs_is_told_as_a_diff(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("UPDATE_GOLDEN", "1")
    check_golden_trees(tmp_path, {"one": {"hosts": "a\nb\n"}, "two": {"hosts": "a\nb\n"}})
    assert sorted(path.name for path in tmp_path.rglob("*") if path.is_file()) == ["hosts", "one.map", "two.map"]
    monkeypatch.delenv("UPDATE_GOLDEN")
    check_golden_trees(tmp_path, {"one": {"hosts": "a\nb\n"}, "two": {"hosts": "a\nb\n"}})
    with pytest.raises(pytest.fail.Exception) as failed:
        check_golden_trees(tmp_path, {"one": {"hosts": "a\nc\n"}, "two": {"hosts": "a\nc\n"}})
    assert "-b\n+c\n" in str(failed.value)
    assert str(failed.value).count("-b") == 1
    with pytest.raises(pytest.fail.Exception, match=r"two\.map is of no tree"):
        check_golden_trees(tmp_path, {"one": {"hosts": "a\nb\n"}})
