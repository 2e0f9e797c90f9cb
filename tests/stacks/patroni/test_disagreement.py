"""No node's view of an adopted cluster is believed while another view contradicts it."""

import asyncio
import json
from dataclasses import replace
from itertools import permutations
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest

from tests.findings import problems
from tests.manage.adopt.test_adoption import adopt, hosts_of
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, SwitchoverRefused
from tuchanka.cluster.alarms import judge_alarms, measure_clusters
from tuchanka.stacks.patroni import planned_work
from tuchanka.stacks.patroni.adopt.stack import refuse_base_backup
from tuchanka.stacks.patroni.reports import NodeReport, join_reports
from tuchanka.stacks.patroni.state import PatroniState

HOSTS = hosts_of("pat")
TOPOLOGY = adopt(HOSTS).topology
(CLUSTER,) = TOPOLOGY.clusters


def make_view(*roles: str, **more: Any) -> dict[str, Any]:
    view = json.loads(HOSTS[0]["api 17-main"])
    members = [{**member, "role": role} for member, role in zip(view["members"], roles, strict=True)]
    return {**view, "members": members, **more}


CURRENT = make_view("replica", "leader", "sync_standby")
STALE = make_view("leader", "replica", "sync_standby")


def join_views(*views: dict[str, Any], writable: tuple[str, ...] = ("pat2",)) -> PatroniState:
    reports = {
        node.name: NodeReport(
            "on", views={"main": view}, answers={"main": {"in_recovery": node.name not in writable}}, leaderless=True
        )
        for node, view in zip(CLUSTER.nodes, views, strict=True)
    }
    return join_reports(TOPOLOGY, CLUSTER, reports)


@pytest.mark.parametrize(
    ("other", "subject"),
    [
        (STALE, "leader"),
        (make_view("replica", "replica", "sync_standby"), "leader"),
        (make_view("sync_standby", "leader", "replica"), "synchronous"),
        ({**CURRENT, "pause": True}, "pause"),
    ],
)
def test_views_that_disagree_are_unknown_in_any_order(other: dict[str, Any], subject: str) -> None:
    for views in permutations([other, other, CURRENT]):
        state = join_views(*views)
        assert {copy.role for copy in state.instance("main").copies} == {"unknown"}
        assert f"disagree about the {subject}" in problems(state, CLUSTER)[0]
        assert [
            found.alarm.name for found in judge_alarms(measure_clusters([(CLUSTER, state)], {}, {})) if found.on
        ] == ["Unread"]


def test_a_missing_view_or_another_lag_is_no_disagreement() -> None:
    later = {**CURRENT, "members": [{**member, "lag": 5} for member in reversed(CURRENT["members"])]}
    assert join_views({}, CURRENT, later).instance("main").primary == "pat2"


def test_two_writable_servers_are_still_reported() -> None:
    state = join_views(STALE, CURRENT, CURRENT, writable=("pat1", "pat2"))
    assert "two primaries" in problems(state, CLUSTER)[1]
    assert "NoPrimary" in [
        found.alarm.name for found in judge_alarms(measure_clusters([(CLUSTER, state)], {}, {})) if found.on
    ]


def test_no_work_rests_on_a_disputed_view(monkeypatch: pytest.MonkeyPatch) -> None:
    state = join_views(STALE, CURRENT, CURRENT)
    with raises_code(SwitchoverRefused, "state-unknown", "pat1 says pat1, pat2 says pat2"):
        planned_work.choose(state, CLUSTER.instances[0], None)
    monkeypatch.setattr(planned_work, "observe", AsyncMock(return_value=state))
    with raises_code(DeploymentError, "state-unknown", "pat1 says pat1"):
        asyncio.run(planned_work.running(Mock(), CLUSTER))
    with raises_code(DeploymentError, "state-unknown", "pat1 says pat1"):
        asyncio.run(planned_work.take_back(Mock(), CLUSTER, "maintenance", ""))
    assert refuse_base_backup(state, "main", "pat2")


def test_adopt_refuses_views_that_disagree() -> None:
    last = replace(HOSTS[-1], shown={**HOSTS[-1].shown, "api 17-main": json.dumps(CURRENT)})
    with raises_code(DeploymentError, "state-unknown", "the leader"):
        adopt([*HOSTS[:-1], last])


@pytest.mark.parametrize(("system", "refusal"), [("7", ""), ("8", "a base backup may not correct that")])
def test_only_a_standby_of_the_same_database_cluster_is_copied_anew(system: str, refusal: str) -> None:
    primary = {"in_recovery": False, "system": "7", "timeline": 2, "lsn": "0/9000000", "history": ""}
    standby = {"in_recovery": True, "system": system, "wal_timeline": 3, "received": "0/6000000"}
    reports = {
        node: NodeReport("on", views={"main": CURRENT}, answers={"main": primary if node == "pat2" else standby})
        for node in (node.name for node in CLUSTER.nodes)
    }
    assert refuse_base_backup(join_reports(TOPOLOGY, CLUSTER, reports), "main", "pat1") == refusal
