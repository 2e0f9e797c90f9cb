"""A topology file that was copied before a colleague's change would undo that change."""

from functools import partial

from tests.conftest import ROOT
from tuchanka.cluster.state_store.journal import ApplyRun
from tuchanka.manage.apply.changes import DONE
from tuchanka.manage.apply.planning.outdated import find_reverts
from tuchanka.topology.load import parse

BASE = (ROOT / "tests/servers.toml").read_text()
SECOND = BASE + 'settings.work_mem = "8MB"\n'
THIRD = BASE + 'settings.work_mem = "16MB"\n'
FOURTH = THIRD + "settings.max_connections = 120\n"
KEY = "clusters.prod.instances.shop.settings"


def warnings(wanted: str, applied: str = FOURTH) -> list[str]:
    texts = {"ann": BASE, "bob": SECOND, "eve": THIRD, "joe": FOURTH}
    changes = [ApplyRun(n, "2027-01-05T10:00", user, [], texts[user], DONE) for n, user in enumerate(texts, 1)]
    changes.append(ApplyRun(5, "2027-01-06T10:00", "max", [], BASE, "failed"))
    read = partial(parse, source="my.toml")
    return [warning.what for warning in find_reverts(changes, read, read(applied), read(wanted))]


def test_each_undone_change_is_named_also_beside_a_new_change():
    assert warnings(BASE + 'settings.shared_buffers = "1GB"\n') == [
        f"would undo change 4 (joe, 2027-01-05): {KEY}.max_connections",
        f"would undo change 3 (eve, 2027-01-05): {KEY}.work_mem",
    ]


def test_a_current_file_a_new_value_and_another_way_to_the_servers_undo_nothing():
    assert not warnings(FOURTH)
    assert not warnings(FOURTH.replace("16MB", "32MB"))
    assert not warnings(FOURTH + '[ssh]\nconfig = "mine"\n')


def test_an_upgrade_is_a_change_too():
    (warning,) = warnings(FOURTH, applied=FOURTH + "postgresql = 18\n")
    assert warning.startswith("would undo an upgrade or a move: clusters.prod.instances.shop.postgresql")
