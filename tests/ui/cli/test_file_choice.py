"""Which topology file or lab a command takes if it names none, and which options its advice repeats."""

import json
import os
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.docs.commands import COMMANDS
from tests.ui.cli.conftest import Outcome, Tuchanka, entry
from tests.ui.cli.test_lab_choice import Terminal, make_lab
from tuchanka import api
from tuchanka.cluster.deployment import folder
from tuchanka.topology.edit import set_key
from tuchanka.topology.examples import locate_example
from tuchanka.ui.cli import adopted, lab_choice
from tuchanka.ui.cli.context import TerminalFrontend
from tuchanka.ui.cli.file_choice import READING, choose_deployment, is_implied
from tuchanka.ui.cli.options import Globals, deployment_options

pytestmark = pytest.mark.usefixtures("fake", "tuchanka")
VARIABLE, MY = "TUCHANKA_TOPOLOGY", Path("my.toml")
SERVERS = locate_example("servers").read_text() + '\n[ssh]\nconfig = "ssh_config"\n'


@pytest.fixture(autouse=True)
def labs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Work beside a my.toml of servers that ssh never contacts; return the directory of this host's labs."""
    for module in (folder, lab_choice):
        monkeypatch.setattr(module, "DEFAULT_ROOT", tmp_path / "labs")
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv(VARIABLE)
    Path("ssh_config").write_text("ProxyCommand false\n")
    MY.write_text(SERVERS)
    return tmp_path / "labs"


@pytest.fixture
def plain(capsys: pytest.CaptureFixture[str]) -> Tuchanka:
    return lambda *words: Outcome(entry.main([*map(str, words)]), *capsys.readouterr())


def choose(command: str, **options: object) -> Globals:
    call = Globals(command=command.split(maxsplit=1)[0], is_implied=is_implied)
    call.frontend = TerminalFrontend(yes=False, call=call)
    choose_deployment(call, command, options)
    return call


def write_other() -> Path:
    Path("other.toml").write_text(SERVERS.replace("10.77.0.101", "10.77.0.201"))
    return Path("other.toml")


def test_the_option_precedes_the_variable_which_precedes_the_local_file(
    plain: Tuchanka, monkeypatch: pytest.MonkeyPatch
):
    assert plain("topology") == Outcome(0, SERVERS, "")
    monkeypatch.setenv(VARIABLE, str(write_other()))
    assert "10.77.0.201" in plain("uri", "shop").out
    assert "10.77.0.101" in plain("uri", "shop", "--topology", MY).out


def test_a_named_lab_and_an_empty_variable_take_no_file(plain: Tuchanka, labs: Path, monkeypatch: pytest.MonkeyPatch):
    assert plain("uri", "krogan2", "--lab", make_lab(labs / "pair")).status == 0
    monkeypatch.setenv(VARIABLE, "")
    assert choose("switchover").lab == labs / "pair"


