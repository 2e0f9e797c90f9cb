"""A refused target is tried again only if the primary has WAL that the archive lacks."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from tuchanka.base.errors import DeploymentError, InputError, TuchankaError
from tuchanka.cluster.archive import targets
from tuchanka.node.archive.resolve import HistoryLost

GAP, AFTER = DeploymentError("gap", code="archive-gap"), InputError("after", code="target-after-archive")


@pytest.mark.parametrize(
    ("refusal", "primary", "skipped", "can_supply"),
    [
        (AFTER, "a", [], True),
        (AFTER, None, [], False),
        (HistoryLost("lost"), "a", [], True),
        (GAP, "a", ["000000010000000000000004"], True),
        (GAP, "a", [], False),
        (InputError("before", code="target-before-backup"), "a", ["000000010000000000000004"], False),
    ],
)
def test_what_the_primary_can_supply(
    monkeypatch: pytest.MonkeyPatch, refusal: TuchankaError, primary: str | None, skipped: list[str], can_supply: bool
):
    monkeypatch.setattr(targets, "_find_primary", AsyncMock(return_value=primary))
    monkeypatch.setattr(targets, "try_each", AsyncMock(return_value=({"first": skipped}, {})))
    assert asyncio.run(targets._can_primary_supply(Mock(), Mock(), refusal)) is can_supply
