"""The program with all its commands, and with those of one module."""

import re
from pathlib import Path

import pytest
from typer.core import TyperGroup
from typer.main import get_command

from tests.conftest import ROOT
from tuchanka.ui.cli.main import COMMANDS, FIRST_COMMANDS, globals_first, main, program
from tuchanka.ui.cli.options import called

MODULES = [names.split() for modules in COMMANDS.values() for names in modules.values()]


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


def test_the_first_page_names_what_one_begins_with(capsys: pytest.CaptureFixture[str]):
    assert main([]) == 2
    said = capsys.readouterr().out
    assert max(map(len, said.splitlines())) <= 80
    for line in said.splitlines():
        if line.startswith("  "):
            assert globals_first([line.split()[0]])[0] in commands("")


def test_the_help_begins_with_the_ten_commands_of_a_first_deployment(capsys: pytest.CaptureFixture[str]):
    assert main(["--help"]) == 0
    panels = [re.findall(r"(?m)^│ ([a-z][a-z-]*) ", panel) for panel in capsys.readouterr().out.split("╭")]
    first, second, *_ = filter(None, panels)
    assert (len(first), tuple(first)) == (10, FIRST_COMMANDS)
    assert "up" in second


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


@pytest.mark.parametrize("command", ["restore", "cluster start"])
def test_flags_are_shown_without_a_type(command: str, capsys: pytest.CaptureFixture[str]):
    assert main([*command.split(), "-h"]) == 0
    assert "<bool>" not in capsys.readouterr().out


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


def test_the_quick_help_is_that_of_the_whole_program(capsys: pytest.CaptureFixture[str]):
    assert main(["--json", "--help"]) == 0  # another argument makes it load every command
    whole = capsys.readouterr().out
    assert main(["--help"]) == 0
    assert capsys.readouterr().out == whole
