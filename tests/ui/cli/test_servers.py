"""Commands with a topology of servers that nobody can reach."""

import shutil
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.docs.commands import COMMANDS
from tests.ui.cli.conftest import Tuchanka
from tuchanka.api.opening import ADOPTED, DEPLOYED, MANAGED

TOPOLOGY = """
name = "prod"
provider = "servers"
ssh.config = "ssh_config"
sites.a = {}
[clusters.prod]
nodes.pg1 = { address = "127.0.0.2", site = "a" }
nodes.pg2 = { address = "127.0.0.3", site = "a" }
instances.shop = { port = 5432, home = "pg1" }
instances.books = { port = 5433, home = "pg1" }
"""
TO_DEPLOY = (ROOT / "tests/servers.toml").read_text().replace("[network]", 'ssh.config = "ssh_config"\n[network]')
WITHOUT_MACHINES = {"adopt", "init", "try", "report", "completion", "anomalies"}
WORDS = {"maintenance": ["on", "prod"], "fault inject": ["power-off", "pg1"], "roles certificate": ["app"]}
needs_ssh = pytest.mark.skipif(not shutil.which("ssh"), reason="no ssh here")


def command_line(name: str) -> list[str]:
    needed = [parameter for parameter in COMMANDS[name].params if parameter.required]
    words = [word for parameter in needed for word in (*(o for o in parameter.opts[:1] if o[0] == "-"), "18")]
    return [*name.split(), *WORDS.get(name, words)]


def refusal_of(command: str) -> str:
    if command in MANAGED:
        return "add managed = true"
    return "not supported on an adopted cluster" if command in DEPLOYED else "needs a lab"


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "ssh_config").write_text("ProxyCommand false\n")
    (tmp_path / "my.toml").write_text(TOPOLOGY)
    return tmp_path / "my.toml"


@pytest.mark.parametrize("name", sorted(set(COMMANDS) - ADOPTED - WITHOUT_MACHINES))
def test_what_needs_a_lab_says_so_and_makes_nothing(tuchanka: Tuchanka, file: Path, name: str) -> None:
    tuchanka("--topology", file, *command_line(name)).refused(3, refusal_of(name.split(maxsplit=1)[0]))
    assert {path.name for path in file.parent.iterdir()} == {"my.toml", "ssh_config"}


@pytest.mark.parametrize("name", sorted(set(COMMANDS) - WITHOUT_MACHINES))
def test_no_command_gets_far_with_servers_to_deploy_that_nobody_reaches(
    tuchanka: Tuchanka, file: Path, name: str
) -> None:
    if name in {"mon", "serve", "metrics", "measure", "ready"} or not shutil.which("ssh"):
        pytest.skip("it would go on trying")
    file.write_text(TO_DEPLOY)
    done = tuchanka("--topology", file, *command_line(name))
    assert "Traceback" not in done.err
    assert ("needs a lab" in done.err) == (name.split(maxsplit=1)[0] not in DEPLOYED), done.err


@needs_ssh
@pytest.mark.parametrize("command", ["status", "check"])
def test_servers_that_cannot_be_reached_are_a_finding(tuchanka: Tuchanka, file: Path, command: str) -> None:
    done = tuchanka("--topology", file, command, "--json")
    assert (done.status, done.err) == (1, "")
    assert "pg1: can't be reached by SSH" in done.out


@needs_ssh
def test_adopt_prints_nothing_without_a_cluster(tuchanka: Tuchanka, file: Path) -> None:
    config = file.with_name("ssh_config")
    tuchanka("adopt", "--ssh-config", config, "pg1").refused(3, "pg1: can't be reached", f"ssh -F {config} pg1")
    tuchanka("adopt", "--ssh-config", config, "pg1:22").refused(2, "is not a valid host name")
    tuchanka("adopt", "--ssh-config", "gone", "pg1").refused(2, "gone: can't be read")


def test_the_file_alone_needs_no_server_and_no_vip(tuchanka: Tuchanka, file: Path) -> None:
    checked = tuchanka("--topology", file, "check", "--offline", "--json").out
    assert checked.count('"error"') == 1
    assert "resets the other" in checked
    assert '"predicted_s": null' in tuchanka("--topology", file, "timing", "--json").out
    assert "0.0.0.0" not in tuchanka("--topology", file, "diagram").out  # noqa: S104


def test_bad_words_are_refused_before_anything_is_asked(tuchanka: Tuchanka, file: Path) -> None:
    tuchanka("--topology", file, "ready").refused(2, "has the instances shop, books")
    tuchanka("--topology", file, "explain", "--since", "lately").refused(2, "is not a valid time")
