"""A deployment keeps the defaults of its version until ``apply``, and ``plan`` names each new default."""

import json
import tomllib
from pathlib import Path

import pytest

from tests.migrations.versions import LABS, RELEASED, SERVERS, unpack_stored
from tests.topologies import add_keys, render_addresses
from tuchanka.api import unapplied_defaults
from tuchanka.api.call import Call
from tuchanka.api.opening import load_topology, open_as_described
from tuchanka.base.errors import MachineError
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment import servers
from tuchanka.cluster.deployment.folder import StateFolder, topology_at
from tuchanka.cluster.state_store.journal import ApplyEntry, read_entry
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.apply.words import describe_plan
from tuchanka.migrations.changed_defaults import (
    CHANGED_DEFAULTS,
    keep_old_defaults,
    list_new_defaults,
    write_old_defaults,
)
from tuchanka.topology.differ import differences
from tuchanka.topology.load import parse
from tuchanka.trials.campaign.history import load_recorded_topology, record_topology

PAIR, FOUR = render_addresses("ab"), render_addresses("aabb")
PATRONI = 'stack = "patroni"\n'
OLD_FILES = (
    PAIR + '[archive]\nhost = "qw"\npassphrase_file = "passphrase"\n',
    add_keys(PAIR, cluster="witness = true\n", instance="synchronous = { fallback = true }\n"),
    add_keys(PAIR, cluster=f"{PATRONI}witness = true\n", instance="synchronous = {}\n"),
    add_keys(FOUR, cluster="witness = true\n", instance="synchronous = {}\n"),
    add_keys(FOUR, cluster=f"{PATRONI}witness = true\n", instance="synchronous = {}\n"),
)
ASYNCHRONOUS = add_keys(PAIR, cluster="witness = true\n")


def test_each_row_is_written_where_it_matters_and_then_named_by_the_plan():
    named = set()
    for text in OLD_FILES:
        stored = write_old_defaults(text, 2)
        assert write_old_defaults(stored, 2) == stored
        assert tomllib.loads(keep_old_defaults(text, stored)) == tomllib.loads(stored)
        assert list_new_defaults(f"{stored}# kept\n", stored) == ()
        named |= {default.consequence for default in list_new_defaults(text, stored)}
    assert named == {row.consequence for row in CHANGED_DEFAULTS}


def test_the_plan_shows_the_consequence_and_the_key_that_keeps_the_old_behaviour():
    plan = Plan(new_defaults=list_new_defaults(ASYNCHRONOUS, write_old_defaults(ASYNCHRONOUS, 2)))
    first, consequence, keep, *_ = describe_plan(plan, parse(ASYNCHRONOUS, "my.toml"))
    assert first == "clusters.prod.instances.shop.synchronous: a new default"
    assert "loses no acknowledged commit" in consequence
    assert keep.endswith("set synchronous = false in clusters.prod.instances.shop")


def test_a_key_that_the_user_has_changed_is_no_new_default():
    edited = add_keys(ASYNCHRONOUS, cluster='rejoin = "automatic"\n')
    stored = write_old_defaults(ASYNCHRONOUS, 2)
    kept = parse(keep_old_defaults(edited, stored), "my.toml")
    assert differences(parse(stored, "stored"), kept) == ('clusters.prod.rejoin: was "manual", is now "automatic"',)


@pytest.mark.parametrize(("commit", "kind"), [*((c, "lab") for c in LABS), *((c, "servers") for c in SERVERS)])
def test_every_stored_topology_lacks_what_its_file_has_omitted(tmp_path: Path, commit: str, kind: str):
    folder = StateFolder(unpack_stored(commit, kind, tmp_path))
    clusters = tomllib.loads(folder.topology_file.read_text())["clusters"]
    others = [parse(run.topology, "change", existing=True) for run in read_entry(tmp_path, ApplyEntry()).runs]
    for topology in filter(None, (folder.load_topology(), topology_at(folder, "setup"), *others)):
        for cluster in topology.clusters:
            table = clusters[cluster.name]
            assert cluster.rejoin == table.get("rejoin", "manual")
            for instance in cluster.instances:
                assert bool(instance.synchronous) == ("synchronous" in table["instances"][instance.name])
                assert not instance.failover_slots


def test_the_journal_of_format_3_is_migrated(tmp_path: Path):
    run = {"number": 1, "began": "", "user": "", "what": [], "topology": PAIR, "outcome": "not finished"}
    entry = {"kind": "apply", "name": "", "runs": [run], "notes": {"replaced": {"pg1": PAIR}}}
    (tmp_path / "changes").mkdir()
    (tmp_path / "changes/journal.json").write_text(json.dumps({"serial": 1, "entries": [entry]}))
    (tmp_path / "lab.json").write_text(json.dumps({"format": 3, "provider": "servers"}))
    migrated = read_entry(tmp_path, ApplyEntry())
    assert migrated.runs[0].topology == migrated.notes["replaced"]["pg1"] == write_old_defaults(PAIR, 3) != PAIR


def test_a_recorded_run_keeps_the_defaults_of_its_version(tmp_path: Path):
    (file := tmp_path / "topology.toml").write_text(ASYNCHRONOUS)
    assert not load_recorded_topology(file).clusters[0].instances[0].is_pair
    record_topology(file, ASYNCHRONOUS)
    assert load_recorded_topology(file).clusters[0].instances[0].is_pair


@pytest.mark.parametrize(("command", "is_kept"), [("up", True), ("status", True), ("plan", False), ("check", False)])
def test_a_labs_unchanged_file_means_what_is_deployed_except_to_plan(tmp_path: Path, command: str, is_kept: bool):
    folder = StateFolder(unpack_stored(RELEASED, "lab", tmp_path / "lab"))
    (file := tmp_path / "my.toml").write_text(folder.topology_file.read_text())
    topology, _ = load_topology(Call(folder.path, file, command))
    assert (differences(folder.load_topology(), topology) == ()) == is_kept


class Node:
    """Shows a state of this format with ``ASYNCHRONOUS`` as its topology, or does not answer."""

    def __init__(self, state_format: int | None) -> None:
        self.state_format = state_format

    async def run(self, argv: list[str], timeout: float) -> Completed:
        if self.state_format is None:
            raise MachineError("is unreachable", where="pg1")
        return Completed(0, f"{json.dumps({'format': self.state_format})}\0{ASYNCHRONOUS}", "")


@pytest.mark.parametrize(
    ("has_old_copy", "formats", "is_pair"),
    [
        (False, (None, 2), False),
        (False, (None, None), True),
        (True, (None, None), False),
        (True, (4, 4), True),  # another administrator has applied the new defaults
    ],
)
def test_status_judges_servers_by_the_defaults_that_they_have(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_old_copy: bool, formats: tuple[int | None], is_pair: bool
):
    (file := tmp_path / "my.toml").write_text(ASYNCHRONOUS)
    copy = StateFolder(tmp_path / "copy")
    if has_old_copy:
        unpack_stored(RELEASED, "servers", copy.path)
        copy.topology_file.write_text(ASYNCHRONOUS)
    nodes = dict(zip(("pg1", "pg2"), map(Node, formats), strict=True))
    monkeypatch.setattr(servers, "find_last_copy", lambda *_: copy)
    monkeypatch.setattr(unapplied_defaults, "server_of", lambda _, name: nodes[name])
    deployment = open_as_described(Call(topology=file, command="status"))
    assert deployment.topology.clusters[0].instances[0].is_pair == is_pair
