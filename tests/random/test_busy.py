"""Each step of the busy mode once, against the primary, while its standby is far behind or cut off.

``BOTH_LAGS=1`` runs each step in both conditions.
"""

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
STEPS = steps.load("tests.random.busy_steps")
# These commands may refuse a standby that is cut off, and would then change nothing. For the other steps the cut is
# the harder case: it ends after some seconds, and leaves the standby far behind.
MAY_REFUSE = ("switchover", "standby_and_back", "apply_restart")
CASES = [
    (name, lag)
    for name in STEPS
    for lag in (FAR_BEHIND, CUT_OFF)
    if os.environ.get("BOTH_LAGS") or name == "switchover" or lag == (FAR_BEHIND if name in MAY_REFUSE else CUT_OFF)
]


@pytest.fixture(scope="module")
def busy() -> Iterator[Room]:
    with new_lab() as lab, room(lab.folder) as made:
        yield made


@pytest.mark.parametrize(("name", "lag"), CASES)
def test_no_commit_is_lost_and_no_base_backup_is_needed(busy: Room, name: str, lag: int) -> None:
    busy.play(name, **dict.fromkeys(steps.arguments(STEPS[name]), 0) | {"lag": lag})
