"""A stored topology loses the switches of single helpers."""

import pytest

from tuchanka.migrations.helper_switches import SWITCHES
from tuchanka.migrations.topology import upgrade_topology
from tuchanka.topology.differ import differences
from tuchanka.topology.load import default_text, parse

WITHOUT_TABLE = default_text().replace("[helpers]\nstock = false\n", "")
ALL_OFF = [f"{name} = false" for name in SWITCHES]


@pytest.mark.parametrize("spelling", ["table", "inline", "dotted"])
@pytest.mark.parametrize(
    ("keys", "stock"),
    [
        (["first_aid = true"], False),
        (["stock = false", "pacemaker_watch = false"], False),
        (ALL_OFF[1:], False),
        (ALL_OFF, True),
        (["stock = false", *ALL_OFF], True),
        (["stock = true", "first_aid = false"], True),
    ],
)
def test_only_a_cluster_without_any_helper_becomes_stock(keys: list[str], stock: bool, spelling: str):
    text = {
        "table": "\n".join((WITHOUT_TABLE, "[helpers]", *keys)),
        "inline": f"helpers = {{ {', '.join(keys)} }}\n{WITHOUT_TABLE}",
        "dotted": "".join(f"helpers.{key}\n" for key in keys) + WITHOUT_TABLE,
    }[spelling]
    migrated = upgrade_topology(text)
    expected = parse(f"helpers.stock = {str(stock).lower()}\n{WITHOUT_TABLE}", "expected")
    assert differences(expected, parse(migrated, "migrated")) == ()
    assert upgrade_topology(migrated) == migrated


def test_a_topology_without_switches_keeps_its_text():
    assert upgrade_topology(default_text()) == default_text()
