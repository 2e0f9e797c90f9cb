"""Labs for the tests on real machines. One is shared; who disturbs it has it repaired afterwards."""

import os
import signal
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.real.host import HostNetwork
from tests.real.lab import ProcessWatch, RealLab, new_lab


@dataclass
class Watched:
    """What was seen of the host before and while the shared lab came up."""

    processes: ProcessWatch
    network: HostNetwork


@dataclass
class Trial:
    """A trial that has been run: its folder, which node was primary before, and the lab's state afterwards."""

    folder: Path
    primary: str
    processes: ProcessWatch
    output: str
    state: dict[str, Any]


@pytest.fixture(scope="session", autouse=True)
def end_in_good_order() -> Iterator[None]:
    """Let SIGTERM end the tests as Ctrl-C does: with labs destroyed."""
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    yield
    signal.signal(signal.SIGTERM, before)


@pytest.fixture(scope="session")
def watched() -> Watched:
    if os.geteuid() != 0:
        pytest.skip("real machines need root")
    return Watched(ProcessWatch(), HostNetwork.now())


@pytest.fixture(scope="session")
def lab(watched: Watched) -> Iterator[RealLab]:
    """The shared lab, healthy. A test that changes anything asks for ``disturbed`` instead.

    The lab has the built-in topology, because its tests concern that topology, the lab itself, or repairs by
    command, which an automatic rejoin would forestall. Every other test takes ``pairs.RECOMMENDED``.
    """
    with new_lab() as made:
        with watched.processes:
            made.up()
        yield made


@pytest.fixture
def disturbed(lab: RealLab) -> Iterator[RealLab]:
    """The shared lab, for a test that changes it."""
    yield lab
    lab.repair()


@pytest.fixture(scope="session")
def trial(lab: RealLab, installed: Path, tmp_path_factory: pytest.TempPathFactory) -> Trial:
    """A power loss of the primary, measured by ``demo`` as those run it who have no checkout."""
    folder = tmp_path_factory.mktemp("reports") / "primary"
    primary = lab.primary
    with ProcessWatch() as processes:
        done = RealLab(lab.folder, installed / "bin/tuchanka").run("demo", "--out", str(folder))
    return Trial(folder, primary, processes, done.stdout, lab.state())
