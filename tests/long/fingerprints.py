"""Hashes the files that a test depends on. A pass counts while that hash stays the same, at whatever commit."""

import hashlib
import re
import tomllib
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from functools import cache
from pathlib import Path
from posixpath import dirname

TABLES = tomllib.loads(Path(__file__).with_name("dependencies.toml").read_text())
CODE, PAGES = ("tests/", "benchmarks/"), ("docs/", "README.md")
"""A file in these places affects only the tests that import or name it."""
MODULE = re.compile(r"\b((?:tests|benchmarks)(?:\.\w+)*)(?: import (\([^)]*|.*))?")
FILE_NAME = re.compile(r"[\w-]+\.py\b")
PAGE = re.compile(r'"([\w/-]+\.md)"')
"""A test reads a page by the end of its path. A comment that mentions a page does not depend on it."""
OWN_VERSION = re.compile(rb'^(name = "tuchanka"\n)version = ".*"$', re.MULTILINE)
"""A release gets its number after its tests have passed, so the number expires no pass."""


@cache
def find_affected_groups(path: str) -> frozenset[str] | None:
    """Return the groups that the table lists for a file, or None if the file is unlisted."""
    rows = TABLES["affects"].items()
    return next((frozenset(groups) for start, groups in rows if fnmatchcase(path, f"{start}*")), None)


def find_groups(file: str) -> set[str]:
    rows = TABLES["groups"].items()
    groups = {group for group, starts in rows if any(fnmatchcase(file, f"tests/{start}*") for start in starts)}
    return groups or set(TABLES["groups"])


def list_parents(path: str) -> Iterator[str]:
    while path := dirname(path):
        yield path


def hash_file(path: str, data: bytes) -> str:
    has_version = path in {"pyproject.toml", "uv.lock"}
    return hashlib.sha256(OWN_VERSION.sub(rb"\1", data) if has_version else data).hexdigest()


class Sources:
    """The project's files, by their paths from its root."""

    def __init__(self, contents: Mapping[str, bytes]) -> None:
        self.contents = {path: data for path, data in contents.items() if find_affected_groups(path) != frozenset()}
        self.hashes = {path: hash_file(path, data) for path, data in self.contents.items()}
        self.pages = [path for path in self.contents if path.startswith(PAGES)]
        self.package_data: dict[str, list[str]] = {}
        for path in self.contents:
            if path.startswith(CODE) and not path.endswith(".py"):
                packages = (parent for parent in list_parents(path) if f"{parent}/__init__.py" in self.contents)
                self.package_data.setdefault(next(packages, ""), []).append(path)
        self.references: dict[str, set[str]] = {}

    def find_references(self, module: str) -> set[str]:
        """Return what a module imports or names, its conftest files, and its package's scripts and data."""
        text, package = self.contents[module].decode(), dirname(module)
        found = {f"{parent}/{name}.py" for parent in list_parents(module) for name in ("__init__", "conftest")}
        for dotted, members in MODULE.findall(text):
            stem = dotted.replace(".", "/")
            for start in (stem, *(f"{stem}/{member}" for member in re.findall(r"\w+", members))):
                found |= {f"{start}.py", f"{start}/__init__.py", f"{start}/__main__.py"}
        found |= {f"{package}/{name}" for name in FILE_NAME.findall(text)}
        found |= {page for name in PAGE.findall(text) for page in self.pages if f"/{page}".endswith(f"/{name}")}
        for directory in set(re.findall(r'"(\w+)/\*', text)):
            found |= {path for path in self.contents if path.startswith(f"{package}/{directory}/")}
        return {path for path in (*found, *self.package_data.get(package, ())) if path in self.contents}

    def list_dependencies(self, file: str) -> set[str]:
        found, pending = set[str](), {file} & self.contents.keys()
        while pending:
            found.add(path := pending.pop())
            if path.endswith(".py"):
                if path not in self.references:
                    self.references[path] = self.find_references(path)
                pending |= self.references[path] - found
        groups = find_groups(file)
        product = (path for path in self.contents if not path.startswith(CODE + PAGES))
        return found | {path for path in product if groups & (find_affected_groups(path) or groups)}

    def compute_fingerprint(self, file: str) -> str:
        """Return the hash for a test file. It is empty for an unknown file, whose passes never count."""
        if file not in self.contents:
            return ""
        lines = (f"{self.hashes[path]} {path}" for path in sorted(self.list_dependencies(file)))
        return hashlib.sha256("\n".join(lines).encode()).hexdigest()[:12]
