"""Each step of the busy mode once, against the primary, while its standby is far behind or cut off."""

import os
from collections.abc import Iterator

import pytest

from tests.random import steps
from tests.random.administrator import Room
from tests.random.busy import room
from tests.real.lab import new_lab

pytestmark = [
    pytest.mark.lab,
    pytest.mark.apart,
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="real machines need root"),
]
FAR_BEHIND, CUT_OFF = 2, 5


@pytest.fixture(scope="module")
def busy() -> Iterator[Room]:
    with new_lab() as lab, room(lab.folder) as made:
        yield made


@pytest.mark.parametrize("lag", [FAR_BEHIND, CUT_OFF])
@pytest.mark.parametrize("name", steps.load("tests.random.busy_steps"))
def test_no_commit_is_lost_and_no_base_backup_is_needed(busy: Room, name: str, lag: int) -> None:
    step = busy.steps[name]
    with busy.begin() as world:
        said = step(world, **dict.fromkeys(steps.arguments(step), 0) | {"lag": lag})
        assert said
        busy.judge(world, said)