def test_the_api_takes_no_default_file(labs: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv(VARIABLE, str(MY))
    with pytest.raises(api.TuchankaError, match=f"{labs}/tuchanka: there is no lab"):
        api.open_deployment().status()


@pytest.mark.parametrize("variable", [None, "my.toml"])
def test_topology_can_be_redirected_to_the_default_file(
    plain: Tuchanka, monkeypatch: pytest.MonkeyPatch, variable: str | None
):
    MY.write_text("")
    if variable:
        monkeypatch.setenv(VARIABLE, variable)
    assert plain("topology").out == locate_example("pair").read_text()


def test_a_wrong_variable_is_an_error(plain: Tuchanka, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv(VARIABLE, "gone.toml")
    plain("status").refused(2, VARIABLE, "gone.toml")


def test_without_file_and_lab_the_error_names_both_ways(plain: Tuchanka):
    MY.unlink()
    plain("status").refused(3, "there is no lab", "my.toml", VARIABLE)


@pytest.mark.parametrize("text", [SERVERS, "not TOML"], ids=["servers", "invalid"])
@pytest.mark.parametrize(
    "command", ["apply", "up", "switchover shop", "psql shop", "archive backup shop", "watchdog --measure pg1"]
)
def test_a_change_is_refused_if_a_lab_could_be_meant(plain: Tuchanka, labs: Path, command: str, text: str):
    MY.write_text(text)
    lab = make_lab(labs / "pair")
    outcome = plain("--json", *command.split())
    error = json.loads(outcome.err.splitlines()[-1])["error"]
    assert (outcome.status, error["code"]) == (2, "ambiguous-deployment")
    for way in ("--topology my.toml", f"{VARIABLE}=my.toml", f"--lab {lab}"):
        assert way in error["hint"]


def test_a_reading_command_says_that_it_takes_the_file(plain: Tuchanka, labs: Path):
    lab = make_lab(labs / "tuchanka")
    assert plain("topology") == Outcome(0, SERVERS, f"tuchanka: using ./my.toml; for a lab, pass --lab {lab}\n")
    assert choose("apply", dry_run=True).topology == MY
    assert COMMANDS.keys() >= READING


def test_the_variable_is_not_ambiguous(labs: Path, monkeypatch: pytest.MonkeyPatch):
    make_lab(labs / "pair")
    monkeypatch.setenv(VARIABLE, str(MY))
    assert choose("apply").topology == MY


@pytest.mark.parametrize("name", ["pair", "tuchanka"])
def test_a_command_for_labs_passes_over_servers(plain: Tuchanka, labs: Path, name: str):
    plain("snapshots").refused(3, "my.toml", "needs a lab")
    lab = make_lab(labs / name)
    assert plain("snapshots").err == f"tuchanka: using the lab in {lab}\n"
    assert deployment_options(choose("power-off")) == f" --lab {lab}"


def test_the_demo_takes_no_default_file(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv(VARIABLE, str(MY))
    assert choose("demo").topology == locate_example("pair")


def test_a_file_and_its_own_lab_are_one_deployment(labs: Path, capsys: pytest.CaptureFixture[str]):
    lab = make_lab(labs / "pair")
    MY.write_text(folder.StateFolder(lab).read_topology())
    assert (choose("switchover").topology, capsys.readouterr().err) == (MY, "")
    MY.write_text(set_key(MY.read_text(), ("domain",), "example.org"))
    assert choose("apply").topology == MY
    call = choose("switchover")
    assert (call.lab, call.topology) == (lab, None)
    assert "my.toml has changes that aren't applied yet" in capsys.readouterr().err


def test_a_strangers_file_in_a_public_directory_is_not_taken(
    plain: Tuchanka, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    if MY.stat().st_uid == 0:
        os.chown(MY, 4242, -1)
    monkeypatch.delenv("SUDO_UID", raising=False)
    assert plain("topology").status == 0
    tmp_path.chmod(0o1777)
    plain("topology").refused(2, "another user", "--topology my.toml")
    plain("ready", "shop").refused(2, "another user")


@pytest.mark.parametrize(
    ("file", "environment", "has_lab", "options"),
    [
        ("my.toml", {}, False, ""),
        ("../here/my.toml", {}, False, ""),
        ("my.toml", {}, True, " --topology my.toml"),
        ("other.toml", {}, False, " --topology other.toml"),
        ("my.toml", {VARIABLE: "my.toml"}, True, ""),
        ("my.toml", {VARIABLE: "other.toml"}, False, " --topology my.toml"),
        ("other.toml", {VARIABLE: "other.toml"}, False, " --topology other.toml"),
        ("my.toml", {"SUDO_COMMAND": "/usr/bin/tuchanka status"}, False, " --topology my.toml"),
    ],
)
def test_advice_names_the_file_only_if_the_next_command_needs_it(
    labs: Path, monkeypatch: pytest.MonkeyPatch, file: str, environment: dict[str, str], has_lab: bool, options: str
):
    Path("here").mkdir()
    monkeypatch.chdir("here")
    MY.write_text(SERVERS)
    if has_lab:
        make_lab(labs / "pair")
    for name, value in environment.items():
        monkeypatch.setenv(name, value)
    assert deployment_options(Globals(topology=Path(file), is_implied=is_implied)) == options


def test_an_errors_advice_omits_the_default_file(plain: Tuchanka):
    MY.write_text(locate_example("pair").read_text())
    plain("status").refused(3, "'tuchanka up'")
    MY.rename("lab.toml")
    plain("status", "--topology", "lab.toml").refused(3, "'tuchanka up --topology lab.toml'")


def test_init_writes_the_variables_file(plain: Tuchanka, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv(VARIABLE, str(write_other()))
    plain("init", "pg1", "pg2", "qw", "--ssh-config", "ssh_config").refused(2, "other.toml: already exists")


def test_the_command_that_repeats_a_test_names_its_file(plain: Tuchanka):
    assert plain("test", "--dry-run", "--topology", write_other()).out.endswith(" --topology other.toml\n")


def test_under_sudo_the_found_file_is_named(plain: Tuchanka, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("SUDO_COMMAND", "/usr/bin/tuchanka topology")
    assert plain("topology").err == f"tuchanka: using ./my.toml; sudo does not pass {VARIABLE} on\n"


@pytest.mark.parametrize("has_terminal", [True, False])
def test_the_variables_file_survives_sudo(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], has_terminal: bool
):
    monkeypatch.setenv(VARIABLE, str(write_other()))
    monkeypatch.setattr("os.execvp", execute := Mock())
    monkeypatch.setattr("shutil.which", lambda name: name)
    monkeypatch.setattr("sys.argv", ["/bin/tuchanka", "exec", "pg1", "--", "ls"])
    monkeypatch.setattr("sys.orig_argv", ["python", "-I", *sys.argv])
    for stream in ("stdin", "stderr") if has_terminal else ():
        monkeypatch.setattr(sys, stream, Terminal())
    choose("exec").frontend.become_root("a lab")
    if has_terminal:
        words = ["-I", "/bin/tuchanka", "--topology", "other.toml", "exec", "pg1", "--", "ls"]
        execute.assert_called_once_with("sudo", ["sudo", sys.executable, *words])
    else:
        assert "add --topology other.toml" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("command", "conninfo", "host", "is_taken"),
    [
        ("measure", "shop user=app", "elsewhere", True),
        ("measure", "dbname=shop", None, False),
        ("measure", "dbname = shop", None, False),
        ("measure", "", None, False),
        ("ready", "", None, True),
        ("ready", "", "elsewhere", False),
        ("ready", "postgresql://elsewhere", None, False),
    ],
)
def test_a_connection_string_is_not_sent_to_the_default_files_servers(
    monkeypatch: pytest.MonkeyPatch, command: str, conninfo: str, host: str | None, is_taken: bool
):
    for name in ("PGHOST", "PGHOSTADDR", "PGPORT", "PGSERVICE"):
        monkeypatch.delenv(name, raising=False)
    if host:
        monkeypatch.setenv("PGHOST", host)
    call = Globals(command=command)
    with call.resources:
        context = Mock(obj=call, params={}, command_path=f"tuchanka {command}")
        assert (adopted.load_server_topology(context, conninfo) is not None) == is_taken
