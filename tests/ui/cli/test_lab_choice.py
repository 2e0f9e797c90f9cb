"""Which lab a command uses if it has neither --lab nor --topology."""

import io
from pathlib import Path

import pytest

from tests.ui.cli.conftest import Outcome, Tuchanka, entry
from tuchanka.cluster.deployment import folder
from tuchanka.topology.edit import set_key
from tuchanka.topology.examples import locate_example
from tuchanka.topology.load import default_text, load
from tuchanka.ui.cli import lab_choice

pytestmark = pytest.mark.usefixtures("fake", "tuchanka")


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture
def plain(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Tuchanka:
    """Run a command without --lab, on a host whose labs are in ``tmp_path``."""
    for module in (folder, lab_choice):
        monkeypatch.setattr(module, "DEFAULT_ROOT", tmp_path)
    return lambda *words: Outcome(entry.main(words), *capsys.readouterr())


def make_lab(path: Path, name: str = "") -> Path:
    folder.StateFolder(path).create(set_key(default_text(), ("name",), name or path.name), "nspawn")
    return path


def test_the_only_lab_is_found(plain: Tuchanka, tmp_path: Path):
    lab = make_lab(tmp_path / "pair")
    make_lab(tmp_path / "named-by-option", "pair")
    for command in (["snapshots"], ["topology", "--diff"]):
        outcome = plain(*command)
        assert (outcome.status, outcome.err) == (0, f"tuchanka: using the lab in {lab}\n")


def test_the_built_in_lab_is_preferred(plain: Tuchanka, tmp_path: Path):
    make_lab(tmp_path / "pair")
    built_in = make_lab(tmp_path / load(None).name)
    outcome = plain("topology", "--diff")
    assert (outcome.status, outcome.err) == (0, "")
    assert str(built_in) in outcome.out


def test_two_labs_are_listed_and_none_is_chosen(plain: Tuchanka, tmp_path: Path):
    labs = [make_lab(tmp_path / name) for name in ("pair", "routed")]
    outcome = plain("snapshots")
    assert outcome.status == 3
    assert f"--lab {labs[0]} or --lab {labs[1]}" in outcome.err


def test_topology_prints_the_pair_beside_another_lab(plain: Tuchanka, tmp_path: Path):
    make_lab(tmp_path / "other")
    assert plain("topology").out == locate_example("pair").read_text()


@pytest.mark.parametrize(
    ("options", "stdin", "is_kept"), [(["--yes"], Terminal, True), ([], io.StringIO, True), ([], Terminal, False)]
)
def test_destroy_chooses_a_lab_only_if_it_asks(
    plain: Tuchanka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: list[str], stdin: type, is_kept: bool
):
    lab = make_lab(tmp_path / "pair")
    monkeypatch.setattr("sys.stdin", stdin("y\n"))
    outcome = plain("destroy", *options)
    assert (outcome.status, lab.exists()) == (0, is_kept)
    assert str(lab) in outcome.err
