"""In which order a cluster stops, and whom a look at it asks."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from tests.fake_machines import FakeProvider
from tests.patience import HANGS_S
from tests.refusals import raises_code
from tests.stacks.patroni.clusters import VIP, changed
from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.stacks.common.readiness import Inspected
from tuchanka.stacks.patroni import operate, planned_work
from tuchanka.stacks.patroni.reports import NodeReport, join_reports
from tuchanka.stacks.patroni.state import PatroniState
from tuchanka.topology.types import Cluster

SECOND = """
[clusters.tuchanka2.instances.krogan3]
port = 5433
home = "tuchanka2b"
primary_vip = { name = "krogan3", address = "192.168.98.104" }"""
TOPOLOGY = changed((VIP, VIP + SECOND))
(CLUSTER,) = TOPOLOGY.clusters
A, B = "tuchanka2a", "tuchanka2b"
PRIMARIES = {"17-krogan2": A, "17-krogan3": B}


async def crosswise(lab: Deployment, cluster: Cluster) -> PatroniState:
    """Have a primary on each node."""
    keys = {f"/postgresql-common/{scope}/leader": node for scope, node in PRIMARIES.items()}
    member = json.dumps({"state": "running"})
    keys |= {f"/postgresql-common/{scope}/members/{node}": member for scope in PRIMARIES for node in (A, B)}
    return join_reports(lab.topology, cluster, {node: NodeReport("on", keys=keys) for node in (A, B)})


def test_every_standby_stops_before_a_primary_and_etcd_at_last(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(operate, "observe", crosswise)
    provider = FakeProvider()
    lab = Lab(StateFolder(tmp_path), TOPOLOGY, provider)
    for node in (A, B):
        provider.machine(node).on = True
    asyncio.run(operate.stop(lab, CLUSTER, lab.nodes(CLUSTER)))
    stopped = [(step.machine, step.what.split("--now ")[1]) for step in provider.steps if "--now" in step.what]
    of = {scope: f"patroni@{scope}.service vip-manager@{scope}.service" for scope in PRIMARIES}
    assert [*map(set, (stopped[:2], stopped[2:4], stopped[4:]))] == [
        {(A, of["17-krogan3"]), (B, of["17-krogan2"])},
        {(A, of["17-krogan2"]), (B, of["17-krogan3"])},
        {(A, "etcd.service"), (B, "etcd.service")},
    ]
    released = [(step.machine, step.what.split()[-1]) for step in provider.steps if "address del" in step.what]
    assert released[2:] == [(A, "192.168.98.103"), (B, "192.168.98.104")]


def test_a_machine_that_is_off_is_asked_nothing(tmp_path: Path) -> None:
    provider = FakeProvider()
    provider.machine(A).on = True
    state = asyncio.run(operate.observe(Lab(StateFolder(tmp_path), TOPOLOGY, provider), CLUSTER))
    assert {node.name: node.power for node in state.nodes} == {A: "on", B: "off"}
    assert {step.machine for step in provider.steps} == {A}


def test_a_server_that_outlived_its_patroni_is_stopped_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a killed Patroni systemd has nothing to stop, and the primary would go on taking writes."""
    monkeypatch.setattr(operate, "observe", crosswise)
    provider = FakeProvider([(rf"{A} .*krogan2.* && as_owner sed -n 4p", Completed(0, "5432\n", ""))])
    lab = Lab(StateFolder(tmp_path), TOPOLOGY, provider)
    for node in (A, B):
        provider.machine(node).on = True
    asyncio.run(operate.stop(lab, CLUSTER, lab.nodes(CLUSTER)))
    ended = [(step.machine, step.what) for step in provider.steps if "pg_ctl stop" in step.what]
    assert [(machine, "/17/krogan2 " in what) for machine, what in ended] == [(A, True)]


@pytest.mark.parametrize(
    "said",
    [
        "Switchover failed, details: 412, candidate name does not match with sync_standby",
        "Failed: restart for member n2, status code=503, (restart failed)",
        "Failed: reinitialize for member n2, status code=503, (Cluster has no leader, can not reinitialize)",
    ],
)
def test_patronictl_ends_with_0_where_patroni_refuses(said: str) -> None:
    machine = FakeProvider([("patronictl", Completed(0, f"+ Cluster: demo\n{said}\n", ""))]).machine(A)
    machine.on = True
    with raises_code(DeploymentError, "patroni-refused", r"restart: (candidate|restart|reinitialize)"):
        asyncio.run(operate.patronictl(machine, CLUSTER.instances[0], "restart"))


