"""What the program beside a Zabbix server makes of what the agents say."""

import json
import sys
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.imports import imports
from tuchanka.cluster.state import ClusterState
from tuchanka.services.node_package import render_bundle
from tuchanka.services.zabbix.monitored import monitored, read_monitored, write_monitored
from tuchanka.stacks.pacemaker import collector
from tuchanka.stacks.pacemaker.observe import reports as looks_of
from tuchanka.stacks.pacemaker.observe.reports import NodeReport
from tuchanka.topology.load import load
from tuchanka.topology.types import Cluster

EXAMPLES = Path(__file__).parents[3] / "examples"
TOPOLOGY = load(EXAMPLES.parent / "tests/asynchronous/services.toml")
FINE = "@@services\n\n"
# As the agent of the standby said it after the primary's node had lost its power.
SEEN = {
    "tuchanka2a": "",
    "tuchanka2b": (Path(__file__).parent / "seen" / "tuchanka2b.txt").read_text(),
    "depot": FINE,
    "vault": FINE,
}


NOW = datetime.fromtimestamp(1797610440, UTC)
JOB = {"name": "one", "schedule": "* * * * *", "database": "shop", "active": True, "failed": 0, "words": None}
JOB |= {"zone": "UTC", "before": False}


def alarms(**changes: str) -> list[tuple[str, str]]:
    found = collector.state(monitored(TOPOLOGY), SEEN | changes, NOW)
    on = [one for one in found if one.name == "tuchanka_alarm" and one.value]
    return [(one.labels["alarm"], one.labels["about"]) for one in on]


def test_a_lost_node_is_one_alarm() -> None:
    assert alarms() == [("StandbyMissing", "krogan2")]


def test_so_is_a_machine_whose_agent_says_nothing_or_something() -> None:
    assert alarms(vault="") == [("StandbyMissing", "krogan2"), ("ServiceFailing", "vault")]
    assert ("ServiceFailing", "depot") in alarms(depot=f"{FINE}the KDC gives no tickets\n")


@pytest.mark.parametrize(
    ("last", "ago_s", "on"), [("succeeded", 30, False), ("failed", 30, True), ("succeeded", 200, True)]
)
def test_a_job_that_failed_or_did_not_begin_is_one(last: str, ago_s: int, on: bool) -> None:
    start = NOW.timestamp() - ago_s
    job = json.dumps(JOB | {"last": last, "starts": [start], "ends": [start + 1]})
    found = alarms(tuchanka2b=f"{SEEN['tuchanka2b']}\n@@jobs krogan2\n{job}\n")
    assert (("JobStuck", "krogan2") in found) == on


def test_jobs_that_can_not_be_read_are_one() -> None:
    assert ("JobStuck", "krogan2") in alarms(tuchanka2b=f"{SEEN['tuchanka2b']}\n@@jobs krogan2\nunread\n")


def test_a_cluster_that_can_not_be_read_hides_no_other(monkeypatch: pytest.MonkeyPatch) -> None:
    told = monitored(TOPOLOGY)
    told = replace(told, clusters=(*told.clusters, replace(told.clusters[0], name="other")))

    def join(cluster: Cluster, looks: dict[str, NodeReport]) -> ClusterState:
        if cluster.name == "other":
            raise ValueError("nothing that is known here")
        return looks_of.join_reports(cluster, looks)

    monkeypatch.setattr(collector, "join_reports", join)
    found = {one.labels["cluster"]: one.value for one in collector.state(told, SEEN, NOW) if "unread" in one.name}
    assert found == {"tuchanka2": 0, "other": 1}


def test_nobody_answers() -> None:
    assert alarms(**dict.fromkeys(SEEN, ""))[0] == ("NoQuorum", "tuchanka2")


@pytest.mark.parametrize("name", ["archive.toml", "fencing.toml", "services.toml"])
def test_what_it_is_told_comes_back_and_has_no_way_to_a_device(name: str) -> None:
    found = monitored(load(EXAMPLES / name))
    text = write_monitored(found)
    assert read_monitored(text) == found
    assert '"parameters": {}' in text or "fence" not in text.replace('"commit_fence"', "")


def test_it_needs_nothing_that_its_machine_lacks() -> None:
    there = {"tuchanka", "pydantic", "pydantic_core", "prometheus_client", "cronsim", *sys.stdlib_module_names}
    for name, text in render_bundle(collector.__name__).items():
        assert {module.partition(".")[0] for module, _ in imports(text)} <= there, name
