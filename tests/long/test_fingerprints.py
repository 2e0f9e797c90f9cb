"""Which changes expire which passes."""

import re
from fnmatch import filter as match_names
from importlib.metadata import version

import pytest

from tests.conftest import ROOT
from tests.long.fingerprints import TABLES, Sources, find_groups
from tests.long.record import list_files

FILES = {
    "tests/real/__init__.py": b"",
    "tests/real/bed/__init__.py": b"",
    "tests/real/test_moves.py": b"from tests.real import (\n    client,\n)",
    "tests/real/client.py": b'run("writer.py"); follow("tutorial.md")  # see support.md',
    "tests/real/test_proxies.py": b'run("-m", "tests.real.bed"); follow("api.md")',
    "tests/real/test_ungrouped.py": b"",
}
EVERY = "moves proxies ungrouped"


@pytest.mark.parametrize(
    ("path", "expired"),
    [
        ("src/tuchanka/node/agent/election.pl", EVERY),
        ("unlisted/file", EVERY),
        ("tests/conftest.py", EVERY),
        ("src/tuchanka/manage/moves/cut.py", "moves ungrouped"),
        ("tests/real/test_moves.py", "moves"),
        ("tests/real/writer.py", "moves"),
        ("tests/real/bed/__main__.py", "proxies"),
        ("tests/real/bed/lived-in/ssh.sh", "proxies"),
        ("docs/reference/api.md", "proxies"),
        ("docs/tutorial.md", "moves"),
        ("README.md", ""),
        ("docs/reference/support.md", ""),
        ("tests/test_sizes.py", ""),
        ("tests/long/record.tsv", ""),
        ("CHANGELOG.md", ""),
    ],
)
def test_a_change_expires_the_tests_that_depend_on_it(path: str, expired: str):
    versions = [Sources(FILES | {path: text}) for text in (b"before", b"after")]
    for name in EVERY.split():
        before, after = (sources.compute_fingerprint(f"tests/real/test_{name}.py") for sources in versions)
        assert (before != after) == (name in expired)


@pytest.mark.parametrize("path", ["pyproject.toml", "uv.lock"])
def test_the_version_of_a_dependency_expires_a_pass_but_our_own_does_not(path: str):
    text = (ROOT / path).read_text()
    ours = text.replace(f'"tuchanka"\nversion = "{version("tuchanka")}"', '"tuchanka"\nversion = "99.0.0"')
    theirs = text + '[[package]]\nname = "psycopg"\nversion = "99.0.0"\n'
    now, released, upgraded = (
        Sources(FILES | {path: changed.encode()}).compute_fingerprint("tests/real/test_moves.py")
        for changed in (text, ours, theirs)
    )
    assert ours != text
    assert now == released != upgraded


def test_each_pattern_and_each_group_exists():
    files = list_files(ROOT) or pytest.skip("needs a repository")
    starts = [*TABLES["affects"], *(f"tests/{start}" for starts in TABLES["groups"].values() for start in starts)]
    assert [start for start in starts if not match_names(files, f"{start}*")] == []
    assert {group for groups in TABLES["affects"].values() for group in groups} <= TABLES["groups"].keys()


@pytest.mark.parametrize(
    ("group", "words"),
    [
        ("moves", r'"move"|"upgrade"'),
        ("proxies", r"proxy = |\.proxy\b|routed\.toml"),
        ("members", r'"(leave|staging|detach|replicas)"|\[[\w.]*replicas\.'),
        ("deployment", r'"(init|acceptance)"'),
    ],
)
def test_a_test_is_in_the_group_of_each_feature_that_it_uses(group: str, words: str):
    users = (file for file in ROOT.glob("tests/real/**/test_*.py") if re.search(words, file.read_text()))
    assert [file.name for file in users if group not in find_groups(str(file.relative_to(ROOT)))] == []
