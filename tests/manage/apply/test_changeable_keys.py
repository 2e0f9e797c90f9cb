"""A key can be changed, or the reference says why not."""

from itertools import permutations

import pytest

from tests.docs.keys import list_change_kinds
from tests.manage.apply.test_host_moves import PAIR, PATRONI, decide
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.manage.apply.planning.scope import find_refused_keys
from tuchanka.manage.apply.steps.configuration import ChangeServices
from tuchanka.manage.apply.steps.servers import ConfigureServer
from tuchanka.topology.fixed_keys import find_reason
from tuchanka.topology.load import parse

UNARCHIVED = PAIR.replace("port = 5432", "port = 5432\narchive = false")
MANUAL = PAIR.replace('rejoin = "automatic"', 'rejoin = "manual"\nstart_on_boot = false')
IN_S3 = PAIR.replace('host = "qw"', 'endpoint = "s3.example.com"\nbucket = "backups"\nkey_file = "key"')
NO_VIPS = PAIR.replace("primary_vip", "# ").replace("standby_vips", "# ")
NIGHTLY = f'{PAIR}backup_at = "02:00"\n'
CHANGES = {
    "timezone": (NIGHTLY, f'timezone = "Europe/Berlin"\n{NIGHTLY}'),
    "domain": (PAIR, f'domain = "example.com"\n{PAIR}'),
    "subnet": (NO_VIPS, NO_VIPS.replace("/24", "/23")),
    "start_on_boot": (MANUAL, MANUAL.replace("boot = false", "boot = true")),
    "archive": (PAIR, UNARCHIVED),
    "repository port": (PAIR, PAIR.replace('host = "qw"', 'host = "qw:8500"')),
    "region": (IN_S3, f'{IN_S3}region = "eu-west-1"'),
    "backup_from": (IN_S3, f'{IN_S3}backup_from = "primary"'),
}


def test_exactly_the_fixed_keys_have_a_reason():
    kinds = dict(list_change_kinds())
    assert {key for key in kinds if kinds[key] in {"never", "directory"}} == {*filter(find_reason, kinds)}


@pytest.mark.parametrize(("old", "new"), CHANGES.values(), ids=CHANGES)
def test_a_key_changes_in_both_directions(old: str, new: str):
    assert decide(old, new)
    assert decide(new, old)


def test_a_refusal_gives_the_reason():
    with raises_code(DeploymentError, "key-unchangeable", "subnet: .*VIP"):
        decide(PATRONI, PATRONI.replace("/24", "/23"))
    with raises_code(DeploymentError, "key-unchangeable", "locale: .*indexes"):
        decide(PAIR, f'locale = "de_DE.UTF-8"\n{PAIR}')
    with raises_code(DeploymentError, "key-unchangeable", r"archive.bucket: .*backups.*as \[archive.second\]"):
        decide(IN_S3, IN_S3.replace("backups", "other"))


def test_a_machine_of_a_lab_keeps_its_address():
    lab = PAIR.replace('provider = "servers"', "").replace("[network]", '[network]\nhost = "10.77.0.1"')
    assert [*dict(find_refused_keys(parse(lab, "t"), parse(lab.replace("0.13", "0.14"), "t")))] == ["witness.address"]


def test_an_instance_stops_archiving_only_with_prune_and_keeps_its_programs_until_then():
    with raises_code(DeploymentError, "needs-prune", "PITR"):
        decide(PAIR, UNARCHIVED, prune=False)
    assert [*map(type, decide(PAIR, UNARCHIVED))] == [ConfigureServer] * 2 + [ChangeServices] * 3


@pytest.mark.parametrize("modes", [*permutations(("off", "automatic", "required"), 2)])
def test_no_running_patroni_gets_another_mode_of_its_watchdog(modes: tuple[str, str]):
    steps = decide(*(PATRONI.replace('watchdog = "automatic"', f'watchdog = "{mode}"') for mode in modes))
    writing = [step for step in steps if any(path.endswith((".yml", ".vip")) for path in step.written_paths)]
    assert [(step.name, step.nodes) for step in writing] == [("restart stack prod", ("pg1", "pg2"))]
