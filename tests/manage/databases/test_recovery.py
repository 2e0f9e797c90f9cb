"""A new instance gets no declared database or role while a recovery from the archive may replace its data."""

import asyncio
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from tests.manage.databases.site import Site, declare, open_site
from tests.measure.heartbeat.server import list_versions
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.cluster.deployment.declarations import Declarations, read_declarations
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.apply.planning.databases import compare_databases
from tuchanka.manage.apply.planning.model import Plan
from tuchanka.manage.databases import establishing, recovery
from tuchanka.manage.procedure.owed import collect_owed
from tuchanka.node.archive import owner
from tuchanka.node.archive.owner import StoredArchive
from tuchanka.node.archive.pgbackrest import NOTHING, Info, Unavailable

pytestmark = pytest.mark.slow
ARCHIVE = {"archive": {"directory": "/mnt/archive", "passphrase_file": "pass"}}
LOST = StoredArchive("/mnt/archive/prod/deployments/lost", Info(True, "17-1", "", (), "17", "42"))


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Site]:
    """An empty server that declares a database, and has no archive of its own yet."""
    topology = property(lambda self: declare(self.folder, ARCHIVE, postgresql=self.version, **self.keys))
    monkeypatch.setattr(Site, "topology", topology)
    monkeypatch.setattr(recovery, "info", AsyncMock(return_value=NOTHING))
    monkeypatch.setattr(owner, "list_archives", AsyncMock(return_value=[]))
    with open_site(list_versions()[-1], tmp_path) as opened:
        opened.keys["databases"]["orders"] = {"owner": "app"}
        yield opened


def describe_deployment(site: Site) -> SimpleNamespace:
    return SimpleNamespace(topology=site.topology, path=site.state, machine=lambda _: site.node)


def plan(site: Site) -> Plan:
    return asyncio.run(compare_databases(describe_deployment(site), [site.topology], Plan(primaries={"shop": "pg1"})))


def is_untouched(site: Site) -> bool:
    catalog = site.observe().catalog
    names = {*catalog.roles, *catalog.databases}
    return names.isdisjoint({"app", "orders"}) and read_declarations(site.state, "shop") == Declarations()


@pytest.mark.parametrize("way_on", ["restore", "archive begin"])
def test_nothing_is_created_until_the_user_has_decided(site: Site, way_on: str):
    owner.list_archives.return_value = [LOST]
    (site.folder / "app.password").write_text("the old password\n")
    with collect_owed() as lines:
        site.apply()
    assert is_untouched(site)
    assert site.verify() == {}
    planned = plan(site)
    assert planned.empty
    assert lines == [f"shop: {warning.what}; {warning.hint}" for warning in planned.warnings]
    assert "'tuchanka restore prod --from-archive --force'" in lines[0]
    assert "'tuchanka archive begin shop'" in lines[0]

    identifier = str(site.sql(owner.IDENTIFIER)[0][0])
    catalogue = replace(LOST.found, version=str(site.version), identifier=identifier)
    if way_on == "restore":
        owner.list_archives.return_value = [replace(LOST, found=catalogue)]
    else:
        recovery.info.return_value = catalogue
    assert plan(site).differences
    site.apply()
    assert site.can_log_in("app", "orders")
    assert plan(site) == Plan()


def test_a_first_deployment_gets_its_databases_and_later_changes_need_no_archive(site: Site):
    site.apply()
    assert site.can_log_in("app", "orders")
    recovery.info.side_effect = Unavailable("no route")
    site.keys["databases"]["chat"] = {"owner": "synapse"}
    site.apply()
    assert site.can_log_in("synapse", "chat")


def test_nothing_is_created_while_the_archive_is_unreadable(site: Site, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(establishing, "find_primary_node", AsyncMock(return_value="pg1"))
    message = "no declared database or role is created, because the archive of shop can't be read: no route"
    recovery.info.side_effect = Unavailable("no route")
    [difference] = plan(site).differences
    assert difference.origin == "required"
    assert message in difference.lines[0]
    with monkeypatch.context() as patch:
        patch.setattr(establishing, "RETRY_S", 0.1)
        with pytest.raises(DeadlineExceeded, match=message):
            asyncio.run(establishing.establish_declarations(describe_deployment(site), "shop", Silent()))
    assert is_untouched(site)

    recovery.info.side_effect = [Unavailable("the repository host is starting"), NOTHING]
    asyncio.run(establishing.establish_declarations(describe_deployment(site), "shop", Silent()))
    assert site.can_log_in("app", "orders")
