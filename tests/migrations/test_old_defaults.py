"""A deployment of 0.2.0 or earlier keeps its defaults as keys, and no file without them can be applied."""

from pathlib import Path

import pytest

from tests.conftest import ROOT
from tests.manage.apply.test_host_moves import decide
from tests.manage.apply.test_networks import CLOUD
from tests.migrations.versions import unpack_stored
from tests.refusals import raises_code
from tests.topologies import ASYNCHRONOUS, add_weak_keys, spell_out_pair
from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.deployment.folder import StateFolder, topology_at
from tuchanka.migrations.old_defaults import add_old_defaults
from tuchanka.topology.differ import find_key_changes
from tuchanka.topology.edit import set_key
from tuchanka.topology.endpoint import list_trusted_subnets, replicates_through_vip
from tuchanka.topology.load import parse

KEYS = {
    "through_vip": ("clusters", "prod", "instances", "shop", "synchronous", "through_vip"),
    "trust_subnet": ("witness", "trust_subnet"),
}


@pytest.mark.parametrize(("commit", "is_old"), [("8425ae85", True), ("68c5ec60", False)])
def test_the_pair_of_an_old_lab_and_of_its_snapshot_uses_the_vip(tmp_path: Path, commit: str, is_old: bool):
    folder = StateFolder(unpack_stored(commit, "lab", tmp_path))
    for topology in (folder.load_topology(), topology_at(folder, "setup")):
        assert replicates_through_vip(topology, topology.clusters[0].instances[0]) is is_old


@pytest.mark.parametrize("name", ["routed", "three-sites", "patroni", "servers", "two-clusters", "archive"])
def test_a_key_is_added_exactly_where_the_old_default_differs(name: str):
    folder = "tests/asynchronous" if name in {"patroni", "two-clusters", "archive"} else "examples"
    text = (ROOT / folder / f"{name}.toml").read_text()
    text = (
        spell_out_pair(text)
        if name in {"routed", "servers"}
        else add_weak_keys(text.replace(ASYNCHRONOUS, "synchronous = {}\n"))
    )
    plain, migrated = parse(text, name), parse(add_old_defaults(text), name)
    assert list_trusted_subnets(migrated) == migrated.subnets
    expected = {"witness.trust_subnet"} if list_trusted_subnets(plain) != plain.subnets else set()
    for cluster in (cluster for cluster in plain.clusters if cluster.traits.standbys_follow_vip):
        pairs = (instance.name for instance in cluster.instances if instance.is_pair and instance.has_vip)
        expected |= {f"clusters.{cluster.name}.instances.{pair}.synchronous.through_vip" for pair in pairs}
    assert {change.key for change in find_key_changes(plain, migrated)} == expected


@pytest.mark.parametrize("key", KEYS)
def test_apply_refuses_a_file_without_the_key_and_names_the_line(key: str):
    applied = add_old_defaults(CLOUD)
    with raises_code(DeploymentError, "key-unchangeable", f"add `{key} = true`"):
        decide(applied, set_key(applied, KEYS[key], None))
