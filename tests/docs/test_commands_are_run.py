"""A test on a lab or a bed runs each command of the README, the tutorial, Deploy and Emergencies."""

import ast
from collections import Counter
from collections.abc import Iterator

import pytest

from tests.conftest import ROOT
from tests.docs.pages import read_page
from tests.real.first_hour import IN_PSQL, commands
from tests.real.runbooks import list_command_lines, read_commands, read_section

README = "../README.md"
FOLLOWED = ("tutorial.md", "deploy.md")
"""test_first_pages.py and test_deploy_page.py type the indented blocks of these pages, from top to bottom."""
NOT_RUN = {
    "pipx install --python python3.15 .": "it installs for the user; the tests install the wheel in the same way",
    "sudo apt-get install pipx": "it changes the host",
    "pipx ensurepath": "it changes the user's profile",
    "scripts/test": "it runs these tests",
    "systemctl edit pacemaker": "it opens an editor",
    "apt-get upgrade": "the page warns of it",
    "dnf upgrade": "the page warns of it",
}


def list_uses(scope: ast.FunctionDef) -> Iterator[tuple[str, str, int]]:
    """For each used name of ``first, second = read_commands(PAGE, HEADING)``, yield page, heading and index."""
    used = {node.id for node in ast.walk(scope) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)}
    for node in ast.walk(scope):
        match node:
            case ast.Assign(
                [ast.Tuple(names)],
                ast.Call(ast.Name("read_commands"), [ast.Constant(str(page)), ast.Constant(str(heading))]),
            ):
                assert len(names) == len(read_commands(page, heading)), f"{scope.name}: {page}: {heading}"
                yield from ((page, heading, index) for index, name in enumerate(names) if ast.unparse(name) in used)


@pytest.fixture(scope="module")
def uses() -> set[tuple[str, str, int]]:
    sources = (file.read_text() for file in (ROOT / "tests/real").glob("*.py"))
    nodes = (node for source in sources if "tests.real.runbooks" in source for node in ast.parse(source).body)
    return {use for node in nodes if isinstance(node, ast.FunctionDef) for use in list_uses(node)}


def list_typed_lines(page: str) -> list[str]:
    """Return the lines that a test types when it follows a page."""
    lines = (line for _, command in commands(read_page(page)) for line in command.split(" && "))
    return [" ".join(line.split()) for line in lines]


@pytest.mark.parametrize("page", [README, *FOLLOWED, "emergencies.md"])
def test_each_command_is_run(page: str, uses: set[tuple[str, str, int]]) -> None:
    run = [list_command_lines(read_section(page, heading))[index] for name, heading, index in uses if name == page]
    # The README only quotes commands of the followed pages.
    run += (line for followed in FOLLOWED if page in {followed, README} for line in list_typed_lines(followed))
    missing = Counter(list_command_lines(read_page(page))) - Counter(run)
    assert run
    assert [line for line in missing if line not in NOT_RUN] == []


def test_each_exception_is_still_on_a_page() -> None:
    lines = (line for page in (README, *FOLLOWED, "emergencies.md") for line in list_command_lines(read_page(page)))
    assert NOT_RUN.keys() <= {*lines}


def test_the_sql_of_the_tutorial_is_recognised_as_input_for_psql() -> None:
    typed = [command.split()[0] for paragraph, command in commands(read_page("tutorial.md")) if IN_PSQL in paragraph]
    assert typed == ["create", "create", r"\q"]
