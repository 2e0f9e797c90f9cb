"""A recovery from the archive gives a node up only if its server is gone, and only on request."""

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from tests.fake_machines import FakeProvider
from tuchanka.base.errors import RestoreRefused
from tuchanka.base.runner import Completed
from tuchanka.cluster.archive import refill
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.topology.load import load


@pytest.mark.parametrize(
    ("ping", "force", "sources", "why"),
    [
        *((status, True, {}, "may still run PostgreSQL") for status in (0, 1, 3, 127)),
        (2, True, {"krogan2": Mock()}, "would go on with the instance's former archive"),
        (2, False, {}, "may have more data than the archive"),
    ],
)
def test_an_absent_node_stops_the_recovery(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, ping: int, force: bool, sources: dict, why: str
):
    provider = FakeProvider([("pg_isready", Completed(ping, "", ""))])
    provider.machine("tuchanka2b").on = True
    lab = Lab(StateFolder(tmp_path), load(None), provider)
    monkeypatch.setattr(refill, "read_copies", AsyncMock(return_value={}))
    cluster = lab.topology.cluster("tuchanka2")
    with pytest.raises(RestoreRefused, match=f"tuchanka2a: .*{why}"):
        asyncio.run(refill.plan_total_loss(lab, cluster, Silent(), force=force, sources=sources, away=["tuchanka2a"]))
