"""A stored topology loses the switches of single helpers."""

import pytest

from tuchanka.manage.apply.ordering.order import decide_steps
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.manage.apply.steps.configuration import ChangeSharedConfiguration
from tuchanka.manage.apply.steps.updates import UpdatePrograms
from tuchanka.migrations.topology import SWITCHES, upgrade_topology
from tuchanka.stacks.pacemaker.render.helpers import WATCH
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


def test_all_nodes_get_a_missing_helper_before_the_wait_for_fencing_is_shortened():
    topology = parse(upgrade_topology(f"helpers.pacemaker_watch = false\n{WITHOUT_TABLE}"), "migrated")
    wait = Difference("tuchanka2", "shared", "property stonith-watchdog-timeout", "version", "nothing", outdated=True)
    watches = (
        Difference(node, "programs", "programs", "version", "service", outdated=True, paths=(WATCH,))
        for node in ("tuchanka2a", "tuchanka2b")
    )
    steps = decide_steps(Plan(differences=(wait, *watches)), topology, topology).steps
    assert [type(step) for step in steps] == [UpdatePrograms, UpdatePrograms, ChangeSharedConfiguration]


def test_a_topology_without_switches_keeps_its_text():
    assert upgrade_topology(default_text()) == default_text()
