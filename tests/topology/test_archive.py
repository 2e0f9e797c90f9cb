"""Where the files of an archive's own store are looked for, and that they are there before anything is made."""

import asyncio
from pathlib import Path

import pytest

from tests.fake_machines import FakeProvider
from tests.refusals import raises_code
from tuchanka.base.errors import InputError
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.install import pipeline
from tuchanka.topology.load import load

EXAMPLE = Path(__file__).parents[2] / "examples" / "archive.toml"
OWN = 'endpoint = "s3.example"\nbucket = "log"\nkey_file = "s3.key"\nca_file = "/etc/ca.pem"\n'


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "topology.toml"
    path.write_text(EXAMPLE.read_text(encoding="utf-8").replace('store = "depot"\n', OWN))
    return path


def test_a_lab_s_copy_of_the_topology_means_the_files_beside_the_original(file: Path):
    archive = load(file, Path("/there")).archive
    assert archive is not None
    assert (archive.key_file, archive.ca_file) == ("/there/s3.key", "/etc/ca.pem")


def test_without_its_key_nothing_is_made(file: Path, tmp_path: Path):
    provider = FakeProvider()
    lab = Lab(StateFolder(tmp_path / "lab"), load(file), provider)
    with raises_code(InputError, "file-unreadable", r"s3\.key: .*No such file or directory"):
        asyncio.run(pipeline.install(lab, lab.topology.clusters, Silent()))
    assert provider.steps == []
