"""Selects the test files that may notice a change in a file of the package. Pure.

All quick tests would take minutes for each mutation. A selection that is too small can only add survivors.
"""

from collections.abc import Mapping
from pathlib import PurePosixPath

from tests.imports import imports

ENOUGH_FILES = 8
AGENT_TESTS = "tests/stacks/pacemaker/helpers/"
"""These tests run the agent as it is installed, with all of its files."""
EVERYONES_HELPERS = (
    "tests/fake_machines.py",
    "tests/users_psql.py",
    "tests/real/",
    "tests/layout/",
    "tests/mutations/",
)


def list_users(path: str, texts: Mapping[str, str]) -> set[str]:
    """Return the files that import a module, or that name a script."""
    if not path.endswith(".py"):
        return {user for user, text in texts.items() if PurePosixPath(path).name in text}
    module = path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")
    return {
        user
        for user, text in texts.items()
        if any(module in {source, f"{source}.{name}"} for source, name in imports(text))
    }


def list_nearby_tests(path: str, texts: Mapping[str, str]) -> list[str]:
    """Return the test files that use a file directly, and the nearest of those that use it through other files.

    ``texts`` has the Python files by their paths, which begin with ``tuchanka/`` or ``tests/``. The tests with the
    file's own name come first.
    """
    texts = {user: text for user, text in texts.items() if not user.startswith(EVERYONES_HELPERS)}
    found = sorted(list_users(path, texts))
    if path.startswith("tuchanka/node/agent/") and not path.endswith(".py"):
        found = sorted((user for user in texts if user.startswith(AGENT_TESTS)), key=lambda u: "decisions" not in u)
    direct, newest = _keep_tests(found), found
    while newest:
        newest = sorted({user for used in newest for user in list_users(used, texts)} - {path, *found})
        found = found + newest
        if len(_keep_tests(found)) >= ENOUGH_FILES:
            break
    tests = sorted(_keep_tests(found), key=lambda test: (PurePosixPath(path).stem not in test, test not in direct))
    return list(dict.fromkeys(tests[:ENOUGH_FILES] + direct))


def _keep_tests(paths: list[str]) -> list[str]:
    return [path for path in paths if PurePosixPath(path).name.startswith("test_")]
