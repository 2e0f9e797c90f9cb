"""How arguments are read, and what every kind of end becomes."""

import errno
import os
import subprocess
import sys
from collections.abc import Sequence
from itertools import chain
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.ui.cli.conftest import Outcome, Tuchanka
from tuchanka import __version__
from tuchanka.base.errors import InputError
from tuchanka.cli.entry import main as begin
from tuchanka.ui.cli import inspect as pure
from tuchanka.ui.cli.main import globals_first, main
from tuchanka.ui.cli.options import Globals, worded

VALUES = st.sampled_from(["x", "a=b", "--json", "-f", "", "check"])
OURS = st.one_of(
    st.tuples(st.sampled_from(["--lab", "--topology"]), VALUES),
    st.tuples(st.sampled_from(["--lab=x", "--topology=a.toml", "--lab=", "--json"])),
)
WORDS = st.one_of(
    st.sampled_from(["check", "-f", "--rounds", "5", "--label", "--lab-x"]), st.text(max_size=5)
).filter(lambda word: word != "--")
AFTER = st.lists(st.sampled_from(["--", "--json", "--lab", "ls", "--lab=x"]))


def flat(parts: Sequence[Sequence[str]]) -> list[str]:
    return list(chain.from_iterable(parts))


@given(st.lists(st.one_of(OURS, st.tuples(WORDS))), st.one_of(st.just([]), AFTER.map(lambda tail: ["--", *tail])))
def test_our_options_come_first_and_nothing_else_moves(parts: list[tuple[str, ...]], tail: list[str]):
    ours = [part for part in parts if part[0].startswith(("--lab=", "--topology=")) or part[0] in _NAMES]
    rest = [part for part in parts if part not in ours]
    assert globals_first(flat(parts) + tail) == flat(ours) + flat(rest) + tail


_NAMES = {"--lab", "--topology", "--json"}


@pytest.mark.parametrize("arguments", [["check", "--lab"], ["exec", "a", "--topology", "--", "ls"]])
def test_an_option_without_its_value_is_named(arguments: list[str]):
    with pytest.raises(InputError, match="requires an argument"):
        globals_first(arguments)


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (["nosuch"], "'nosuch'"),
        (["check", "--nosuch"], "--nosuch"),
        (["check", "extra"], "extra"),
        (["check", "--topology"], "'--topology' requires"),
        (["render"], "folder"),
        (["heartbeat", "--rate", "fast"], "--rate"),
        (["heartbeat", "--rate", "0"], "--rate"),
        (["test", "--rounds", "0"], "--rounds"),
        (["fault", "nosuch"], "nosuch"),
        (["exec", "witness"], "command"),
        (["image", "save"], "takes a file"),
        (["image", "build", "file"], "takes no file"),
        (["exec", "witness", "--"], "no command"),
    ],
)
def test_usage(tuchanka: Tuchanka, arguments: list[str], words: str):
    tuchanka(*arguments).refused(2, words)


@pytest.mark.parametrize("arguments", [["fault"], ["cluster"]])
def test_without_a_command_help_is_shown(capsys: pytest.CaptureFixture[str], arguments: list[str]):
    outcome = Outcome(main(arguments), *capsys.readouterr())
    command = " ".join(["tuchanka", *arguments])
    assert (outcome.status, outcome.err) == (2, f"tuchanka: error: a command is missing; see '{command} --help'\n")
    assert "Usage: tuchanka" in outcome.out


def test_options_without_a_command(tuchanka: Tuchanka):
    tuchanka("--without-majority").refused(2, "Missing command")


def test_help_and_version_are_no_errors(tuchanka: Tuchanka):
    assert tuchanka("--help").status == 0
    assert tuchanka("fault", "inject", "--help").status == 0
    assert tuchanka("--version").out == f"tuchanka {__version__}\n"


@pytest.mark.parametrize(
    ("raised", "said"),
    [
        (OSError(errno.ENOSPC, "No space left on device", "/x/y"), "error: /x/y: No space left on device; "),
        (TimeoutError(), "error: TimeoutError; "),
        (KeyboardInterrupt(), "interrupted; "),
    ],
)
def test_what_nobody_foresaw_is_one_line(
    tuchanka: Tuchanka, monkeypatch: pytest.MonkeyPatch, raised: BaseException, said: str
):
    def fail(_: str) -> None:
        raise raised

    monkeypatch.setattr(pure, "examine", fail)
    outcome = tuchanka("doctor")
    assert (outcome.status, outcome.out, outcome.err.count("\n")) == (3, "", 1)
    assert outcome.err.startswith(f"tuchanka: {said}")


PROGRAM = [sys.executable, "-c", "import sys; from tuchanka.cli.entry import main; sys.exit(main())"]


@pytest.mark.slow
def test_a_full_disk_behind_the_output(tmp_path: Path):
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(
            [*PROGRAM, "--lab", str(tmp_path / "lab"), "hosts"], stdout=full, stderr=subprocess.PIPE, check=False
        )
    assert (done.returncode, done.stderr.count(b"\n")) == (3, 1)
    assert b"No space left" in done.stderr


@pytest.mark.slow
def test_a_reader_that_has_had_enough(tmp_path: Path):
    reader, writer = os.pipe()
    os.close(reader)
    command = [*PROGRAM, "--lab", str(tmp_path / "lab"), "timing"]
    done = subprocess.run(command, stdout=writer, stderr=subprocess.PIPE, check=False)
    os.close(writer)
    assert (done.returncode, done.stderr) == (3, b"")


@pytest.mark.slow
def test_ctrl_c_before_a_command_is_there(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]):
    def interrupted() -> int:
        raise KeyboardInterrupt

    monkeypatch.setattr("tuchanka.cli.entry.run", interrupted)
    assert begin() == 3
    assert capsys.readouterr().err == "tuchanka: interrupted before the command started\n"


@pytest.mark.slow
def test_an_environment_that_is_older_than_the_program_says_how_to_update_it():
    script = "import sys; sys.modules['pydantic'] = None; from tuchanka.cli.entry import main; sys.exit(main())"
    done = subprocess.run([sys.executable, "-c", script, "check"], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (3, "", 1)
    assert done.stderr.startswith(f"tuchanka: error: {sys.prefix}: the environment is older than the program")
    assert "pip install --editable" in done.stderr


def test_what_an_error_suggests_has_the_programs_own_options_and_the_manuals_place():
    ours = Globals(lab=Path("my lab"), topology=Path("my.toml"))
    told = "see docs/backup.md; 'tuchanka exec a -- ls' shows it, and 'tuchanka up --help' says more"
    place = Path(__file__).parents[3] / "docs/backup.md"
    assert worded(ours, told) == (
        f"see {place}; 'tuchanka exec a --lab 'my lab' --topology my.toml -- ls' shows it, and "
        "'tuchanka up --help' says more"
    )
    assert worded(Globals(), "'tuchanka up'") == "'tuchanka up'"
