"""The commands of the tutorial, and the first ones of test.md, typed in order. Each test leaves a transcript.txt."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.long.lane import make_lab_folder
from tests.real.first_hour import Reader
from tests.real.lab import PROGRAM, UP_S
from tests.real.leftovers import leftovers
from tests.real.network import confine
from tests.real.runbooks import read_section
from tuchanka.cluster.deployment.folder import DEFAULT_ROOT

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long, pytest.mark.alone]

LAB = DEFAULT_ROOT / "pair"
HOSTS = "127.0.0.1 localhost pg1\n127.0.0.2 pg2\n127.0.0.3 pg3\n"
MY_LOOP = """
while sleep 0.1; do
    if timeout -s KILL 3 psql -Xq "$DATABASE_URL" -c 'insert into t select'
    then echo ok; else echo fail; fi
done
"""


def write_script(file: Path, text: str) -> None:
    file.parent.mkdir(exist_ok=True)
    file.write_text(f"#!/bin/sh\n{text}\n")
    file.chmod(0o755)


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """A clone whose scripts use the tests' own virtual environment; root needs no sudo."""
    shutil.copytree(ROOT / "scripts", tmp_path / "scripts")
    with (tmp_path / "scripts/lib/venv.sh").open("a") as library:
        library.write("make_venv() { :; }\n")
    for name, target in {".venv": sys.prefix, "src": ROOT / "src", "examples": ROOT / "examples"}.items():
        (tmp_path / name).symlink_to(target)
    write_script(tmp_path / "bin/sudo", 'exec "$@"')
    return tmp_path


@pytest.fixture
def reader(clone: Path) -> Iterator[Reader]:
    """At a computer without a network and without other labs, on which pg1 to pg3 are loopback addresses."""
    if os.geteuid() != 0 or LAB.exists():
        pytest.skip(f"needs root, and a host without the lab {LAB}")
    subprocess.run([PROGRAM, "--topology", ROOT / "examples/pair.toml", "image"], check=True, timeout=UP_S)
    (clone / "hosts").write_text(HOSTS)
    labs = make_lab_folder()
    hold = f"mount --bind {labs} {DEFAULT_ROOT}; mount --bind hosts /etc/hosts; echo; exec cat"
    argv = confine(None, "unshare", "--mount", "--propagation=slave", "sh", "-ec", hold)
    with subprocess.Popen(argv, cwd=clone, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout
        assert holder.stdout.readline()
        enter = ["nsenter", f"--target={holder.pid}", "--net", "--mount", "--wd"]
        reader = Reader([*enter, "env", f"PATH={clone}/bin:{os.environ['PATH']}", "bash", "-c"], clone)
        yield reader
        (clone / "transcript.txt").write_text("".join(reader.seen))
        if (labs / LAB.name).exists():
            subprocess.run([*enter, PROGRAM, "--lab", LAB, "destroy", "--yes"], check=True, timeout=UP_S)
    labs.rmdir()
    assert leftovers(LAB) == []


@pytest.fixture
def own_cluster(reader: Reader) -> Iterator[None]:
    """The reader's existing primary and standbys, for ``measure`` and ``ready``."""
    with reader.open(f"runuser -u postgres -- sh -c \"$(cat '{ROOT}/tests/real/own_cluster.sh')\"") as terminal:
        terminal.expect("all servers run")
        yield
        terminal.sendline()
        terminal.read()


def test_the_tutorial(reader: Reader):
    reader.follow((ROOT / "docs/tutorial.md").read_text(encoding="utf-8"))
    assert "healthy again" in reader.find_output("scripts/demo")
    assert "krogan2 is synchronous" in reader.find_output(" status")
    assert "is the new primary" in reader.find_output(" explain")
    assert "alone" in reader.find_output(" alarms")
    assert "| 192.168.88.103" in reader.find_output("port=15432")
    assert "written alone" in reader.find_output("table notes")
    assert reader.run(f"test -e {LAB}")[0] == 1


@pytest.mark.usefixtures("own_cluster")
def test_the_commands_for_any_postgresql(reader: Reader, clone: Path, installed: Path):
    """The fixture ``installed`` does what pipx does."""
    (clone / "bin/tuchanka").symlink_to(installed / "bin/tuchanka")
    write_script(clone / "migrate", "psql -X \"$DATABASE_URL\" -c 'create table t ()'")
    write_script(clone / "my-loop", MY_LOOP)
    for heading in ("Test your application", "Measure any PostgreSQL", "Check that the standbys are ready"):
        reader.follow(f"{heading}\n{read_section('test.md', heading)}")
    assert "PASS" in reader.find_output("my-loop")
    assert "was acknowledged" in reader.find_output(" measure ")
    assert "pg3" in reader.find_output(" ready ")
