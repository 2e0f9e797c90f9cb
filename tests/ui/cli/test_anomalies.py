"""``tuchanka anomalies`` as people and programs call it."""

import json
import subprocess

from tests.measure.analysis.transactions.played import operations
from tests.measure.session.replicated import PROGRAM


def anomalies(*options: str) -> subprocess.CompletedProcess[str]:
    history = operations("ok x: y+1; ok y: x+1", "ok x:1 y:1")
    lines = "".join(json.dumps(operation | {"server": "[/pg]\x1b[2J"}) + "\n" for operation in history)
    command = [str(PROGRAM), "anomalies", "/dev/stdin", *options]
    return subprocess.run(command, input=lines, capture_output=True, text=True, check=False)


def test_an_anomaly_fits_a_terminal_and_names_stay_text():
    done = anomalies()
    assert (done.returncode, done.stderr) == (1, "")
    assert "write skew" in done.stdout
    assert r"[/pg]\x1b[2J" in done.stdout
    assert max(map(len, done.stdout.splitlines())) <= 80


def test_programs_get_the_verdict_of_the_model():
    done = anomalies("--model", "snapshot-isolation", "--json")
    found = json.loads(done.stdout)
    assert (done.returncode, found["valid"], found["anomalies"]) == (0, True, [])
