"""The random administrator on plain servers: steps that are always the same, and NEW_STEPS more from SEED."""

import math
import os

import pytest

from tests.random.administrator import search
from tests.random.servers import room

# A step takes about two seconds of two cores.
SEED, STEPS = 6000, 15
NEW_SEED = int(os.environ.get("SEED", SEED + 1000))
NEW_STEPS = int(os.environ.get("NEW_STEPS", "60"))


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.skipif(os.geteuid() != 0, reason="real servers need root")
@pytest.mark.parametrize(
    ("seed", "steps"),
    [(SEED, STEPS), (NEW_SEED, NEW_STEPS)],
    ids=["same", "new"],
)
def test_nothing_that_people_do_loses_anything(seed: int, steps: int) -> None:
    with room() as servers:
        assert search(servers, seed=seed, seconds=math.inf, most=steps).done
