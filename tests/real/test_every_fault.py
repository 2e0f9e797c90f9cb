"""Every fault that this host can inject, once on the recommended cluster.

With ``LOAD=habits``, or another value of ``--load``, the cluster has large machines in distant sites, and that load.
"""

import json
import os
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import CLUSTER, NODES, RealLab
from tests.real.messages import CAUSES, ON_CALL, read_time, wait_until_settled
from tests.real.outages import check_outages
from tests.real.pairs import LARGE_AND_DISTANT, RECOMMENDED, omit_included_faults, run_trial, start_pair
from tuchanka.api.injecting import explain_unavailable
from tuchanka.machines.providers.registry import kind
from tuchanka.topology.load import parse
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.targets import unfit

LOAD = os.environ.get("LOAD")
# Only long tests are recorded, and the durations under a load must not determine the shards.
pytestmark = [pytest.mark.lab, pytest.mark.apart, *([] if LOAD else [pytest.mark.long])]

TEXT = ON_CALL + (LARGE_AND_DISTANT if LOAD else RECOMMENDED)
TOPOLOGY = parse(TEXT, "pair.toml")
# The faults of other services and of devices need their own labs: services/test_faults, test_routed, test_fencing.
FITTING = [fault for fault in CATALOGUE.values() if not unfit(fault, TOPOLOGY, TOPOLOGY.cluster(CLUSTER))]
POSSIBLE = [fault.name for fault in FITTING if not explain_unavailable(fault, kind(TOPOLOGY.provider).missing())]
OWN_CHECKS = {"accident": {"point in time"}, "total-loss": {"lost log"}, "cut-from-cluster": {"changes"}}
RESETS = {"network-outage": 0, "cut-from-cluster": 0, "kill-sbd": 1}
"""A node is reset only if it cannot withdraw."""


@pytest.fixture(scope="module")
def started(watched: Watched, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealLab]:
    assert watched
    with start_pair(TEXT, tmp_path_factory.mktemp("pair")) as lab:
        yield lab


@pytest.fixture
def pair(started: RealLab) -> Iterator[RealLab]:
    yield started
    started.repair()


def test_a_campaign_takes_every_possible_fault_by_default(started: RealLab) -> None:
    catalogue = json.loads(started.run("fault", "list", "--json").stdout)
    listed = {fault.name for fault in FITTING} & {fault["name"] for fault in catalogue if fault["available"]}
    planned = json.loads(started.run("test", CLUSTER, "--dry-run", "--json").stdout)
    assert {trial["fault"] for trial in planned["trials"]} == listed == set(POSSIBLE)


def count_boots(lab: RealLab) -> int:
    return sum(lab.supervisor_said(node).count("booted") for node in NODES)


@pytest.mark.parametrize("fault", omit_included_faults(POSSIBLE))
def test_the_pair_recovers(pair: RealLab, tmp_path: Path, fault: str) -> None:
    if CATALOGUE[fault].family == "network":  # without a command between them, three cuts are a flapping link
        pair.run("maintenance", "off", CLUSTER)
    wait_until_settled(pair)
    primary, boots = pair.primary, count_boots(pair)
    trial = run_trial(pair, fault, tmp_path, *(("--load", LOAD) if LOAD else ()))
    assert not trial["uncounted"]
    assert not trial["lost"] or "commits" in CATALOGUE[fault].exempt, trial["failures"]
    assert trial["recovered"], trial["failures"]
    assert OWN_CHECKS.get(fault, set()) <= {check["name"] for check in trial["checks"] if check["outcome"] == "kept"}
    assert trial["unattended"] or CATALOGUE[fault].needs_command
    if fault in RESETS and not LOAD:
        assert trial["redundancy_s"] > 0
        assert count_boots(pair) == boots + RESETS[fault]
    assert pair.state()["problems"] == []
    check_messages(pair, fault, primary, tmp_path)
    check_outages(pair, tmp_path)


def check_messages(lab: RealLab, fault: str, primary: str, out: Path) -> None:
    history = map(json.loads, (out / "history.jsonl").read_text().splitlines())
    moments = {event["kind"]: event["t"] + time.time() - time.monotonic() for event in history if "t" in event}
    messages = wait_until_settled(lab, moments["trial-started"])
    assert [message["state"] for message in messages[-1:]] in ([], ["closed"])
    if CATALOGUE[fault].family == "operations":
        assert messages == []
    if fault == "total-loss":
        assert not any("none was lost" in message["text"] for message in messages)
    if fault in CAUSES:
        role, kinds = CAUSES[fault]
        machines = {"primary": {primary}, "standby": {*NODES} - {primary}, "both": {*NODES}, "either": set()}[role]
        right = [
            read_time(message) - moments["fault-injected"]
            for message in messages
            if machines <= {*message["machines"].split()} and not kinds.isdisjoint(message["causes"].split())
        ]
        assert right, f"no message names {machines} and one of {kinds}"
        print(f"\n{fault} was named after {right[0]:.0f} s, and took {len(messages)} messages")  # noqa: T201
