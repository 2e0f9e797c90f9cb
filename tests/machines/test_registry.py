import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.imports import imports
from tuchanka.base.errors import TopologyError
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.state_store.marker import guess_provider
from tuchanka.machines.base import bmc_of
from tuchanka.machines.providers import registry
from tuchanka.machines.providers.bridge import interface
from tuchanka.machines.providers.nspawn import provider
from tuchanka.machines.systems.debian_image import POSTGRESQL
from tuchanka.topology.load import load
from tuchanka.topology.types import Topology

ROOT = Path(__file__).parents[2]
DEFAULT = load(None)
# What only providers know of each other.
INNER = tuple(f"tuchanka.machines.providers.{name}" for name in ("nspawn", "bridge", "recipe", "disk_images"))
# Unit tests may look into a provider; who uses one may not. But what a real lab leaves on the host, or has in its
# machines' folders, is looked at past the program.
BEHIND = {ROOT / "tests/real/lab.py", ROOT / "tests/real/leftovers.py"}
OUTSIDE = ("src/tuchanka", "tests/real", "benchmarks")
INSIDE = ROOT / "src/tuchanka/machines"
# These make stock servers out of containers and virtual machines, without a lab around them.
BEDS = {ROOT / "tests/real/bed/__main__.py", ROOT / "tests/real/vms/servers.py"}


def importers(files: Iterator[Path]) -> list[str]:
    return sorted(
        f"{file.relative_to(ROOT)} imports {name}"
        for file in files
        for name in (f"{module}.{name}".rstrip(".") for module, name in imports(file.read_text(encoding="utf-8")))
        if any(name == inner or name.startswith(f"{inner}.") for inner in INNER)
    )


def test_only_providers_know_a_provider_by_more_than_its_name():
    outside = (
        file
        for folder in OUTSIDE
        for file in (ROOT / folder).rglob("*.py")
        if not file.is_relative_to(INSIDE) and file not in BEHIND | BEDS
    )
    assert importers(outside) == []


def test_the_search_for_imports_finds_them():
    assert importers(iter([INSIDE / "providers/nspawn/provider.py"]))


def with_names(*names: str) -> Topology:
    """Return the default topology with tuchanka2's nodes called so."""
    cluster = DEFAULT.cluster("tuchanka2")
    nodes = tuple(replace(node, name=name) for node, name in zip(cluster.nodes, names, strict=True))
    return replace(DEFAULT, clusters=(replace(cluster, nodes=nodes),))


def test_the_default_topology_asks_for_nothing_impossible():
    assert registry.findings(DEFAULT) == ()
    registry.refuse_impossible(DEFAULT)


@pytest.mark.parametrize("name", ["fake", "docker"])
def test_a_provider_that_is_not_there_is_one_error_with_a_hint(name: str):
    topology = replace(DEFAULT, provider=name)
    (finding,) = registry.findings(topology)
    assert (finding.severity, finding.where) == ("error", "provider")
    with pytest.raises(TopologyError) as caught:
        registry.refuse_impossible(topology)
    what = f"{DEFAULT.source}: provider: there is no provider {name!r}"
    assert str(caught.value) == f"{what}; choose from: nspawn, libvirt, virtualbox, servers"
    with pytest.raises(TopologyError, match="choose from: nspawn, libvirt, virtualbox"):
        registry.kind(name)


@pytest.mark.parametrize(
    ("profile", "pace", "refused"), [("fast", 6.0, True), ("fast", 1.0, False), ("steady", 6.0, False)]
)
def test_emulated_machines_are_too_slow_for_the_fast_profile(
    profile: str, pace: float, refused: bool, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr(provider, "KIND", replace(provider.KIND, pace=lambda _: pace))
    found = registry.findings(replace(DEFAULT, profile=profile))
    assert [(one.severity, one.where) for one in found] == [("error", "profile")] * refused
    assert all("6 times slower" in one.what for one in found)


def with_version(version: int) -> Topology:
    """The default topology, whose second cluster has another version of PostgreSQL."""
    first, second, *others = DEFAULT.clusters
    instances = tuple(replace(one, postgresql=version) for one in second.instances)
    return replace(DEFAULT, clusters=(first, replace(second, instances=instances), *others))


@given(version=st.integers(13, 18))
def test_only_versions_of_postgresql_that_the_image_has_are_possible(version: int):
    found = [finding.where for finding in registry.findings(with_version(version))]
    assert found == ([] if version in POSTGRESQL else ["clusters.tuchanka2.postgresql"])


def test_a_version_that_the_image_has_not_is_one_error_with_a_hint():
    with pytest.raises(
        TopologyError, match="PostgreSQL 16 is not available for the machines' image; use 15 or 17 or 18"
    ):
        registry.refuse_impossible(with_version(16))


@given(name=st.from_regex(r"[a-z][a-z0-9]{0,40}", fullmatch=True))
def test_a_name_is_possible_if_the_machines_sockets_can_have_it(name: str):
    found = [finding.where for finding in registry.findings(with_names("a-node", name))]
    assert found == ([] if len(name) <= 30 else [f"clusters.tuchanka2.nodes.{name}"])


@given(names=st.sets(st.from_regex(r"[a-z][a-z0-9-]{0,28}[a-z0-9]", fullmatch=True), min_size=2))
def test_every_machine_has_a_network_port_of_its_own(names: set[str]):
    ports = {interface(name) for name in names} | {interface(bmc_of(name)) for name in names}
    assert len(ports) == 2 * len(names)
    assert max(map(len, ports)) <= 15
    assert {interface(name) for name in names if len(name) <= 12} == {
        f"vb-{name}" for name in names if len(name) <= 12
    }


def test_the_witness_has_such_a_name_too():
    assert DEFAULT.witness
    topology = replace(DEFAULT, witness=replace(DEFAULT.witness, name="w" * 31))
    assert [finding.where for finding in registry.findings(topology)] == ["witness.name"]


def test_a_labs_provider_is_known_without_its_topology(tmp_path: Path):
    folder = StateFolder(tmp_path / "lab")
    assert guess_provider(folder.path) == "nspawn"
    folder.create("", "libvirt")
    assert guess_provider(folder.path) == "libvirt"
    # Made before the name was kept.
    kept = json.loads(folder.marker.read_text())
    folder.marker.write_text(json.dumps({key: kept[key] for key in ("version", "founded")}))
    assert guess_provider(folder.path) == "nspawn"
    folder.marker.write_text("damaged")
    assert guess_provider(folder.path) == "nspawn"


def test_what_a_lab_has_on_the_host_is_known_from_its_folder(tmp_path: Path):
    traces = registry.kind("nspawn").traces(tmp_path / "lab")
    assert len(traces) == 3
    assert all("/lab-" in trace or "tuchanka-lab-" in trace for trace in traces)
