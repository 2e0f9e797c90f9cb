"""What a node of a real lab showed, read and joined to a state."""

import base64
import json
import re
from dataclasses import replace
from pathlib import Path

from tests.findings import problems
from tests.stacks.patroni.clusters import VIP, changed, example, many
from tuchanka.cluster.alarms import judge_alarms, measure_cluster
from tuchanka.cluster.promotability import find_promotion_obstacles
from tuchanka.postgres.readiness import Facts
from tuchanka.stacks.common.readiness import Inspected
from tuchanka.stacks.patroni.audit_facts import read
from tuchanka.stacks.patroni.names import voters
from tuchanka.stacks.patroni.operate import missing
from tuchanka.stacks.patroni.reports import NodeReport, join_reports, read_report, report_script
from tuchanka.stacks.patroni.state import PatroniState

SEEN = Path(__file__).parent / "seen"
TOPOLOGY = example()
(CLUSTER,) = TOPOLOGY.clusters
A, B = "tuchanka2a", "tuchanka2b"
SYNC = "/postgresql-common/17-krogan2/sync"
PRIMARY = read_report((SEEN / "report.txt").read_text(encoding="utf-8"))
STANDBY = replace(
    PRIMARY,
    addresses=("192.168.98.12",),
    answers={"krogan2": {"in_recovery": True, "timeline": 2, "lsn": "0/3000000"}},
)


def seen(primary: NodeReport = PRIMARY, standby: NodeReport = STANDBY) -> PatroniState:
    return join_reports(TOPOLOGY, CLUSTER, {A: primary, B: standby})


def test_a_healthy_cluster() -> None:
    state = seen()
    assert problems(state, CLUSTER) == ()
    (instance,) = state.instances
    assert [(copy.node, copy.role, copy.state) for copy in instance.copies] == [
        (A, "primary", None),
        (B, "standby", "streaming"),
    ]
    assert state.vips[0].nodes == (A,)
    assert (state.quorum.votes, state.quorum.expected, state.quorum.device) == (3, 3, True)


def test_a_server_that_goes_on_without_its_lease_is_a_second_primary() -> None:
    writes = replace(STANDBY, answers={"krogan2": {"in_recovery": False, "timeline": 2, "standbys": {}}})
    assert any("two primaries" in problem for problem in problems(seen(standby=writes), CLUSTER))


def test_a_synchronous_instance_is_healthy_once_a_standby_could_be_promoted() -> None:
    topology = changed((VIP, f"{VIP}\nsynchronous = {{}}"))
    (cluster,) = topology.clusters
    for standbys, wrong in ((None, True), (B, False)):
        keys = {**(PRIMARY.keys or {}), SYNC: json.dumps({"leader": A, "sync_standby": standbys})}
        state = join_reports(topology, cluster, {A: replace(PRIMARY, keys=keys), B: replace(STANDBY, keys=keys)})
        told = "krogan2 has no synchronous standby: Patroni would not fail over"
        assert problems(state, cluster) == ((told,) if wrong else ())


def test_a_pair_with_fallback_says_whether_it_runs_alone() -> None:
    topology = changed((VIP, f"{VIP}\nsynchronous = {{ fallback = true }}"))
    (cluster,) = topology.clusters
    for standby, expected in ((None, ("alone", A)), (B, ("synchronous", B))):
        keys = {**(PRIMARY.keys or {}), SYNC: json.dumps({"leader": A, "sync_standby": standby})}
        keys[SYNC.replace("/sync", "/config")] = json.dumps({"synchronous_mode": True})
        state = join_reports(topology, cluster, {A: replace(PRIMARY, keys=keys), B: replace(STANDBY, keys=keys)})
        pair = state.instance("krogan2").pair
        assert pair is not None
        assert (pair.mode, pair.node) == expected


def test_without_an_answer_of_etcd_nothing_is_known() -> None:
    silent = {"keys": None, "etcds": {}}
    state = seen(replace(PRIMARY, **silent), replace(STANDBY, **silent))
    assert problems(state, CLUSTER) == ("etcd does not answer on any node",)


def test_a_member_of_etcd_that_is_silent_is_an_alarm() -> None:
    witness = str(TOPOLOGY.machine("witness").address)
    for address, alarm in ((witness, "QuorumDeviceSilent"), ("192.168.98.12", "EtcdSilent")):
        state = seen(
            *(
                replace(one, etcds={a: b for a, b in PRIMARY.etcds.items() if a != address})
                for one in (PRIMARY, STANDBY)
            )
        )
        found = judge_alarms(measure_cluster(CLUSTER, state, {}))
        assert [one.alarm.name for one in found if one.on] == [alarm]


