"""What the package says that it needs, and how its description is made."""

import re
import sys
import tomllib
from importlib.metadata import packages_distributions, requires, version
from importlib.util import module_from_spec, spec_from_file_location
from types import ModuleType

import pytest

from tests.conftest import ROOT
from tests.imports import imports

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
NEEDS = dict(re.fullmatch(r"([\w-]+)(?:\[\w+\])?>=([\d.]+)", one).groups() for one in PROJECT["dependencies"])  # type: ignore[union-attr]


def number(text: str) -> tuple[int, ...]:
    return (*map(int, re.findall(r"\d+", text)), 0, 0, 0)[:3]


def imported() -> set[str]:
    texts = [file.read_text(encoding="utf-8") for file in (ROOT / "src/tuchanka").rglob("*.py")]
    found = {module.partition(".")[0] for text in texts for module, _ in imports(text)}
    found.add("pgactivity")  # top runs it with "python -m"
    return found - sys.stdlib_module_names - {"tuchanka"}


def test_what_is_imported_is_declared_and_nothing_else():
    distributions = packages_distributions()
    found = {distributions[name][0].lower().replace("_", "-") for name in imported()} - {"pydantic-core"}
    assert found == {*NEEDS, *PROJECT["optional-dependencies"]}  # an extra is named after its package


def test_every_lower_bound_can_be_reached_beside_the_others():
    for name in NEEDS:
        for line in requires(name) or ():
            asked = re.match(r"([\w-]+)[^;]*?>=\s*([\d.]+)", line)
            if asked and asked[1].lower() in NEEDS and "extra" not in line:
                assert number(NEEDS[asked[1].lower()]) >= number(asked[2]), f"{name} {version(name)} wants {line}"


@pytest.fixture(scope="module")
def readme() -> ModuleType:
    """The hook that makes the description; hatchling is there only while the package is built."""
    name = "hatchling.metadata.plugin.interface"
    interface = ModuleType(name)
    interface.MetadataHookInterface = object  # type: ignore[attr-defined]
    spec = spec_from_file_location("readme", ROOT / "scripts/lib/readme.py")
    assert spec is not None
    assert spec.loader is not None
    module = module_from_spec(spec)
    with pytest.MonkeyPatch.context() as patch:
        for end in range(1, 4):
            package = ".".join(name.split(".")[:end])
            patch.setitem(sys.modules, package, ModuleType(package))
        patch.setitem(sys.modules, name, interface)
        spec.loader.exec_module(module)
    return module


def test_links_lead_into_the_repository_or_are_words(readme: ModuleType):
    text = "![a](docs/a.png) [b](docs/b.md#c) [d](https://d.example) [e](#f)"
    there = "https://h.example/o/r"
    assert readme.for_an_index(text, there, "v1") == (
        f"![a]({there}/raw/v1/docs/a.png) [b]({there}/blob/v1/docs/b.md#c) [d](https://d.example) "
        f"[e]({there}/blob/v1/README.md#f)"
    )
    assert readme.for_an_index(text, "", "v1") == " b [d](https://d.example) e"


@pytest.mark.parametrize(
    ("remote", "address"),
    [
        ("https://h.example/o/r.git", "https://h.example/o/r"),
        ("https://token@h.example/o/r", "https://h.example/o/r"),
        ("git@h.example:o/r.git", "https://h.example/o/r"),
        ("ssh://git@h.example:2222/o/r.git", "https://h.example/o/r"),
        ("/srv/git/r.git", ""),
        ("", ""),
    ],
)
def test_where_a_browser_finds_the_repository(readme: ModuleType, remote: str, address: str):
    assert readme.web_address(remote) == address
