"""The manual stays short, and every pointer to it leads somewhere."""

import re
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.docs.pages import DOCS, DOCUMENTS, GENERATED, MANUAL, list_anchors, read_page

README = (ROOT / "README.md").read_text(encoding="utf-8")
PLACES = ("src", "man", "examples", "benchmarks", "scripts", "plugin", ".github")
TEXTS = {"", ".1", ".py", ".md", ".toml", ".j2", ".sh", ".pl", ".pm", ".nft", ".json", ".yml", ".html", ".js"}
POINTER = re.compile(r"(?<![\w/.])docs/[\w/{}.-]+\.md(?:#[\w-]+)?")


def is_target(directory: Path, target: str) -> bool:
    """Say whether ``FILE`` or ``FILE#ANCHOR`` exists, relative to a directory."""
    name, _, anchor = target.partition("#")
    return (directory / name).exists() and (not anchor or anchor in list_anchors(directory / name))


def list_links(file: Path) -> list[str]:
    targets = re.findall(r"\]\((?!https?://)([^)]+)\)", file.read_text(encoding="utf-8"))
    return [file.name * target.startswith("#") + target for target in targets]


def test_the_readme_has_at_most_700_words():
    assert len(README.split()) <= 700


def test_the_manual_has_at_most_25_pages_and_45000_words_without_the_generated_keys():
    texts = (file.read_text(encoding="utf-8") for file in MANUAL)
    counted = (GENERATED.sub(lambda table: "" if table[2] == "topology" else table[0], text) for text in texts)
    assert len(MANUAL) <= 25
    assert sum(len(text.split()) for text in counted) <= 45_000


def test_the_index_has_every_page():
    linked = {link.partition("#")[0] for link in list_links(DOCS / "README.md")}
    assert {str(file.relative_to(DOCS)) for file in MANUAL} - linked <= {"README.md"}


def test_every_link_leads_somewhere():
    links = ((file, link) for file in DOCUMENTS for link in list_links(file))
    assert [f"{file.relative_to(ROOT)}: {link}" for file, link in links if not is_target(file.parent, link)] == []


def test_every_page_and_anchor_that_a_message_a_help_text_or_a_comment_names_exists():
    sources = (file for place in PLACES for file in (ROOT / place).rglob("*") if "__pycache__" not in file.parts)
    files = {*DOCUMENTS, *(file for file in sources if file.suffix in TEXTS and file.is_file())}
    pointers = {
        (str(file.relative_to(ROOT)), pointer)
        for file in files
        for pointer in POINTER.findall(file.read_text(encoding="utf-8").replace("\\-", "-"))
    }
    assert len(pointers) > 50
    assert sorted((file, pointer) for file, pointer in pointers if not is_target(ROOT, pointer)) == []


def test_every_picture_is_shown():
    shown = {(file.parent / link).resolve() for file in DOCUMENTS for link in list_links(file)}
    assert {*DOCS.glob("images/*.*")} - shown == set()


@pytest.mark.parametrize("page", ["../README.md", "tutorial.md", "deploy.md"])
def test_the_commands_of_the_first_pages_fit_80_columns(page: str):
    assert re.findall(r"(?m)^    .{77,}", read_page(page)) == []


def test_the_scripts_of_the_readme_are_executable():
    for script in re.findall(r"scripts/[a-z]+", README):
        assert (ROOT / script).stat().st_mode & 0o111, script
