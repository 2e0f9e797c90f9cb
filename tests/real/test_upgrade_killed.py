"""An upgrade, and the way back, killed with SIGKILL in each state: the next command goes on, and nothing is lost."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.client import client, make_database
from tests.real.conftest import Watched
from tests.real.killing import Moment, after, kill_at, says
from tests.real.lab import CLUSTER, INSTANCE, UP_S, RealLab, new_lab, wait_for
from tuchanka.topology.load import default_text

pytestmark = [pytest.mark.lab, pytest.mark.long]

VIP = ["192.168.89.103"]
POINTS: dict[str, Moment] = {
    "the new servers are made": says("prepare"),
    "it is copied": says("copy"),
    "it is handed over": says("hand over"),
    "the servers change places": after("hand over"),
    "Pacemaker knows": after("adopt"),
    "the old one is to follow": says("turn round"),
}


@pytest.fixture(scope="module")
def old(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    file: Path = tmp_path_factory.mktemp("old") / "topology.toml"
    file.write_text(default_text().replace("\npostgresql = 17", "\npostgresql = 15"))
    with new_lab() as lab:
        lab.run("--topology", str(file), "up", CLUSTER, seconds=UP_S)
        make_database(lab, lab.primary, "create table kept as select generate_series(1, 100000) g")
        yield lab


def test_each_ends_with_one_version_that_serves_and_one_that_follows(old: RealLab) -> None:
    file = old.folder / "moves" / f"{INSTANCE}.json"

    def record() -> dict[str, str]:
        return dict(json.loads(file.read_text())) if file.exists() else {"serving": "", "state": ""}

    with client(old, VIP) as writes:
        for name, moment in POINTS.items():
            upgraded = record()["serving"].endswith("17")
            words = ["move", "back", INSTANCE] if upgraded else ["upgrade", INSTANCE, "--to", "17"]
            kill_at(old, moment, *words, "--budget", "30")
            if file.exists():
                old.run("move", "start", INSTANCE, seconds=UP_S)
                assert record()["state"] == "following", name
            else:  # the rehearsal was killed
                old.run(*words, "--dry-run", seconds=UP_S)
            wait_for(old.is_healthy, f"a healthy cluster after the kill when {name}", every=2)
        assert writes.lost(old.primary) == set()
