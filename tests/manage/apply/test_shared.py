"""The CIB and the DCS by their meaning, as real nodes had them."""

import json
import math
from pathlib import Path

import pytest
from benchmarks.results import read

from tuchanka.cluster.contract.configuration import ChangeImpact, configuration_of
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.manage.apply.planning.compare import compare_shared_keys
from tuchanka.migrations.servers.r02_shared_record import infer_shared_record
from tuchanka.stacks.pacemaker.cib import actions, meaning, with_keys, with_provider
from tuchanka.stacks.pacemaker.configuration import Patch
from tuchanka.stacks.patroni.configuration import flatten, read_bootstrap
from tuchanka.topology.load import load

ROOT, RECORDED = Path(__file__).parents[3], Path(__file__).with_name("recorded")
LIVE, RENDERED, LESS = (
    (RECORDED / f"{name}.xml").read_text() for name in ("live", "rendered", "without-standby-vip")
)
BAN = '<constraints><rsc_location id="cli-ban" rsc="krogan2-clone" node="tuchanka2b" score="-INFINITY"/>'


def test_a_running_cluster_means_what_was_rendered():
    assert meaning(LIVE) == meaning(RENDERED)
    assert meaning(LIVE)["property stonith-watchdog-timeout"] == "4300ms"


@pytest.mark.parametrize(
    ("old", "new", "same"),
    [
        ('timeout="30s"', 'timeout="30000ms"', True),
        ('id="order-', 'id="another-', True),
        ('"Promoted"', '"Master"', True),
        ('timeout="30s"', 'timeout="31s"', False),
        ('provider="tuchanka"', 'provider="heartbeat"', False),
        ("<constraints>", BAN, False),
    ],
)
def test_ids_and_spelling_mean_nothing(old: str, new: str, same: bool):
    assert old in LIVE
    assert (meaning(LIVE.replace(old, new)) == meaning(LIVE)) == same


def test_a_vip_goes_and_comes_beside_somebodys_constraint():
    live = LIVE.replace("<constraints>", BAN)
    found = compare_shared_keys(
        "c", meaning(LESS), [meaning(RENDERED)], meaning(live), lambda _: ChangeImpact("vip"), "hand"
    )
    keys = [difference.subject for difference in found if not difference.by_hand]
    after = with_keys(live, LESS, keys)
    assert meaning(after) == meaning(LESS.replace("<constraints>", BAN))
    assert meaning(with_keys(after, RENDERED, keys)) == meaning(live)


@pytest.mark.parametrize(("live", "origin"), [("1800s", "version"), ("900s", "hand")])
def test_without_a_record_the_former_timeout_of_a_promotion_is_no_manual_change(live: str, origin: str):
    topology = load(ROOT / "examples/pair.toml")
    (cluster,) = topology.clusters
    wanted, found = (
        meaning(LIVE.replace('"promote" timeout="1800s"', f'"promote" timeout="{value}"')) for value in ("24h", live)
    )
    record = infer_shared_record(topology, cluster, wanted)
    differences = compare_shared_keys("c", wanted, [wanted], found, lambda _: ChangeImpact("nothing"), "hand", record)
    assert [difference.origin for difference in differences] == [origin]


def test_a_copy_that_goes_is_known_by_its_new_ban():
    banned = LIVE.replace("<constraints>", BAN)
    assert Patch(LIVE, banned).bans == ["location node=tuchanka2b rsc=krogan2-clone score=-INFINITY"]
    assert Patch(banned, banned).bans == Patch(banned, LIVE).bans == []
    assert Patch(LIVE.replace("krogan2", "other"), banned).bans == []


def test_options_and_the_agent_change_and_nothing_else():
    wanted = with_provider(RENDERED, "ocf:heartbeat:pgsqlms").replace('"4300ms"', '"10s"').replace('"60s"', '"61s"')
    keys = {key for key, _ in meaning(wanted).items() - meaning(LIVE).items()}
    assert keys == {"resource krogan2", "property stonith-watchdog-timeout", "rsc_defaults failure-timeout"}
    assert meaning(with_keys(LIVE, wanted, keys)) == meaning(wanted)
    assert meaning(with_keys(LIVE, wanted, ())) == meaning(LIVE)


def test_what_pacemaker_would_do_is_read():
    found = actions((RECORDED / "simulation.txt").read_text())
    assert ("Restart", "krogan2") in found
    assert ("Stop", "krogan2s1-vip") in found


def test_a_new_dcs_has_what_was_rendered():
    file = machine_files(load(ROOT / "tests/asynchronous/patroni.toml"), "tuchanka2a")["/etc/patroni/17-krogan2.yml"]
    assert dict(read_bootstrap(file.content)) == dict(flatten(json.loads((RECORDED / "dcs.json").read_text())))


@pytest.mark.parametrize("example", [None, "stock", "three-sites", "patroni"])
def test_the_outage_of_a_switchover_is_a_measured_figure(example: str | None):
    rows = [row for row in read() if row.table == "switchover by nodes" or row.row == "switchover"]
    figures = (row.figures.get(column) for row in rows for column in ("Pacemaker", "Patroni", "write outage"))
    measured = {math.ceil(float(figure.split()[0])) for figure in figures if figure}
    topology = load(ROOT / f"examples/{example}.toml" if example else None)
    for cluster in topology.clusters:
        assert configuration_of(cluster).switchover_s(topology, cluster) in measured
