"""Nodes of earlier versions: which commands refuse them, what a start prepares, and what their programs can read."""

import json
import subprocess
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from tests import clock
from tests.conftest import ROOT
from tests.postgres.recording import RecordingNode
from tests.refusals import raises_code
from tuchanka.api import opening
from tuchanka.api.call import Call
from tuchanka.base.errors import DeploymentError, MachineError
from tuchanka.base.files import File
from tuchanka.base.instance_paths import FETCH
from tuchanka.cluster.deployment.revision import REVISION, Stamp
from tuchanka.cluster.state_store.journal import Link, UpgradeEntry, write_entry
from tuchanka.manage.apply.planning import migrating
from tuchanka.manage.apply.planning.model import Difference, Plan
from tuchanka.migrations.servers import older_nodes, order
from tuchanka.migrations.servers.old_files import render_source_removal
from tuchanka.migrations.servers.older_nodes import NEW_BOUNDED, PREVIOUS_RELEASE, prepare_start, refuse_older_nodes
from tuchanka.migrations.servers.r71_pair_settings import keep_known_keys, put_pair_settings
from tuchanka.node.pair.settings import find_settings_file
from tuchanka.topology.load import parse

TOPOLOGY = parse('archive.host = "witness"\n' + (ROOT / "examples/pair.toml").read_text(), "pair.toml")
(CLUSTER,) = TOPOLOGY.clusters
FIRST, SECOND = (node.name for node in CLUSTER.nodes)


def deploy(first: Any, second: Any, folder: Path = Path()) -> Any:
    """Return a deployment whose nodes give these replies to every command."""
    nodes = {FIRST: RecordingNode({"": first}), SECOND: RecordingNode({"": second})}
    for name, node in nodes.items():
        node.name = name
    return SimpleNamespace(topology=TOPOLOGY, machine=nodes.get, made=lambda _: True, path=folder)


def record_of(revision: int) -> str:
    return f"recorded\n{revision} 0.3.0  tuchanka\n"


@pytest.mark.parametrize(("record", "version"), [(record_of(PREVIOUS_RELEASE - 1), "0.3.0"), ("recorded\n", "early")])
def test_a_node_from_before_the_previous_release_is_refused(record: str, version: str):
    with raises_code(DeploymentError, "older-version", f"{SECOND}.*{version}.*tuchanka apply"):
        clock.run(refuse_older_nodes(deploy(record_of(REVISION), record)))


@pytest.mark.parametrize("reply", [record_of(PREVIOUS_RELEASE), "", MachineError("is off")])
def test_the_previous_release_a_reinstalled_node_and_a_lost_node_are_not_refused(reply: Any):
    deployment = deploy(record_of(REVISION), reply)
    clock.run(refuse_older_nodes(deployment))
    assert deployment.machine(SECOND).find_all("applied.sha256")


def test_only_a_command_that_can_end_a_move_accepts_older_nodes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    deployment = deploy(record_of(59), record_of(59), tmp_path)
    with raises_code(DeploymentError, "older-version"):
        opening.require_recent_nodes(Call(command="move"), deployment)
    monkeypatch.setattr(opening.moves, "read_all", lambda _: ["a move"])
    opening.require_recent_nodes(Call(command="move"), deployment)
    with raises_code(DeploymentError, "older-version"):
        opening.require_recent_nodes(Call(command="switchover"), deployment)


def test_an_upgrade_that_an_old_version_has_begun_can_be_finished_on_its_nodes(tmp_path: Path):
    deployment = deploy(record_of(59), record_of(59), tmp_path)
    write_entry(tmp_path, UpgradeEntry("krogan2", link=Link(FIRST, 15, 17)))
    opening.require_recent_nodes(Call(command="upgrade"), deployment)
    with raises_code(DeploymentError, "older-version"):
        opening.require_recent_nodes(Call(command="update"), deployment)


def test_a_start_replaces_only_an_old_restore_command_and_gives_it_a_library(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(older_nodes, "replace_file", replace_file := AsyncMock())
    clock.run(prepare_start(deploy("", "old\n"), CLUSTER))
    written = [call.args for call in replace_file.call_args_list]
    assert [(node.name, path) for node, path, *_ in written] == [(SECOND, NEW_BOUNDED), (SECOND, FETCH)]
    assert f"'{Path(NEW_BOUNDED).name}'" in written[1][2].content


def test_a_start_leaves_absent_nodes_alone():
    deployment = deploy("", "old\n")
    clock.run(prepare_start(deployment, CLUSTER, away=[SECOND]))
    assert [bool(deployment.machine(name).find_all("source-")) for name in (FIRST, SECOND)] == [True, False]


def test_only_the_source_files_of_the_clusters_instances_are_removed(tmp_path: Path):
    for name in ("source-krogan2.conf", "source-of-the-administrator.conf"):
        (tmp_path / name).touch()
    script = render_source_removal(CLUSTER).replace("/etc/pgbackrest/conf.d", str(tmp_path))
    subprocess.run(["sh", "-ec", script + script], check=True)
    assert [file.name for file in tmp_path.iterdir()] == ["source-of-the-administrator.conf"]


def test_a_keeper_gets_new_values_only_for_the_keys_that_it_has():
    rendered, path = '{"data": "/18", "lease_ms": 3900}', find_settings_file("shop")
    assert json.loads(keep_known_keys(rendered, '{"data": "/17"}')) == {"data": "/18"}
    files = {path: File(rendered), "/etc/other": File("")}
    assert clock.run(put_pair_settings(RecordingNode({"cat": '{"data": "/17"}'}), files)).keys() == {"/etc/other"}
    assert clock.run(put_pair_settings(RecordingNode({"cat": ""}), files)) == files


CURRENT = Plan(stamps=dict.fromkeys((FIRST, SECOND), Stamp(REVISION)))
OUTDATED = Difference(SECOND, "file", "/etc/default/etcd", "version", "service", outdated=True)


@pytest.mark.parametrize(
    ("plan", "is_probed"),
    [
        (CURRENT, False),
        (replace(CURRENT, stamps={FIRST: Stamp(REVISION), SECOND: Stamp(45)}), True),
        (replace(CURRENT, differences=(OUTDATED,)), True),
    ],
    ids=["up to date", "an older stamp", "new programs beside old files"],
)
def test_only_a_cluster_that_is_not_up_to_date_is_probed_for_migrations(
    plan: Plan, is_probed: bool, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(order, "find_migrations", probe := AsyncMock(return_value=[]))
    monkeypatch.setattr(migrating, "find_untrusted", AsyncMock(return_value=CLUSTER.instances))
    migrations = clock.run(migrating.find_migrations(deploy("", ""), CLUSTER, plan))
    assert (probe.called, [migration.title for migration in migrations]) == (is_probed, [migrating.NEW_CERTIFICATES])


def test_the_plan_warns_only_of_nodes_from_before_the_previous_release():
    stamps = {FIRST: Stamp(PREVIOUS_RELEASE), SECOND: Stamp(PREVIOUS_RELEASE - 1), "witness": Stamp()}
    assert [warning.where for warning in migrating.warn_of_older_nodes(Plan(stamps=stamps), TOPOLOGY)] == [SECOND]
