"""A move and an upgrade that 0.3.0 has left in their cutovers are finished by this version."""

from pathlib import Path

import pytest

from tests.real.client import client, make_database
from tests.real.conftest import Watched
from tests.real.killing import after, kill_at
from tests.real.lab import CLUSTER, INSTANCE, UP_S, RealLab, new_lab, wait_for
from tests.real.test_old_labs import install
from tests.topologies import omit_weak_keys
from tuchanka.topology.load import default_text

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

HOME, BUDGET = "tuchanka2a", ("--budget", "60")
SECOND = f"""
[clusters.{CLUSTER}.instances.second]
port = 5440
postgresql = 17
home = "{HOME}"
primary_vip = {{ name = "second", address = "192.168.89.140" }}
"""


def test_an_unfinished_move_and_an_unfinished_upgrade_are_finished(watched: Watched, tmp_path: Path) -> None:
    assert watched
    file = tmp_path / "topology.toml"
    file.write_text(omit_weak_keys(default_text()).replace("\npostgresql = 17", "\npostgresql = 15") + SECOND)
    with new_lab() as lab:
        released = RealLab(lab.folder, install("68c5ec60", tmp_path))
        released.run("--topology", str(file), "up", CLUSTER, seconds=UP_S)
        make_database(lab, HOME, "select")
        with client(lab, ["192.168.89.103"]) as writes:
            released.run("move", "start", INSTANCE, "--to", "second", seconds=UP_S)
            kill_at(released, after("hand over"), "move", "cut", INSTANCE, *BUDGET)
            for verb in ("cut", "back"):
                lab.run("move", verb, INSTANCE, *BUDGET, seconds=UP_S)
            lab.run("move", "finish", INSTANCE, "--yes", seconds=UP_S)

            upgrade = ("upgrade", INSTANCE, "--to", "17", *BUDGET)
            kill_at(released, after("swap"), *upgrade)
            lab.run(*upgrade, seconds=UP_S)
            lab.run("move", "finish", INSTANCE, "--yes", seconds=UP_S)
            assert writes.lost(HOME) == set()
        assert lab.sql(HOME, "show server_version").startswith("17")
        wait_for(lab.is_healthy, "a healthy cluster", every=1)
