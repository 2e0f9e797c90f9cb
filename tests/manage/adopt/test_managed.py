"""What ``apply`` would change in the three recorded clusters, and what it refuses."""

import asyncio
import hashlib
import subprocess
from dataclasses import replace
from pathlib import Path
from xml.etree.ElementTree import fromstring, tostring

import pytest

from tests.fake_machines import FakeProvider, Step
from tests.manage.adopt.ours import with_our_timeouts
from tests.manage.adopt.test_adoption import adopt, hosts_of
from tuchanka.base.files import File
from tuchanka.base.quoting import with_variables
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.manage.adopt.apply import find_topology_obstacles, list_other_drift
from tuchanka.stacks.common.replacing import REPLACE
from tuchanka.stacks.pacemaker import cib
from tuchanka.stacks.pacemaker.adopt import editing
from tuchanka.stacks.pacemaker.adopt.adjust import (
    NEEDED,
    OF_POSTGRES,
    CibChange,
    NodeView,
    change_cib,
    compare,
    find_helper_changes,
)
from tuchanka.stacks.pacemaker.adopt.cib import read_cib
from tuchanka.stacks.pacemaker.adopt.corosync import read_corosync
from tuchanka.stacks.pacemaker.observe.readiness import COROSYNC
from tuchanka.stacks.pacemaker.render.helpers import AGENT, SETTINGS
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.stacks.pacemaker.timing.timeouts import Timing
from tuchanka.stacks.patroni.adopt.adjust import find_changes, find_short_watchdogs
from tuchanka.stacks.patroni.settings import settings_of
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

OF_PACEMAKER = pytest.mark.parametrize("name", ["pair", "trio"])


def found(name: str) -> Topology:
    return adopt(hosts_of(name)).topology


def ours(name: str, old: str = "", new: str = "") -> Topology:
    text = with_our_timeouts(name, adopt(hosts_of(name)).text)
    assert old in text
    return parse(text.replace(old, new), found(name).source)


def timing(topology: Topology) -> Timing:
    return timing_of(topology, topology.clusters[0])


def change(name: str, topology: Topology, live: str = "") -> CibChange:
    live = live or f"<cib>{hosts_of(name)[0]['cib']}</cib>"
    wait_ms = found(name).overrides.get(editing.WAIT)
    return change_cib(live, topology.clusters[0], timing(topology), wait_ms)


@OF_PACEMAKER
def test_the_topology_as_found_changes_nothing(name: str) -> None:
    topology, text = found(name), hosts_of(name)[0]["corosync"]
    assert change(name, topology).lines == ()
    assert editing.edit_corosync(text, timing(topology)) == text
    assert editing.render_helpers(topology.clusters[0], timing(topology)) == {}


@pytest.mark.parametrize("name", ["pair", "trio", "pat"])
def test_our_timeouts_are_no_obstacle_and_no_other_drift(name: str) -> None:
    topology = ours(name)
    now = replace(topology, overrides=found(name).overrides, clusters=found(name).clusters)
    assert [*find_topology_obstacles(topology)] == []
    assert list_other_drift(now, topology) == ()
    assert list_other_drift(now, ours(name, "10.77.0.12", "10.77.0.22"))


@OF_PACEMAKER
def test_corosync_gets_the_timeouts_and_keeps_its_other_lines(name: str) -> None:
    text, wanted = hosts_of(name)[0]["corosync"], timing(ours(name))
    edited = editing.edit_corosync(text, wanted)
    old, new = read_corosync(text), read_corosync(edited)
    assert new.timeouts == {key: getattr(wanted, key) for key in old.timeouts}
    assert old.keys.items() <= new.keys.items()
    assert new.keys["totem.interface.knet_ping_timeout"] == str(wanted.knet_ping_timeout_ms)
    assert editing.edit_corosync(edited, wanted) == edited
    assert read_corosync(editing.edit_corosync(edited, timing(found(name)))).timeouts == old.timeouts


def test_other_resources_stay_as_they_are() -> None:
    made = change("trio", ours("trio"))
    old, new = cib.meaning(made.old), cib.meaning(made.agents)
    changed = {key.split()[1] for key, _ in old.items() ^ new.items()}
    assert changed == {"Shop-DB", "dc-deadtime"}
    assert made.exchanged == ("ms_shop",)
    assert change("trio", ours("trio"), made.agents).lines == ()


def test_a_shorter_wait_makes_nodes_reset_themselves() -> None:
    new = cib.meaning(change("pair", ours("pair")).agents)
    assert (new["property no-quorum-policy"], new["property fence-reaction"]) == ("suicide", "panic")
    assert new["resource pgsqld parameter pghost"] == "/var/run/postgresql"
    assert "property no-quorum-policy" not in cib.meaning(change("pair", ours("pair", "5800", "10800")).agents)


@OF_PACEMAKER
def test_adopt_reads_back_what_apply_has_installed(name: str) -> None:
    topology = ours(name)
    files = editing.render_helpers(topology.clusters[0], timing(topology))
    new = tostring(next(fromstring(change(name, topology).agents).iter("configuration")), encoding="unicode")  # noqa: S314
    again = adopt(hosts_of(name, cib=new.strip(), helpers=files[SETTINGS].content)).topology
    assert again.helpers == topology.helpers
    assert again.clusters == found(name).clusters
    for key in ("monitor_timeout_s", "promote_timeout_s", "demote_timeout_s", "busy_timeout_s", "hang_timeout_s"):
        assert getattr(timing(again), key) == getattr(timing(topology), key)
    assert adopt(hosts_of(name, cib=new.strip())).topology.clusters != again.clusters  # an agent of unknown origin
    without_watch = files[SETTINGS].content.replace("WATCH_PATIENCE_S", "# ")
    assert adopt(hosts_of(name, cib=new.strip(), helpers=without_watch)).topology.helpers.stock


