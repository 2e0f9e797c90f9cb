"""The commands that only read: anyone may run them, and they leave nothing behind but what they were asked for."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.measure.analysis.forged import power_loss
from tests.measure.analysis.transactions.played import operations
from tests.ui.cli.conftest import Tuchanka, everything
from tuchanka.base.errors import Problem
from tuchanka.machines.providers.host import HostCheck
from tuchanka.measure.events.history import to_json
from tuchanka.topology.examples import locate_example
from tuchanka.topology.load import default_text, load
from tuchanka.trials.faults.catalogue import CATALOGUE

pytestmark = pytest.mark.usefixtures("nobody")

SLOW_FENCING = "stonith_watchdog_timeout_ms = 3000"


def edited(folder: Path, old: str, new: str) -> Path:
    """The built-in topology with one thing changed."""
    assert old in default_text()
    file = folder / "my.toml"
    file.write_text(default_text().replace(old, new, 1))
    return file


@pytest.fixture
def measured(tmp_path: Path) -> Path:
    """The folder of a run, with nothing but its history."""
    folder = tmp_path / "run"
    folder.mkdir()
    (folder / "history.jsonl").write_text("".join(f"{to_json(event)}\n" for event in power_loss()))
    return folder


def test_topology_prints_what_it_would_read(tuchanka: Tuchanka, tmp_path: Path, lab: Path):
    outcome = tuchanka("topology", "--example", "built-in")
    assert (outcome.status, outcome.out, outcome.err) == (0, default_text(), "")
    file = tmp_path / "again.toml"
    file.write_text(outcome.out)
    assert tuchanka("topology", "--topology", file).out == default_text()
    assert json.loads(tuchanka("topology", "--json").out)["name"] == "pair"
    assert not lab.exists()


def test_check_finds_no_error_in_the_default(tuchanka: Tuchanka):
    outcome = tuchanka("check")
    assert (outcome.status, outcome.err) == (0, "")
    assert "0 errors" in outcome.out
    found = json.loads(tuchanka("check", "--json").out)
    assert {finding["severity"] for finding in found} == {"warning"}


def test_check_counts_one_as_one(tuchanka: Tuchanka):
    example = Path(__file__).parents[3] / "examples" / "stock.toml"
    assert tuchanka("check", "--topology", example).out.endswith(f"{example}: 0 errors, 1 warning\n")


def test_check_names_file_key_what_and_instead(tuchanka: Tuchanka, tmp_path: Path):
    file = edited(tmp_path, "[timing]\n", f"[timing]\n{SLOW_FENCING}\n")
    outcome = tuchanka("check", "--topology", file)
    assert (outcome.status, outcome.err) == (1, "")
    line = next(line for line in outcome.out.splitlines() if line.startswith("error:"))
    assert str(file) in line
    assert "timing.stonith_watchdog_timeout_ms" in line
    as_json = tuchanka("check", "--topology", file, "--json")
    assert as_json.status == 1
    errors = [one for one in json.loads(as_json.out) if one["severity"] == "error"]
    assert errors[0]["key"] == "timing.stonith_watchdog_timeout_ms"
    assert all(one[part] for one in errors for part in ("file", "key", "what", "instead"))


def test_check_tells_programs_about_a_file_without_a_meaning_too(tuchanka: Tuchanka, tmp_path: Path):
    file = edited(tmp_path, 'provider = "nspawn"', "provider = 3")
    outcome = tuchanka("check", "--topology", file, "--format", "github")
    assert outcome.status == 1
    assert outcome.out.startswith(f"::error file={file},line=")
    assert ",title=provider::" in outcome.out
    (run,) = json.loads(tuchanka("check", "--topology", file, "--format", "sarif").out)["runs"]
    assert [one["level"] for one in run["results"]] == ["error"]


def test_check_refuses_settings_that_weaken_what_is_promised_unless_they_are_accepted(
    tuchanka: Tuchanka, tmp_path: Path
):
    weak = 'synchronous_commit = "local"'
    outcome = tuchanka("check", "--topology", edited(tmp_path, '# shared_buffers = "256MB"', weak))
    assert (outcome.status, outcome.err) == (1, "")
    assert "a failover can lose that commit (synchronous_commit = local)" in " ".join(outcome.out.split())
    table = "[clusters.tuchanka4.instances.krogan4]\n"
    text = (tmp_path / "my.toml").read_text().replace(table, f'{table}accept = ["synchronous_commit"]\n')
    (tmp_path / "my.toml").write_text(text)
    assert tuchanka("check", "--topology", tmp_path / "my.toml").status == 0


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (
            '\nprofile = "fast"',
            '\nprofile = "hasty"',
            "profile: there is no timing profile called 'hasty'; choose from:",
        ),
        ("# token_ms = 400", "tokn_ms = 400", "timing.tokn_ms: there is no such timeout; did you mean token_ms?"),
    ],
)
@pytest.mark.parametrize("words", [["check"], ["timing"], ["topology"], ["topology", "--diff"], ["diagram"]])
def test_every_command_refuses_what_the_stack_does_not_know(
    tuchanka: Tuchanka, tmp_path: Path, words: list[str], old: str, new: str, expected: str
):
    tuchanka("--topology", edited(tmp_path, old, new), *words).refused(2, expected)


def test_timing(tuchanka: Tuchanka, tmp_path: Path):
    outcome = tuchanka("timing")
    assert (outcome.status, outcome.err) == (0, "")
    assert "safety margin" in outcome.out
    printed = json.loads(tuchanka("timing", "--json").out)
    assert printed["timing"]["token_ms"] > 0
    assert printed["predicted_s"] == pytest.approx(sum(printed["predicted"]["power-off"].values()))
    # The default's clusters share their timing; each can be asked by its name.
    assert printed["clusters"]["tuchanka4"] | {"clusters": printed["clusters"]} == printed
    assert sum(printed["stock"]["freeze-postgres"].values()) > 4 * sum(
        printed["predicted"]["freeze-postgres"].values()
    )
    assert "stock" in tuchanka("timing", "--all").out
    broken = tuchanka("timing", "--topology", edited(tmp_path, "[timing]\n", f"[timing]\n{SLOW_FENCING}\n"))
    assert (broken.status, broken.err) == (1, "")
    assert " is broken: " in broken.out.splitlines()[0]


@pytest.mark.parametrize("example", ["servers", "patroni"])
def test_timing_leads_with_the_outage_and_fits_a_screen(tuchanka: Tuchanka, example: str):
    words = ("timing", "--topology", locate_example(example))
    short = tuchanka(*words).out.splitlines()
    seconds = json.loads(tuchanka(*words, "--json").out)["predicted_s"]
    assert short[1].strip() == f"{seconds:.1f} s  the primary's server loses power"
    assert sum(len(line) // 80 + 1 for line in short) < 24
    assert tuchanka(*words, "--all").out.splitlines()[: len(short) - 1] == short[:-1]


def test_render(tuchanka: Tuchanka, tmp_path: Path):
    new = tmp_path / "deep" / "new"
    assert tuchanka("render", new).status == 0
    files = {name for name, content in everything(new).items() if content is not None}
    assert {"nodes/tuchanka2a/etc/corosync/corosync.conf", "pcs/tuchanka2/01-krogan2.sh"} <= files
    assert os.access(new / "pcs/tuchanka2/01-krogan2.sh", os.X_OK)
    (tmp_path / "empty").mkdir()
    assert set(json.loads(tuchanka("render", tmp_path / "empty", "--json").out)) == files
    before = everything(new)
    tuchanka("render", new).refused(2, str(new), code="directory-not-empty")
    assert everything(new) == before


def test_render_into_what_is_no_folder(tuchanka: Tuchanka, tmp_path: Path):
    file = tmp_path / "file"
    file.write_text("mine")
    tuchanka("render", file).refused(2, str(file), code="directory-not-empty")
    tuchanka("render", file / "below").refused(2, str(file), code="file-unwritable")
    assert everything(tmp_path) == {"file": b"mine"}


def test_doctor_leads_with_what_is_missing(tuchanka: Tuchanka, monkeypatch: pytest.MonkeyPatch):
    checks = [HostCheck("ssh", True, "there", "logins", ""), HostCheck("ip", False, "no", "networks", "install it")]
    monkeypatch.setattr("tuchanka.ui.cli.inspect.examine", lambda _: checks)
    verdict, _, first = tuchanka("doctor").out.splitlines()
    assert (verdict, first.split()[:2]) == ("for labs, this host lacks: ip", ["lacks", "ip"])
    checks.pop()
    assert tuchanka("doctor").out.startswith("this host has all that labs need")


def test_check_shows_errors_before_warnings(tuchanka: Tuchanka, monkeypatch: pytest.MonkeyPatch):
    problems = (Problem("a", "is risky", "", severity="warning"), Problem("b", "is wrong", ""))
    monkeypatch.setattr("tuchanka.ui.cli.inspect.check_topology", lambda _: problems)
    assert [line.split(":")[0] for line in tuchanka("check").out.splitlines()[:2]] == ["error", "warning"]


def test_fault_list(tuchanka: Tuchanka):
    listed = tuchanka("fault", "list").out
    assert all(name in listed for name in CATALOGUE)
    assert [one["name"] for one in json.loads(tuchanka("fault", "list", "--json").out)] == list(CATALOGUE)


def test_hosts(tuchanka: Tuchanka, tmp_path: Path):
    shown = tuchanka("hosts").out
    for machine in load(None).machines:
        assert f"{machine.address} {machine.name}.tuchanka {machine.name}\n" in shown
    file = edited(tmp_path, 'domain = "tuchanka"', 'domain = "example"')
    assert "tuchanka2a.example" in tuchanka("hosts", "--topology", file).out


def test_report(tuchanka: Tuchanka, measured: Path):
    outcome = tuchanka("report", measured)
    assert (outcome.status, outcome.err) == (0, "")
    assert set(everything(measured)) == {
        *("history.jsonl", "summary.json", "summary.md", "report.html", "junit.xml", "metrics.txt"),
        *("traces", "traces/trial-1.json", "traces/trial-1.otlp.json"),
    }
    assert json.loads(tuchanka("report", measured, "--json").out) == json.loads(
        (measured / "summary.json").read_text()
    )


@pytest.mark.slow
def test_several_runs_are_merged_or_compared(tuchanka: Tuchanka, measured: Path, tmp_path: Path):
    other = tmp_path / "other"
    other.mkdir()
    (other / "history.jsonl").write_bytes((measured / "history.jsonl").read_bytes())
    merged = tuchanka("report", measured, other, "--out", tmp_path / "merged", "--json")
    assert (merged.status, merged.err) == (0, "")
    assert [trial["run"] for trial in json.loads(merged.out)["trials"]] == ["run", "other"]
    compared = tuchanka("report", "--compare", measured, other, "--out", tmp_path / "compared")
    assert (compared.status, compared.err) == (0, "")
    assert "not enough trials" in compared.out
    assert set(everything(measured)) == set(everything(other)) == {"history.jsonl"}
    others = tmp_path / "others.toml"
    others.write_text("[[systems]]\nname = 'Another'\nfaults = { power-off = 30 }\n")
    beside = tuchanka("report", measured, other, "--other-systems", others, "--out", tmp_path / "beside")
    assert beside.status == merged.status
    assert "Another" in (tmp_path / "beside" / "report.html").read_text()
    others.write_text("[[systems]]\nname = 3\n")
    tuchanka("report", measured, "--other-systems", others).refused(2, str(others), "name should be a text")
    tuchanka("report", measured, "--other-systems", tmp_path / "missing").refused(2, "can't be read")
    tuchanka("report", "--compare", measured).refused(2, "two runs")
    tuchanka("report", measured, other, "--out", tmp_path / "merged").refused(2, "not an empty directory")
    tuchanka("report", measured, measured).refused(2, "given twice")


def test_report_of_a_run_that_was_killed_is_a_failed_trial(tuchanka: Tuchanka, measured: Path):
    history = measured / "history.jsonl"
    history.write_text(history.read_text()[:20_000])
    outcome = tuchanka("report", measured, "--json")
    assert (outcome.status, outcome.err) == (1, "")
    assert [trial["recovered"] for trial in json.loads(outcome.out)["trials"]] == [False]


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b"", "contains no trial"),
        (b'{"a": 1}\n', "history.jsonl:1"),
        (b"not JSON\n", "history.jsonl:1"),
        (b"\xff\xfe\n", "UTF-8"),
        (b'{"kind":"clock","t":1,"wall":2}\n{"kind":"wri\n', "history.jsonl:2"),
        (b"[]\n", "history.jsonl:1"),
        (b'{"kind":"clock","t":1,"wall":2}\n', "contains no trial"),
    ],
)
def test_report_of_something_else(tuchanka: Tuchanka, tmp_path: Path, content: bytes, words: str):
    (tmp_path / "history.jsonl").write_bytes(content)
    tuchanka("report", tmp_path).refused(2, str(tmp_path), words)
    assert everything(tmp_path) == {"history.jsonl": content}


def test_report_without_a_history(tuchanka: Tuchanka, tmp_path: Path):
    tuchanka("report", tmp_path / "missing").refused(2, str(tmp_path / "missing"), code="file-unreadable")
    tuchanka("report", tmp_path).refused(2, "history.jsonl", code="file-unreadable")
    (tmp_path / "history.jsonl").mkdir()
    tuchanka("report", tmp_path).refused(2, "history.jsonl", code="file-unreadable")


@pytest.mark.parametrize("command", [["check"], ["timing"], ["topology"], ["render", "new"], ["hosts"]])
@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("domain =", "dominion =", "dominion"),
        ("port = 5433", 'port = "5433"', "port"),
        ('subnet = "192.168.89.0/24"', 'subnet = "192.168.89.0/33"', "network.subnet"),
        ('name = "tuchanka"', "name = ", "TOML"),
    ],
)
def test_a_topology_that_is_wrong(
    tuchanka: Tuchanka,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    command: list[str],
    old: str,
    new: str,
    words: str,
):
    monkeypatch.chdir(tmp_path)
    file = edited(tmp_path, old, new)
    tuchanka(*command, "--topology", file).refused(2, str(file), words)
    assert set(everything(tmp_path)) == {"my.toml"}


@pytest.mark.parametrize("command", ["check", "timing", "topology", "up", "status"])
def test_a_topology_that_is_not_there(tuchanka: Tuchanka, tmp_path: Path, command: str):
    outcome = tuchanka(command, "--topology", tmp_path / "missing.toml")
    if command != "status":  # that asks for root first
        outcome.refused(2, "missing.toml", "can't be read")
        tuchanka(command, "--topology", tmp_path).refused(2, str(tmp_path), "directory")
    assert everything(tmp_path) == {}


@pytest.mark.slow
def test_as_another_user():
    """For real, where this user may become another one who can read the program."""
    become = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"] if os.getuid() == 0 else []
    program = [*become, sys.executable, "-c", "import sys; from tuchanka.cli.entry import main; sys.exit(main())"]
    lab = Path("/nonexistent/lab")  # below a folder that anyone may look into
    if subprocess.run([*program, "--version"], capture_output=True, check=False).returncode != 0:
        pytest.skip("an ordinary user can't read this interpreter")
    for command, status in ((["check"], 0), (["up"], 3), (["status"], 3)):
        done = subprocess.run([*program, "--lab", str(lab), *command], capture_output=True, text=True, check=False)
        assert done.returncode == status, done
        assert done.stderr.count("\n") == (status == 3)
    assert not lab.exists()


@pytest.mark.parametrize(
    ("old", "new", "said"),
    [
        (
            'provider = "nspawn"',
            'provider = "docker"',
            "provider: there is no provider 'docker'; choose from: nspawn, libvirt",
        ),
        (
            "postgresql = 17",
            "postgresql = 16",
            "postgresql: PostgreSQL 16 is not available for the machines' image; use 15 or 17",
        ),
        ('name = "witness"', f'name = "{"w" * 40}"', "witness.name: the machine's socket paths would exceed"),
    ],
)
def test_check_says_what_the_provider_can_not_do(tuchanka: Tuchanka, tmp_path: Path, old: str, new: str, said: str):
    outcome = tuchanka("check", "--topology", edited(tmp_path, old, new))
    assert (outcome.status, outcome.err) == (1, "")
    assert f"error: {tmp_path / 'my.toml'}: {said}" in " ".join(outcome.out.split())
    assert ": 1 error, " in outcome.out


def test_anomalies_judges_each_history_and_says_who_shows_it(tuchanka: Tuchanka, tmp_path: Path):
    good, bad = tmp_path / "good.jsonl", tmp_path / "bad.jsonl"
    good.write_text("".join(f"{json.dumps(one)}\n" for one in operations("ok x+1", "ok x:1")))
    bad.write_text("".join(f"{json.dumps(one)}\n" for one in operations("ok x: x+1; ok x: x+2", "ok x:1,2")))
    outcome = tuchanka("anomalies", good)
    assert (outcome.status, outcome.err) == (0, "")
    assert "2 transactions, strict-serializable holds" in outcome.out
    outcome = tuchanka("anomalies", bad, "--model", "snapshot-isolation")
    assert outcome.status == 1
    said = " ".join(outcome.out.split())
    assert "without seeing each other's change (lost-update) 1. session 0: read list x: empty, appended 1" in said
    outcome = tuchanka("anomalies", good, bad, "--json")
    first, second = map(json.loads, outcome.out.splitlines())
    assert (outcome.status, first["valid"], first["anomalies"], second["valid"]) == (1, True, [], False)
    assert "lost-update" in second["anomalies"]
    assert second["found"][0]["transactions"][0]["value"]
    outcome = tuchanka("anomalies", good, "--model", "acid")
    assert (outcome.status, outcome.out) == (2, "")
    assert "choose from: read-uncommitted" in outcome.err
