"""A plan limits ``apply`` only for a pair that is running alone."""

import asyncio
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from tests.fake_machines import use_stack
from tuchanka.cluster.state import PairState
from tuchanka.manage.apply.planning import plan
from tuchanka.topology.load import load


@pytest.mark.parametrize(("mode", "alone"), [("synchronous", ()), ("alone", ("tuchanka2",))])
def test_the_mode_decides_although_patroni_reports_both_nodes_as_possibly_sole(mode: Any, alone: tuple[str, ...]):
    instance = SimpleNamespace(primary="a", pair=PairState(mode, "a", "", sole=("a", "b")))
    use_stack(SimpleNamespace(observe=AsyncMock(return_value=SimpleNamespace(instances=[instance]))))
    lab: Any = SimpleNamespace(topology=load(Path(__file__).parents[3] / "examples/pair.toml"))
    assert asyncio.run(plan._find_alone(lab, ["krogan2"])) == alone
