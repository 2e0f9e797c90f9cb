"""Steps of the random administrator in a lab, which once ended with lost rows or without a service."""

import os
from collections.abc import Iterator

import pytest

from tests.random.administrator import Room
from tests.random.cluster import WITH_ARCHIVE, room
from tests.real.lab import new_lab

pytestmark = [
    pytest.mark.lab,
    pytest.mark.apart,
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="real machines need root"),
]

DRAWN = {
    "look_aside": (0,),
    "read_only_root": (0,),
    "rebuild_standby": (1,),
    "restart_during_job": (),
    "use_up_inodes": (),
}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Room]:
    topology = tmp_path_factory.mktemp("cluster") / "older.toml"
    topology.write_text(f"postgresql = 15\n{WITH_ARCHIVE.read_text(encoding='utf-8')}", encoding="utf-8")
    with new_lab() as lab, room(lab.folder, topology) as made:
        yield made


@pytest.mark.parametrize("name", DRAWN)
def test_every_row_is_served_afterwards(cluster: Room, name: str) -> None:
    cluster.play(name, *DRAWN[name])
