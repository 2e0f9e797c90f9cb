"""Any cluster can be named alone: its nodes are made, and the witness if it needs it; no other machine."""

import asyncio
from pathlib import Path

import pytest

from tests.fake_machines import FakeProvider, Step
from tuchanka.base.files import File
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.install import pipeline
from tuchanka.stacks.pacemaker.operate.setup import WORK
from tuchanka.topology.load import load

EXAMPLES = Path(__file__).parents[3] / "examples"
FILES = [None, *sorted(EXAMPLES.glob("*.toml"))]
CLUSTERS = [(file, cluster.name) for file in FILES for cluster in load(file).clusters]


@pytest.mark.parametrize(("file", "name"), CLUSTERS, ids=[name for _, name in CLUSTERS])
def test_a_cluster_alone_brings_its_witness_and_the_services_along(tmp_path: Path, file: Path | None, name: str):
    topology, provider = load(file), FakeProvider()

    def answer(step: Step) -> Completed:
        files = provider.machine(step.machine).files
        files.setdefault(f"{WORK}/cib.xml", File(""))
        return Completed(0, "", "")

    provider.script = answer
    lab = Lab(StateFolder(tmp_path), topology, provider)
    cluster = topology.cluster(name)
    asyncio.run(pipeline.setup(lab, (cluster,), Silent()))
    witness = [topology.witness.name] if cluster.witness and topology.witness else []
    made = [one for one, machine in provider.machines.items() if machine.snapshots()]
    beside = [machine.name for machine in topology.services]
    assert sorted(made) == sorted([*(node.name for node in cluster.nodes), *witness, *beside])
