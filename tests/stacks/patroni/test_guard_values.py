"""Tags and settings are read as Patroni reads them."""

import pytest

from tuchanka.node.guard.values import barring, read_most_lag


@pytest.mark.parametrize(
    ("tags", "tag"),
    [
        ({"nofailover": True, "failover_priority": 1}, "nofailover"),
        ({"nofailover": False, "failover_priority": 0}, ""),
        ({"failover_priority": 0}, "failover_priority = 0"),
        ({"failover_priority": 1}, ""),
    ],
)
def test_nofailover_overrides_the_priority(tags: dict[str, object], tag: str):
    assert barring(tags) == tag


@pytest.mark.parametrize(("value", "lag"), [(100, 100), ("1kB", 1 << 20), (None, 1 << 20)])
def test_a_lag_that_is_no_number_is_ignored(value: object, lag: int):
    assert read_most_lag({"maximum_lag_on_failover": value}) == lag
