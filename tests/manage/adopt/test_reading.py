"""What the commands that read make of adopted clusters."""

import asyncio
import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.findings import problems
from tests.manage.adopt.test_adoption import RECORDED, adopt, hosts_of
from tests.refusals import raises_code
from tuchanka.api.call import by_hand
from tuchanka.base.errors import DeploymentError, NoRoot
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.cluster.alarms import judge_alarms, measure_clusters
from tuchanka.cluster.promotability import find_promotion_obstacles
from tuchanka.machines.servers import login_error
from tuchanka.manage.adopt.failover import Entry, last_failover, read_entry
from tuchanka.measure.events.journal import FENCING_DONE, PROMOTION_DONE, TOKEN_LOST, VIP_UP
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.stacks.common.instance import initdb, refuse_files
from tuchanka.stacks.pacemaker.observe import reports as pacemaker
from tuchanka.stacks.pacemaker.reader import failover_rules
from tuchanka.stacks.patroni import reports as patroni
from tuchanka.topology.load import load
from tuchanka.ui.cli.adopted import with_topology
from tuchanka.ui.cli.options import Globals

STREAMS = {"state": "streaming", "lag": 0}


def test_pacemakers_names_become_the_topologys() -> None:
    (cluster,) = load(RECORDED / "trio.toml").clusters
    primary = pacemaker.read_report((RECORDED / "trio-status.txt").read_text(), names=cluster.node_names)
    unreached = pacemaker.NodeReport("on", "unknown", silent=True, why_silent="sudo is refused")
    state = pacemaker.join_reports(cluster, {"db1": primary, "db2": unreached, "db3": unreached})
    assert problems(state, cluster) == ("db2: sudo is refused", "db3: sudo is refused")
    copies = [(copy.role, copy.state) for copy in state.instance("shop_db").copies]
    assert copies == [("primary", None), ("standby", "streaming"), ("standby", "streaming")]
    assert [copy.unelectable for copy in state.instance("books").copies] == [None] * 3
    blind = replace(state, nodes=(replace(state.nodes[0], why_silent="sudo is refused"), *state.nodes[1:]))
    raised = [
        [alarm.about for alarm in judge_alarms(measure_clusters([(cluster, seen)], {}, {})) if alarm.on]
        for seen in (state, blind)
    ]
    assert raised == [["db2", "db3"], [cluster.name]]


def test_patroni_is_healthy_with_other_names_no_vip_and_a_dcs_that_is_not_seen() -> None:
    hosts = hosts_of("pat", '"name": "pat', '"name": "PG_', **{"etcd": "", "vip-manager": ""})
    topology = adopt(hosts).topology
    (cluster,) = topology.clusters
    report = patroni.read_report(f"@@api main\n{hosts[0]['api 17-main']}")
    standby = replace(report, answers={"main": {"in_recovery": True}})
    primary = replace(
        report, answers={"main": {"in_recovery": False, "standbys": {"PG_2": STREAMS, "PG_3": STREAMS}}}
    )
    state = patroni.join_reports(topology, cluster, {"pg-1": primary, "pg-2": standby, "pg-3": standby})
    assert (problems(state, cluster), state.vips, state.instances[0].primary) == ((), (), "pg-1")
    assert not list(find_promotion_obstacles(state, "main", state.instances[0].copies[1]))


def test_the_last_promotion_is_told_from_its_own_cause() -> None:
    rules = failover_rules(load(RECORDED / "pair.toml").clusters[0].instances[0])
    lines = (
        (0, "corosync", "[TOTEM ] A processor failed, forming new configuration"),
        (14, "pacemaker-controld", "notice: Peer srv2 was terminated (reboot) by srv1: OK"),
        (16, "pacemaker-controld", "notice: Result of promote operation for pgsqld on srv1: ok"),
        (17, "pacemaker-controld", "notice: Result of start operation for pgsql-pri-ip on srv1: ok"),
    )
    entries = [Entry(began + at, "srv1", unit, text) for began in (0, 100) for at, unit, text in lines]
    told = {point: entry.t for point, entry in last_failover(entries, rules).items()}
    assert told == {TOKEN_LOST: 100, FENCING_DONE: 114, PROMOTION_DONE: 116, VIP_UP: 117}
    assert list(last_failover([*entries, replace(entries[2], t=200)], rules)) == [PROMOTION_DONE]
    assert last_failover(entries[:2], rules) == {}


def test_a_line_in_colours_is_read() -> None:
    line = json.dumps({"__REALTIME_TIMESTAMP": "1500000", "MESSAGE": list(b"\x1b[34mINFO\x1b[0m up")})
    assert read_entry("pat1", line) == Entry(1.5, "pat1", "", "INFO up")


@pytest.mark.parametrize(
    ("said", "words"),
    [
        ("sudo: unable to resolve host pg1\nsudo: a password is required", "refused (sudo: a password is required)"),
        ("admin@pg1: Permission denied (publickey).", "ssh-agent"),
        ("No ED25519 host key is known for pg1\r\nHost key verification failed.", "fingerprint"),
        ("connect to host gate: Connection refused\nConnection closed by UNKNOWN port 65535", "gate"),
    ],
)
def test_a_login_that_fails_says_why(said: str, words: str) -> None:
    error = login_error("pg1", "ssh pg1", said)
    assert words in str(error)
    assert isinstance(error, NoRoot) == ("sudo" in said)


def test_no_repair_of_a_lab_is_suggested() -> None:
    assert by_hand("pg1 is away: 'tuchanka restore pg1' brings it back") == "pg1 is away: fix that manually"


def test_the_topology_says_where_to_connect_unless_the_user_does() -> None:
    context: Any = SimpleNamespace(
        info_name="measure",
        command_path="tuchanka measure",
        params={},
        obj=Globals(topology=RECORDED / "trio.toml", command="ready"),
    )
    with context.obj.resources:
        conninfo, nodes = with_topology(context, "books user=app", None)
    assert set(conninfo.split()) == {"user=app", "host=10.77.0.105", "port=5434"}
    assert nodes == [f"db{number}=user=app host=10.77.0.1{number} port=5434" for number in (1, 2, 3)]
    assert with_topology(context, "host=proxy", None) == ("host=proxy", None)


def test_initdb_leaves_a_folder_alone_that_is_not_empty(tmp_path: Path) -> None:
    here, paths = ThisMachine("pg1"), InstancePaths(17, "shop", found={"data": str(tmp_path)})
    asyncio.run(refuse_files(here, paths.data))
    (tmp_path / ".rows").write_text("mine")
    with raises_code(DeploymentError, "directory-not-empty"):
        asyncio.run(refuse_files(here, paths.data))
    with pytest.raises(DeploymentError):
        asyncio.run(initdb(here, paths, "C"))
    assert (tmp_path / ".rows").read_text() == "mine"
