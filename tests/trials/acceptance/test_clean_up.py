"""The clean-up deletes only what its own test has created."""

import asyncio
from dataclasses import replace
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.conftest import ROOT
from tests.fake_machines import FakeProvider, Step
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, MachineError
from tuchanka.base.runner import Completed
from tuchanka.cluster.deployment import servers
from tuchanka.cluster.deployment.archive_ids import ArchiveIds, write_archive_ids
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.majority import Version
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.cluster.deployment.state_copy import write_version
from tuchanka.cluster.state_store.journal import Leaving
from tuchanka.manage.leave.departure import SHARED, Departure
from tuchanka.node.postgres import storage
from tuchanka.topology.load import parse
from tuchanka.trials.acceptance import clean_up

KEYS = """\
wal_directory = "/wal/shop"
[archive]
host = "qw"
directory = "/backups"
passphrase_file = "mine"
second.directory = "/nfs"
"""
TOPOLOGY = parse((ROOT / "examples/servers.toml").read_text() + KEYS, "my.toml", ROOT)
DATA = [(node, "/var/lib/postgresql/17/shop", "/wal/shop") for node in ("pg1", "pg2")]


class Site:
    """A test's deployment on fake servers, whose ``answers`` are chosen by a word in the command."""

    def __init__(self, path: Path) -> None:
        self.folder = StateFolder(path)
        write_version(self.folder, Version(1, "ours", "abc"))
        write_archive_ids(self.folder, ArchiveIds("ID"))
        self.servers = servers.Servers(TOPOLOGY, copy=self.folder)
        self.deployed = clean_up.read_identity(self.servers)
        self.answers, self.skipped = dict[str, str](), dict[str, str]()
        self.depart, self.remove = AsyncMock(), AsyncMock()

    def answer(self, step: Step) -> Completed:
        return Completed(
            0, "".join(text for word, text in self.answers.items() if word in step.what + step.stdin), ""
        )

    def clean_up(self) -> list[tuple[str, ...]]:
        asyncio.run(clean_up.remove_test_cluster(self.servers, self.deployed, Silent()))
        return [(call.args[0].name, *call.args[1:]) for call in self.remove.call_args_list]

    def expect_refusal(self, fact: str) -> None:
        with raises_code(DeploymentError, "not-disposable", fact):
            self.clean_up()
        assert not self.depart.called
        assert not self.remove.called


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    made = Site(tmp_path)
    provider = FakeProvider(made.answer)
    for machine in TOPOLOGY.machines:
        provider.machine(machine.name).on = True
    planned = Departure(TOPOLOGY, Leaving({}, 1), made.skipped)
    monkeypatch.setattr(servers, "server_of", lambda _, name: provider.machine(name))
    monkeypatch.setattr(clean_up, "plan_departure", AsyncMock(return_value=planned))
    monkeypatch.setattr(clean_up, "find_primary_node", AsyncMock(return_value="pg1"))
    monkeypatch.setattr(clean_up, "depart", made.depart)
    monkeypatch.setattr(storage, "remove", made.remove)
    return made


def test_the_data_and_the_own_archives_are_deleted(site: Site) -> None:
    assert site.clean_up() == [*DATA, ("qw", "/backups/prod/deployments/ID"), ("pg1", "/nfs/prod/deployments/ID")]


def test_an_archive_without_an_id_stays(site: Site) -> None:
    write_archive_ids(site.folder, ArchiveIds())
    site.deployed = replace(site.deployed, archives=ArchiveIds())
    assert site.clean_up() == DATA


def test_another_deployment_is_refused(site: Site) -> None:
    write_version(site.folder, Version(1, "theirs", "abc"))
    site.expect_refusal("changed the deployment")


def test_a_changed_topology_is_refused(site: Site) -> None:
    site.folder.topology_file.write_text(KEYS)
    site.expect_refusal("changed the deployment")


def test_a_cluster_with_user_data_is_refused(site: Site) -> None:
    site.answers["pg_database"] = "the database orders\n"
    site.expect_refusal("the database orders")


def test_a_shared_witness_is_refused(site: Site) -> None:
    site.skipped["qw"] = SHARED
    site.expect_refusal(SHARED)


def test_a_cluster_that_has_not_ended_keeps_its_data(site: Site) -> None:
    site.depart.side_effect = MachineError("is off")
    with pytest.raises(MachineError):
        site.clean_up()
    assert not site.remove.called


def test_data_that_is_left_is_reported(site: Site) -> None:
    site.answers["backup.info"] = "has PostgreSQL data in /srv"
    with raises_code(DeploymentError, "not-disposable", "/srv"):
        site.clean_up()
