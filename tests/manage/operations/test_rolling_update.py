from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from tests import clock
from tests.stacks.pacemaker.test_devices import CLUSTER, state
from tests.stacks.pacemaker.views import A, B
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.cluster.state import VipState
from tuchanka.machines.systems.system import Change
from tuchanka.manage.operations import update
from tuchanka.manage.operations.update import list_staying_nodes, order_nodes


def test_the_node_with_the_most_primaries_comes_last_and_one_that_was_begun_first():
    seen = state()
    primary = seen.instances[0].primary
    others = [node.name for node in seen.nodes if node.name != primary]
    assert order_nodes(seen) == (*others, primary)
    assert order_nodes(seen, begun=primary) == (primary, *others)


@pytest.mark.parametrize(
    ("role", "packages", "failback", "staying"),
    [
        ("proxy", "postgresql-17 pgbackrest libpq5 tzdata", "wait", [B]),
        ("proxy", "", "wait", [B]),
        ("proxy", "postgresql-17 pacemaker", "wait", []),
        ("proxy", "libknet1t64", "wait", []),
        ("proxy", "postgresql-17", "automatic", []),
        ("standby", "postgresql-17", "wait", []),
    ],
)
def test_the_node_with_the_proxies_vip_stays_in_the_cluster_if_it_can(role, packages, failback, staying):
    seen = replace(state(), vips=(VipState("vip", "192.0.2.1", "krogan2", role, (B,)),))
    cluster = replace(CLUSTER, instances=(replace(CLUSTER.instances[0], failback=failback),))
    changes = [Change(package, "1", "2") for package in packages.split()]
    assert list_staying_nodes(seen, cluster, {A: changes, B: changes}) == staying


@pytest.mark.parametrize(
    ("primaries", "expected"),
    [
        ((A, B), ["switch_over", "upgrade", "restart_in_place"]),
        ((B, B), ["upgrade", "restart_in_place"]),
        ((B, A), ["upgrade", "switch_over", "restart_in_place"]),
    ],
)
def test_a_staying_node_is_upgraded_and_restarted_only_as_a_standby(monkeypatch, tmp_path, primaries, expected):
    acts = AsyncMock()
    states = [Mock(instance=Mock(return_value=Mock(primary=primary))) for primary in primaries]
    for name, fake in {
        "observe_for_decision": AsyncMock(side_effect=states),
        "switch_over": acts.switch_over,
        "system_of": lambda _: Mock(installer=acts),
        "configuration_of": lambda _: acts,
        "wait_healthy": AsyncMock(),
        "find_upgrades": Mock(),
    }.items():
        monkeypatch.setattr(update, name, fake)
    request = update.UpdateRequest(CLUSTER, [A], staying=[A])
    clock.run(update.describe_update(Mock(path=tmp_path), request, Silent(), Mock()).tasks[-1].act())
    assert [call[0] for call in acts.method_calls] == expected