@pytest.mark.parametrize(
    ("name", "old", "parameter", "hint"),
    [
        ("pair", "", "", ""),
        ("trio", "", "", ""),
        ("pair", "sbd_servant_s = 3\n", "", "set sbd_servant_s = 3 in [timing]"),
        ("pair", "stonith_watchdog_timeout_ms = 5800\n", "", "= 10800 in [timing], or 5800 if"),
        ("trio", "device_timeout_s = 60\n", "", "set device_timeout_s = 60 in [timing]"),
        ("pair", "", "pghost", "helpers.stock = true"),
    ],
)
def test_refusals(name: str, old: str, parameter: str, hint: str) -> None:
    topology, text = ours(name, old), hosts_of(name)[0]["cib"]
    text = text.replace('name="bindir" value="/', f'name="{parameter}" value="') if parameter else text
    refusals = editing.find_refusals(
        topology.clusters[0],
        timing(topology),
        read_cib(fromstring(text)),  # noqa: S314
        found=found(name).overrides,
        asked=topology.overrides,
    )
    assert [hint in todo for _, todo in refusals] == [True] * bool(hint)


def test_the_plan_for_the_helpers_refuses_nothing(tmp_path: Path) -> None:
    topology, host = ours("pair"), hosts_of("pair")[0]

    def answer(step: Step) -> Completed:
        if "pg_settings" in step.stdin:
            return Completed(0, "".join(f"{name}|1\n" for name in OF_POSTGRES), "")
        look = f"@@helpers\n@@cmap\n@@device\n@@digests\n@@programs\n{' '.join(NEEDED)}\n"
        return Completed(0, f"<cib>{host['cib']}</cib>" if "cibadmin" in step.what else look, "")

    provider, cluster = FakeProvider(answer), topology.clusters[0]
    for node in cluster.nodes:
        provider.machine(node.name).on = True
        asyncio.run(provider.machine(node.name).put({COROSYNC: File(host["corosync"])}))
    comparison = asyncio.run(compare(Lab(StateFolder(tmp_path), topology, provider), cluster, found("pair")))
    assert not comparison.refusals


def test_a_resource_from_a_template_is_refused() -> None:
    text = hosts_of("pair")[0]["cib"].replace('<primitive id="pgsqld"', '<primitive template="paf" id="pgsqld"')
    assert [*editing.find_shared_definitions(fromstring(text), ours("pair").clusters[0])]  # noqa: S314


def test_only_helpers_from_apply_are_removed() -> None:
    files = editing.render_helpers(ours("pair").clusters[0], timing(ours("pair")))
    digests = {path: hashlib.sha256(file.content.encode()).hexdigest() for path, file in files.items()}
    view = NodeView("", {}, digests, files[SETTINGS].content, ())
    assert find_helper_changes(view, files) == {}
    assert find_helper_changes(view, {}) == dict.fromkeys(files)
    assert find_helper_changes(replace(view, settings=""), {}) == {}
    assert [*find_helper_changes(replace(view, digests=digests | {AGENT: "0"}), files)] == [AGENT]


def test_patroni_gets_the_keys_that_differ() -> None:
    was, wanted = found("pat").clusters[0], settings_of(ours("pat").clusters[0])
    assert find_changes(was.patroni.keys, settings_of(was)) == {}
    assert find_changes(was.patroni.keys, wanted) == {"ttl": "20", "loop_wait": "2", "retry_timeout": "5"}
    margins = {"a": "", "b": "  safety_margin: -1", "c": "#  safety_margin: 15", "d": "  safety_margin: 15"}
    assert ["on d" in what for what, _ in find_short_watchdogs(wanted, margins)] == [True]


def test_replaced_files_are_kept(tmp_path: Path) -> None:
    link, real, gone, new = (tmp_path / name for name in ("link", "real", "gone", "sub/new"))
    for path in (real, gone):
        path.write_text("old")
    real.chmod(0o600)
    link.symlink_to(real)
    for staged in (Path(f"{tmp_path}/staged{path}") for path in (link, new)):
        staged.parent.mkdir(parents=True, exist_ok=True)
        staged.write_text("new")
    script = with_variables(REPLACE, staged=tmp_path / "staged", kept=tmp_path / "kept", paths=f"{link} {gone} {new}")
    subprocess.run(["sh", "-ec", script], check=True)
    assert (link.is_symlink(), real.read_text(), real.stat().st_mode & 0o777) == (True, "new", 0o600)
    assert (gone.exists(), new.read_text()) == (False, "new")
    assert [Path(f"{tmp_path}/kept{path}").read_text() for path in (link, gone)] == ["old", "old"]


def test_the_new_names_of_the_fencing_options_override_the_old_names() -> None:
    told = {"fencing-reaction": "panic", "fencing-timeout": "9", "stonith-timeout": "5"}
    options = "".join(f'<nvpair name="{name}" value="{value}"/>' for name, value in told.items())
    text = f"<c><crm_config><cluster_property_set>{options}</cluster_property_set></crm_config></c>"
    assert read_cib(fromstring(text)).properties == {"fence-reaction": "panic", "stonith-timeout": "9"}  # noqa: S314
