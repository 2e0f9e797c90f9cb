"""The package as an ordinary wheel, used far from the checkout."""

import re
import zipfile
from email.parser import Parser
from pathlib import Path

import pytest

from tests.conftest import ROOT, run

pytestmark = pytest.mark.slow


def test_the_wheel_has_all_of_the_package_and_nothing_else(wheel: Path):
    names = zipfile.ZipFile(wheel).namelist()
    lists = {path.relative_to(ROOT / "src").as_posix() for path in (ROOT / "src/tuchanka").rglob("packages.txt")}
    assert {"tuchanka/py.typed", "tuchanka/machines/doctor/packages.txt", *lists} <= set(names)
    tracked = {path.relative_to(ROOT / "src").as_posix() for path in (ROOT / "src/tuchanka").rglob("*.py")}
    assert tracked <= set(names)
    helpers = {path.relative_to(ROOT / "src").as_posix() for path in (ROOT / "src/tuchanka/node/agent").glob("*.*")}
    assert helpers | {"tuchanka/node/agent/LICENSE"} <= set(names)
    assert not [name for name in names if name.startswith(("tests/", "scripts/"))]


def test_the_version_comes_after_those_of_earlier_builds(wheel: Path):
    assert tuple(map(int, re.findall(r"\d+", wheel.name.split("-")[1])[:3])) > (0, 1, 1)


def test_the_description_has_no_link_that_an_index_cannot_follow(wheel: Path):
    archive = zipfile.ZipFile(wheel)
    (metadata,) = (name for name in archive.namelist() if name.endswith(".dist-info/METADATA"))
    said = Parser().parsestr(archive.read(metadata).decode())
    assert said.get_payload().startswith("# tuchanka")
    assert [link for link in re.findall(r"\]\(([^)]+)\)", said.get_payload()) if "://" not in link] == []


def test_every_page_that_a_message_names_is_installed(wheel: Path):
    names = set(zipfile.ZipFile(wheel).namelist())
    source = "".join(file.read_text(encoding="utf-8") for file in (ROOT / "src/tuchanka").rglob("*.py"))
    pages = set(re.findall(r"\bdocs/[a-z/_-]+\.md", source))
    assert len(pages) > 5
    assert {"tuchanka/man/tuchanka.1", *(f"tuchanka/{page}" for page in pages)} <= names


def test_the_installed_program_needs_no_checkout(wheel: Path, installed: Path, tmp_path: Path):
    program = installed / "bin/tuchanka"
    version = wheel.name.split("-")[1]
    assert run(program, "--version", cwd=tmp_path) == f"tuchanka {version}\n"
    assert run(program, "topology", cwd=tmp_path) == (ROOT / "examples/pair.toml").read_text()
    for example in (ROOT / "examples").glob("*.toml"):
        assert f"tuchanka/examples/{example.name}" in zipfile.ZipFile(wheel).namelist()
    recommended = (ROOT / "examples/servers.toml").read_text()
    assert run(program, "topology", "--example", "servers", cwd=tmp_path) == recommended
    assert "Python" in run(program, "doctor", "--json", cwd=tmp_path)
    assert "CONNINFO" in run(program, "measure", "--help", cwd=tmp_path)
    run(program, "render", "files", cwd=tmp_path)
    assert (tmp_path / "files/nodes/tuchanka2a/etc/corosync/corosync.conf").is_file()
    assert (installed / "share/man/man1/tuchanka.1").is_file()
    *_, command, page = run(program, "--help-all", cwd=tmp_path).split()
    assert (command, Path(page).is_relative_to(installed)) == ("man", True)
    assert "ERROR CODES" in Path(page).read_text()
