"""A lab has a replica from its start, and one ``apply`` replaces a node beside it."""

from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.real.lab import new_lab, wait_for

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.apart]

REPLICA = '[clusters.tuchanka2.replicas.reports]\naddress = "192.168.88.21"\nsite = "dc3"\n'


def test_a_replica_follows_the_replacement_of_its_primary(tmp_path: Path) -> None:
    file, text = tmp_path / "my.toml", (ROOT / "examples/pair.toml").read_text() + REPLICA
    file.write_text(text)
    with new_lab() as lab:
        lab.run("--topology", str(file), "up")
        assert "following" in lab.run("replicas").stdout
        file.write_text(text.replace("tuchanka2a", "tuchanka2c").replace("88.11", "88.13"))
        lab.run("--topology", str(file), "apply", "--prune", "--yes", "tuchanka2")
        lab.sql(lab.primary, "create table later ()")
        wait_for(lambda: "later" in lab.sql("reports", "select to_regclass('later')"), "the new table", every=1)
        assert "nothing differs" in lab.run("plan").stdout
