"""What tests aim at a lab or a bed can't reach the host's network. The commands only report their namespace."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.conftest import ROOT, run
from tests.patience import HANGS_S
from tests.real.bed import driver
from tests.real.bed.driver import Bed
from tests.real.lab import RealLab
from tuchanka.machines.providers.paths import LabPaths

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")]


@pytest.fixture
def program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    file = tmp_path / "program"
    file.write_text("#!/bin/sh\nstat --dereference --printf=%i /proc/self/ns/net\n")
    file.chmod(0o755)
    monkeypatch.setattr(driver, "PROGRAM", file)
    return file


@pytest.fixture
def bed(tmp_path: Path) -> Bed:
    return Bed(f"network-{os.getpid()}", tmp_path / "my.toml")


@contextmanager
def new_network(paths: LabPaths) -> Iterator[str]:
    run("ip", "netns", "add", paths.namespace, cwd=ROOT)
    try:
        yield str(paths.namespace_file.stat().st_ino)
    finally:
        run("ip", "netns", "delete", paths.namespace, cwd=ROOT)


def test_the_clients_of_a_bed_run_in_its_network(bed: Bed, program: Path) -> None:
    with new_network(LabPaths(bed.config.parent)) as namespace:
        assert bed.run(program).stdout == bed.tuchanka("ready").stdout == bed.tuchanka("measure").stdout == namespace
        assert bed.start(program, stdout=subprocess.PIPE).communicate(timeout=HANGS_S)[0] == namespace


def test_commands_that_use_only_ssh_get_only_a_loopback(bed: Bed, program: Path) -> None:
    program.write_text("#!/bin/sh\nip -brief link show up | cut -d ' ' -f 1\n")
    assert bed.tuchanka("status").stdout == "lo\n"


def test_the_clients_of_a_lab_run_in_its_network(tmp_path: Path, program: Path) -> None:
    lab = RealLab(tmp_path, program)
    with new_network(lab.paths) as namespace:
        started = lab.start("measure")
        assert started.end() == 0
        assert started.output == lab.run("ready").stdout == lab.inside(str(program)).stdout == namespace


def test_no_client_runs_without_its_network(bed: Bed, tmp_path: Path, program: Path) -> None:
    for done in (bed.run(program, check=False), RealLab(tmp_path, program).run("ready", status=None)):
        assert (done.returncode, done.stdout) == (1, "")
