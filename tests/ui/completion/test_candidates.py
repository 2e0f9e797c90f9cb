"""What a shell is offered, word by word."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.ui.completion.described import commands
from tuchanka.ui.completion.candidates import COMMANDS, candidates

PROGRAM = Path(sys.executable).with_name("tuchanka")
THREE = str(Path(__file__).parents[3] / "examples" / "three-sites.toml")


def test_the_commands_are_those_of_the_program() -> None:
    text = json.dumps(commands(), indent=1, ensure_ascii=False) + "\n"
    if os.environ.get("UPDATE_GOLDEN"):
        COMMANDS.write_text(text, encoding="utf-8")
    assert COMMANDS.read_text(encoding="utf-8") == text


@pytest.mark.parametrize(
    ("line", "found"),
    [
        ("res", {"restore"}),
        ("--help-", {"--help-all"}),
        ("restore tuchanka2", {"tuchanka2a", "tuchanka2b"}),
        ("restore tuchanka2a --dry", {"--dry-run"}),
        ("test tuchanka1 tuchanka", {"tuchanka1", "tuchanka2", "tuchanka4"}),
        ("test --fault power-o", {"power-off"}),
        ("test --fault power-off tuchanka2", {"tuchanka2"}),
        ("test --target primary --fault split", {"split-sites"}),
        ("move cut krogan4", {"krogan4"}),
        ("move start krogan2 --to krogan4", {"krogan4"}),
        ("fault inject power-off d", {"dc1", "dc2", "dc3"}),
        ("upgrade krogan2 --method l", {"logical", "link"}),
        ("maintenance o", {"on", "off"}),
        (f"--topology {THREE} cluster stop ", {"tuchanka3"}),
        (f"restore --topology {THREE} tuchanka3", {"tuchanka3a", "tuchanka3b", "tuchanka3c"}),
        ("render ", set()),
        ("restore tuchanka2a tuchanka2b x ", set()),
    ],
)
def test_what_can_come_next(line: str, found: set[str]) -> None:
    assert {*candidates(line.split(" "))} == found


def test_descriptions_are_not_cut_inside_a_phrase() -> None:
    assert candidates(["restore"])["restore"].endswith("(alias: rejoin)")
    assert candidates(["serve", "--url"])["--url"].endswith("e.g. of a proxy")


def test_names_come_from_the_default_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("TUCHANKA_TOPOLOGY")
    Path("my.toml").write_text("[clusters.prod.instances.shop]\n")
    assert {*candidates(["switchover", ""])} == {"shop"}
    assert "shop" not in candidates(["--lab", str(tmp_path), "switchover", ""])
    Path("my.toml").write_text("[clusters")
    assert candidates(["switchover", ""]) == {}
    monkeypatch.setenv("TUCHANKA_TOPOLOGY", THREE)
    assert {*candidates(["cluster", "stop", ""])} == {"tuchanka3"}


ASK = {
    "bash": """source <("$0" completion bash); COMP_WORDS=("$0" restore tuchanka2); COMP_CWORD=2
        _tuchanka "$0"; printf '%s\\n' "${COMPREPLY[@]}" """,
    "fish": """$argv[1] completion fish | source; complete -C "$argv[1] restore tuchanka2" """,
}


@pytest.mark.slow
@pytest.mark.parametrize("shell", ASK)
def test_a_real_shell_completes_the_names_of_nodes(shell: str) -> None:
    if shutil.which(shell) is None:
        pytest.skip(f"no {shell} here")
    done = subprocess.run([shell, "-c", ASK[shell], str(PROGRAM)], capture_output=True, text=True, check=True)
    assert [line.split()[0] for line in done.stdout.splitlines()] == ["tuchanka2a", "tuchanka2b"]