def standby(**known: Any) -> PatroniState:
    """The first instance on A, with a standby on B of which this is known."""
    answers = {"in_recovery": False, "standbys": {B: known.pop("seen")} if "seen" in known else {}}
    keys = {"/postgresql-common/17-krogan2/leader": A}
    keys |= {f"/postgresql-common/17-krogan2/members/{node}": json.dumps({"state": "running"}) for node in (A, B)}
    keys |= {f"/postgresql-common/17-krogan3/members/{node}": json.dumps({"state": "running"}) for node in (A, B)}
    looked = Inspected(last_words=known.pop("words", ""), refusal=known.pop("refusal", ""))
    reports = {
        A: NodeReport("on", keys=keys, answers={"krogan2": answers}),
        B: NodeReport(
            "on", keys=keys, answers={"krogan2": {"in_recovery": True, **known}}, inspected={"krogan2": looked}
        ),
    }
    return join_reports(TOPOLOGY, CLUSTER, reports)


GONE = "ERROR: requested WAL segment 000000010000000000000007 has already been removed"


@pytest.mark.parametrize(
    ("known", "lost"),
    [
        ({"words": GONE}, True),
        ({"words": GONE, "seen": {"state": "catchup", "lag": 50 << 30}}, False),
        ({"words": GONE, "refusal": 'FATAL: could not access file "gone"'}, False),
        ({}, False),
    ],
)
def test_only_a_standby_that_nothing_else_brings_back_is_copied_anew(known: dict[str, Any], lost: bool) -> None:
    state = standby(**known)
    assert operate.hopeless(state, None) == operate.hopeless(state, B) == ([("krogan2", B)] if lost else [])
    assert operate.hopeless(state, A) == []


def test_a_standby_that_catches_up_gets_nearer() -> None:
    def at(lag: int | None, received: str = "0/0") -> PatroniState:
        return standby(received=received, **({"seen": {"state": "catchup", "lag": lag}} if lag is not None else {}))

    assert operate.nearer(at(9), at(8))
    assert not operate.nearer(at(8), at(8))
    assert not operate.nearer(at(8), at(9))
    # From the archive: no primary sees it.
    assert operate.nearer(at(None), at(None, "0/1"))
    assert not operate.nearer(at(None), at(None))


def paused(*instances: str) -> PatroniState:
    keys = {f"/postgresql-common/17-{name}/config": json.dumps({"pause": True}) for name in instances}
    for name in ("krogan2", "krogan3"):
        member = json.dumps({"state": "running", **({"pause": True} if name in instances else {})})
        keys |= {f"/postgresql-common/17-{name}/members/{node}": member for node in (A, B)}
    return join_reports(TOPOLOGY, CLUSTER, {node: NodeReport("on", keys=keys) for node in (A, B)})


def test_maintenance_pauses_the_instances_that_are_not(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    one, both = paused("krogan3"), paused("krogan2", "krogan3")
    assert (one.maintenance, both.maintenance) == (False, True)
    assert any("krogan3 is paused" in finding.text for finding in one.complaints())
    provider = FakeProvider()
    provider.machine(A).on = True
    lab = Lab(StateFolder(tmp_path), TOPOLOGY, provider)

    async def observe(*_: object, **__: object) -> PatroniState:
        return both

    async def healthy(*_: object, **__: object) -> PatroniState:
        return paused()

    monkeypatch.setattr(planned_work, "observe", observe)
    monkeypatch.setattr(planned_work, "wait_healthy", healthy)
    for wanted, name in (("on", "krogan2"), ("off", "krogan3")):
        asyncio.run(planned_work.set_maintenance(lab, CLUSTER, wanted, one, lambda _: None))  # type: ignore[arg-type]
        (command,) = provider.commands()
        assert f"17-{name}.yml {'pause' if wanted == 'on' else 'resume'} 17-{name}" in command
        provider.steps.clear()


def test_an_instance_without_an_online_node_is_neither_paused_nor_restarted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab, state = Lab(StateFolder(tmp_path), TOPOLOGY, FakeProvider()), paused()
    state = replace(state, nodes=tuple(replace(node, online=False) for node in state.nodes))
    monkeypatch.setattr(planned_work, "running", AsyncMock(return_value=state))
    with raises_code(DeploymentError, "cluster-stopped", f"{A} or {B}"):
        asyncio.run(planned_work.set_maintenance(lab, CLUSTER, "on", state, lambda _: None))
    with raises_code(DeploymentError, "cluster-stopped", f"restore {B}"):
        asyncio.run(planned_work.restart(lab, CLUSTER, CLUSTER.instance("krogan2"), B))


def test_a_leader_that_is_still_in_recovery_is_not_promoted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    lab = Lab(StateFolder(tmp_path), TOPOLOGY, FakeProvider())
    state = asyncio.run(crosswise(lab, CLUSTER))
    instance = state.instance("krogan2")

    def answer(*, in_recovery: bool) -> PatroniState:
        copies = tuple(replace(copy, in_recovery=in_recovery or copy.node == B) for copy in instance.copies)
        return replace(state, instances=(replace(instance, copies=copies),))

    observe = AsyncMock(side_effect=[answer(in_recovery=True), answer(in_recovery=False)])
    monkeypatch.setattr(planned_work, "observe", observe)
    asyncio.run(planned_work.wait_for_promotion(lab, CLUSTER, CLUSTER.instance("krogan2"), A, HANGS_S))
    assert observe.await_count == 2