def test_a_node_that_is_off_is_named() -> None:
    assert f"{B} is off" in problems(seen(standby=NodeReport("off")), CLUSTER)
    assert not seen(standby=NodeReport("off")).late


def test_the_facts_of_an_audit() -> None:
    facts = read(CLUSTER, A, (SEEN / "audit.txt").read_text(encoding="utf-8"), "unknown")
    assert {*(facts.daemons or {})} == {"etcd", "patroni", "vip-manager"}
    assert facts.quorum is not None
    assert (facts.quorum.votes, facts.quorum.expected) == (3, 3)
    assert [name.partition("/")[2] for name in facts.settings or {}] == ["config"]
    assert facts.copies["krogan2"].streaming == (B,)
    assert facts.watchdog is None


def test_the_empty_plan_that_a_switchover_leaves_is_no_setting() -> None:
    text = (SEEN / "audit.txt").read_text(encoding="utf-8")
    key = base64.b64encode(b"/postgresql-common/17-krogan2/failover").decode()

    def settings(plan: str) -> list[str]:
        coded = base64.b64encode(plan.encode()).decode()
        kept = text.replace('"kvs":[', f'"kvs":[{{"key":"{key}","value":"{coded}"}},')
        return [name.partition("/")[2] for name in read(CLUSTER, A, kept, "unknown").settings or {}]

    assert settings("{}") == ["config"]
    assert settings('{"leader":"tuchanka2a"}') == ["failover", "config"]


def test_a_node_that_was_taken_off_the_service_is_in_standby() -> None:
    units = {unit: "active" if unit == "etcd.service" else "disabled" for unit in PRIMARY.units}
    keys = {name: value for name, value in (PRIMARY.keys or {}).items() if not name.endswith(f"members/{B}")}
    off = replace(STANDBY, units=units, answers={}, keys=keys)
    state = seen(replace(PRIMARY, keys=keys), off)
    assert problems(state, CLUSTER)[0] == f"{B} is in standby"
    assert missing(state, B) == ("krogan2 is stopped",)


def test_a_copy_that_patroni_makes_is_no_failure() -> None:
    keys = dict(PRIMARY.keys or {})
    member = next(name for name in keys if name.endswith(f"members/{B}"))
    keys[member] = json.dumps({**json.loads(keys[member]), "state": "creating replica"})
    state = seen(replace(PRIMARY, keys=keys), replace(STANDBY, answers={}, keys=keys))
    assert state.copying == {("krogan2", B)}
    assert missing(state, B) == ("krogan2 is being copied from the primary",)


def test_a_standby_that_would_not_take_over_says_why() -> None:
    paused = Inspected(Facts(170000, in_recovery=True, paused=True), free=1, disk=100)
    state = seen(standby=replace(STANDBY, inspected={"krogan2": paused}))
    (instance,) = state.instances
    assert [[reason.code for reason in copy.found] for copy in instance.copies] == [[], ["paused", "room"]]
    assert any(line.startswith(f"krogan2 on {B} has WAL replay paused") for line in problems(state, CLUSTER))
    found = judge_alarms(measure_cluster(CLUSTER, state, {}))
    assert [(one.alarm.name, one.about) for one in found if one.on] == [("NotReady", f"krogan2 on {B}")]


def test_each_member_of_etcd_has_a_deadline_of_its_own() -> None:
    five = many([2, 2], witness=True)
    (cluster,) = five.clusters
    asked = re.findall(
        r'"@@(etcds \S+)"; timeout .* --endpoints=(\S+):2379 endpoint', report_script(five, cluster, "n0")
    )
    assert [address for _, address in asked] == [*voters(five, cluster).values()]
    shown = "@@units\nId=etcd.service\n@@keys\n" + json.dumps({"header": {}})
    for number, (section, address) in enumerate(asked):
        status = {"Endpoint": f"{address}:2379", "Status": {"header": {"member_id": number}, "leader": 2}}
        shown += f"\n@@{section}\n{json.dumps([status]) if number >= 2 else ''}"
    state = join_reports(five, cluster, dict.fromkeys(("n0", "n1", "n2", "n3"), read_report(shown)))
    assert (state.quorum.votes, state.coordinator, state.absent) == (3, "n2", ("n0", "n1"))


def test_a_standby_is_ready_while_the_quorum_would_outlast_the_node_of_the_primary() -> None:
    for silent, kinds in (("192.168.98.11", []), ("192.168.98.12", ["quorum"])):
        answering = {address: leads for address, leads in PRIMARY.etcds.items() if address != silent}
        state = seen(replace(PRIMARY, etcds=answering), replace(STANDBY, etcds=answering))
        standby = state.instances[0].copies[1]
        assert [reason.code for reason in find_promotion_obstacles(state, "krogan2", standby)] == kinds
