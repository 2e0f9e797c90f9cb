"""A simulated pair with the profile ``fast``, whose invariants hold throughout a test; and a copy in real files."""

import os
import struct
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.stacks.pacemaker.pair.simulation.node import Node
from tests.stacks.pacemaker.pair.simulation.world import World
from tuchanka.node.pair.local_copy import LocalCopy
from tuchanka.node.pair.settings import PairFiles


@pytest.fixture
def world() -> Iterator[World]:
    with closing(World()) as world:
        world.start()
        world.run(0.5)
        yield world
        print(world.format_trace())  # noqa: T201 - pytest shows the events of a failed test


@pytest.fixture
def primary(world: World) -> Node:
    return world.nodes[0]


@pytest.fixture
def standby(world: World) -> Node:
    return world.nodes[1]


@pytest.fixture
def copy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> LocalCopy:
    """A stopped primary's copy without marks, in real files."""
    monkeypatch.setattr("os.geteuid", lambda: 1000)  # the files are the test's own
    monkeypatch.chdir(tmp_path)  # a socket's path has to be short
    Path("data/global").mkdir(parents=True)
    Path("data/global/pg_control").write_bytes(struct.pack("=Q8xi28xI", 7, 6, 3))
    return LocalCopy("data", PairFiles("shop", "run", "kept"))


@pytest.fixture(autouse=True)
def no_signal_to_a_group(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fail in place of signalling process 0, which stands for no server, and would hit pytest's process group."""
    kill = os.kill
    monkeypatch.setattr(os, "kill", lambda pid, number: kill(pid, number) if pid > 0 else pytest.fail("no process"))
