"""The program with all its commands, and with those of one module."""

import re
import shlex
from pathlib import Path

import pytest
from typer.core import TyperGroup
from typer.main import get_command

from tests.conftest import ROOT
from tests.docs import commands as documented
from tuchanka.ui.cli.main import COMMANDS, globals_first, main, program
from tuchanka.ui.cli.options import called

MODULES = [names.split() for names in COMMANDS.values()]


def commands(asked: str) -> list[str]:
    group = get_command(program(asked))
    assert isinstance(group, TyperGroup)
    return list(group.commands)


@pytest.mark.parametrize("names", MODULES, ids=lambda names: names[0])
def test_a_command_comes_with_those_of_its_module_alone(names: list[str]):
    for name in names:
        assert sorted(commands(name)) == sorted(names)


@pytest.mark.parametrize("asked", ["", "nosuch"])
def test_without_a_known_command_all_are_there(asked: str):
    assert sorted(commands(asked)) == sorted(name for names in MODULES for name in names)


@pytest.mark.parametrize(
    ("typed", "understood"),
    [
        ("rejoin tuchanka2a --dry-run", "restore tuchanka2a --dry-run"),
        ("purge --dry-run", "forget --dry-run"),
        ("pause-test tuchanka2", "patience tuchanka2"),
        ("start tuchanka2", "cluster start tuchanka2"),
        ("power down tuchanka2a", "shut-down tuchanka2a"),
        ("snapshot take before", "snapshot before"),
        ("snapshot take", "snapshot take"),
        ("snapshot before --json", "--json snapshot before"),
        ("snapshot back --running", "snapshot back --running"),
        ("snapshot list", "snapshots"),
        ("--lab x snapshot back before", "--lab x rollback before"),
        ("exec pg1 -- power on", "exec pg1 -- power on"),
    ],
)
def test_clearer_words_are_understood_and_old_ones_go_on(typed: str, understood: str):
    assert globals_first(typed.split()) == understood.split()


@pytest.mark.parametrize(("arguments", "status"), [([], 2), (["--help"], 0), (["-h"], 0), (["--json", "--help"], 0)])
def test_the_help_fits_one_screen(arguments: list[str], status: int, capsys: pytest.CaptureFixture[str]):
    assert main(arguments) == status
    lines = capsys.readouterr().out.splitlines()
    assert lines[0].startswith("tuchanka keeps PostgreSQL available")
    assert len(lines) < 24  # the prompt takes the last line
    assert max(map(len, lines)) <= 80
    named = {line.split()[0].rstrip(",") for line in lines if re.match(r"  \w", line)}
    assert {"init", "status", "switchover", "restore"} <= named <= set(commands(""))


def test_help_all_lists_each_command_once(capsys: pytest.CaptureFixture[str]):
    assert main(["--help-all"]) == 0
    text = capsys.readouterr().out
    assert sorted(re.findall(r"(?m)^  ([a-z][a-z-]*) ", text)) == sorted(commands(""))
    assert "  --without-majority  " in text
    *lines, man_command = text.splitlines()
    assert max(map(len, lines)) <= 80
    assert "ERROR CODES" in Path(shlex.split(man_command)[1]).read_text(encoding="utf-8")


def test_each_help_has_room_for_its_descriptions_and_uses_the_manuals_names(capsys: pytest.CaptureFixture[str]):
    for name in filter(None, documented.COMMANDS):
        assert main([*name.split(), "--help"]) == 0
        text = capsys.readouterr().out
        assert max(map(len, text.splitlines())) <= 80, name
        assert not re.search(r"(?m)^ {35}|\[/]|<bool>|krogan|tuchanka\d|--topology my", text), name


@pytest.mark.parametrize("content", [None, ""])
def test_the_command_that_an_error_suggests_prints_the_recommended_example(
    content: str | None, tmp_path: Path, capsys: pytest.CaptureFixture[str]
):
    file = tmp_path / "my.toml"
    if content is not None:
        file.write_text(content)
    assert main(["--topology", str(file), "check"]) == 2
    (suggested,) = re.findall(r"run 'tuchanka ([^']+)'", capsys.readouterr().err)
    assert main(suggested.split()) == 0
    assert capsys.readouterr().out == (ROOT / "examples/servers.toml").read_text()


def test_the_program_is_called_as_it_was_found(monkeypatch: pytest.MonkeyPatch, tmp_path: Path):
    program = tmp_path / ".venv" / "bin" / "tuchanka"
    program.parent.mkdir(parents=True)
    program.touch(mode=0o755)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("sys.argv", [str(program), "demo"])
    monkeypatch.setenv("PATH", "/usr/bin")
    assert called() == ".venv/bin/tuchanka"
    monkeypatch.setenv("PATH", str(program.parent))
    assert called() == "tuchanka"
