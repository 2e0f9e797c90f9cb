"""Fifty recoveries of random histories: each gives exactly the commits up to its target, or leaves the old data."""

import os
from collections.abc import Iterator

import pytest

from tests.random import recoveries
from tests.random.ground import Ground, ground

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="real servers need root")]

SEED, HISTORIES, RECOVERIES = int(os.environ.get("SEED", "8100")), 5, 10


@pytest.fixture(scope="module")
def servers() -> Iterator[Ground]:
    with ground() as made:
        yield made


@pytest.mark.long
@pytest.mark.parametrize("number", range(HISTORIES))
def test_a_recovery_ends_at_its_target_or_fails(servers: Ground, number: int) -> None:
    with servers.episode() as (node, lab):
        history = recoveries.begin(node, lab, SEED + number)
        recoveries.play(history, RECOVERIES)
    print("\n".join(history.story), dict(history.outcomes))
    assert history.outcomes.total() == RECOVERIES
