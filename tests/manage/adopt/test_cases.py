"""``adopt``, and the commands that use its topology, on the clusters of ``cases``."""

import json
import os
import re
import subprocess
import sys
import tarfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.manage.adopt.imitation.case import Case, read_cases
from tests.ui.cli.conftest import Tuchanka, lab, tuchanka

__all__ = ["lab", "tuchanka"]  # fixtures

FROM_FILES = [name for name, case in read_cases().items() if case.get("from_files")]
CIB_KEYS = {"nodes", "resources", "constraints", "sections", "properties"}
OWN_NAMESPACES = ("unshare", "--mount", "--net", "--pid", "--fork", "--mount-proc", "--kill-child")


def is_covered_by_files(case: Case) -> bool:
    """Say whether only the CIB is special, and only commands that judge the written topology are checked."""
    is_offline = case.get("expect", {}).keys().isdisjoint({"adopt", "status"})
    return is_offline and case.keys.keys() - CIB_KEYS == {"from_files", "expect"}


def find_mistakes(case: Case, results: Mapping[str, Sequence[Any]]) -> Iterator[str]:
    """Compare the exit status, standard output and standard error of each command with the case."""
    _, topology, errors = results["adopt"]
    if not topology or case.get("refused"):
        if topology or not re.search(case.get("refused") or "^$", errors):
            yield f"adopt: {errors or 'is not refused'}"
        return
    for command, (status, *output) in results.items():
        expected = case.get("expect", {}).get(command, {})
        text = " ".join("".join(output).replace("\n#", " ").split())
        if status != expected.get("status", status):
            yield f"{command}: exit status {status}"
        yield from (f"{command}: lacks {words}" for words in expected.get("has", ()) if not re.search(words, text))
        for words in (*expected.get("lacks", ()), "Traceback"):
            if re.search(words, text):
                yield f"{command}: has {words}"
        if "predicted_s" in expected:
            predicted, bounds = json.loads(output[0])["predicted_s"], expected["predicted_s"]
            if not (predicted and bounds[0] <= predicted <= bounds[1] if bounds else predicted is None):
                yield f"{command}: predicts {predicted}"


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="the imitated servers need root")
@pytest.mark.parametrize("name", [name for name, case in read_cases().items() if not is_covered_by_files(case)])
def test_by_ssh(name: str, tmp_path: Path) -> None:
    command = [*OWN_NAMESPACES, sys.executable, "-m", "tests.manage.adopt.imitation", name, str(tmp_path)]
    done = subprocess.run(command, cwd=Path(__file__).parents[3], stdout=subprocess.PIPE, timeout=600, check=True)
    results = json.loads(done.stdout)
    sys.stdout.writelines(f"$ {words}\n{output}{errors}" for words, (_, output, errors) in results.items())
    assert not list(find_mistakes(read_cases()[name], results))


def write_files(case: Case, folder: Path) -> list[Path]:
    if case.is_patroni:
        texts = {f"patroni-{node}.yml": json.dumps(case.patroni_config(node)) for node in case.nodes}
    else:
        texts = {"cib.xml": case.cib, "corosync.conf": case.corosync}
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in texts.items():
        (folder / name).write_text(text)
    return [folder / name for name in texts]


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=() if number % 5 == 0 else pytest.mark.long) for number, name in enumerate(FROM_FILES)],
)
def test_from_files(name: str, tmp_path: Path, tuchanka: Tuchanka) -> None:
    case, file = read_cases()[name], tmp_path / "my.toml"
    done = {"adopt": tuchanka("adopt", "--files", *write_files(case, tmp_path))}
    for command in case.get("expect", {}).keys() - {"adopt", "status"} if file.write_text(done["adopt"].out) else ():
        done[command] = tuchanka("--topology", file, *command.split())
    results = {command: (outcome.status, outcome.out, outcome.err) for command, outcome in done.items()}
    assert not list(find_mistakes(case, results)), results


@pytest.mark.slow
def test_a_bundle_is_read_and_its_servers_are_never_contacted(tmp_path: Path, tuchanka: Tuchanka) -> None:
    older, *_ = write_files(read_cases()["vip-not-tied"], tmp_path / "report/alder")
    older.write_text(older.read_text().replace('epoch="9"', 'epoch="8"'))
    write_files(read_cases()["control"], tmp_path / "report/birch")
    with tarfile.open(tmp_path / "report.tar.bz2", "w:bz2") as bundle:
        bundle.add(tmp_path / "report", "report")
    adopted = tuchanka("adopt", "--files", tmp_path / "report.tar.bz2")
    assert (adopted.status, adopted.err) == (0, "")
    (tmp_path / "my.toml").write_text("managed = true\n" + adopted.out)
    checked = tuchanka("--topology", tmp_path / "my.toml", "check")
    assert checked.status == 0
    assert "is asynchronous" not in checked.out
    for command in ("status", "plan", "switchover db"):
        assert "made from files" in tuchanka("--topology", tmp_path / "my.toml", *command.split()).err


def test_one_patroni_file_suffices(tmp_path: Path, tuchanka: Tuchanka) -> None:
    first, *_ = write_files(read_cases()["patroni-local-password"], tmp_path)
    (tmp_path / "shown.yml").write_text("ttl: 60\nloop_wait: 10\n")
    (tmp_path / "my.toml").write_text(tuchanka("adopt", "--files", first, tmp_path / "shown.yml").out)
    assert 55 < json.loads(tuchanka("--json", "--topology", tmp_path / "my.toml", "timing").out)["predicted_s"] < 65


@pytest.mark.parametrize(
    ("name", "text", "words"),
    [
        ("cib.xml", "<cib><configuration>", "is not valid XML"),
        ("cib.xml", "<cib><configuration/></cib>", "needs its corosync.conf"),
        ("patroni.yml", "scope: {{ a }}\npassword: 'Quince", "is not valid YAML"),
        ("patroni.yml", "scope: a\npostgresql: {}", "lacks the key"),
        ("patroni.yml", "scope: a\npostgresql: [1]", "wrong type"),
        ("notes.txt", "", "no cluster"),
    ],
)
def test_a_wrong_file_is_one_line(name: str, text: str, words: str, tmp_path: Path, tuchanka: Tuchanka) -> None:
    (tmp_path / name).write_text(text)
    done = tuchanka("adopt", "--files", tmp_path / name)
    assert words in done.err
    assert "Quince" not in done.err
    assert (done.out, done.err.count("\n")) == ("", 1)
