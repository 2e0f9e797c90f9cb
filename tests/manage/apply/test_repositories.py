"""Which repositories ``apply`` adds, exchanges and retires."""

import pytest

from tests.cluster.archive.plain import SERVERS
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError, TopologyError
from tuchanka.manage.apply.planning.archive_removal import refuse_unsafe_removal
from tuchanka.manage.apply.planning.host_moves import is_archive_moved
from tuchanka.manage.apply.planning.scope import find_refused_keys
from tuchanka.manage.lint.instances import archive_is_of_use
from tuchanka.topology.load import parse

HOST, SHARED = 'host = "qw"\npassphrase_file = "a"\n', 'directory = "/mnt/b"\npassphrase_file = "b"\n'
S3 = 'endpoint = "s3.example.com"\nbucket = "pgs"\nkey_file = "key"\npassphrase_file = "c"\n'
MOVED = HOST + 'directory = "/srv/new"\n'


def describe(first, second=""):
    return parse(f"{SERVERS}[archive]\n{first}" + (second and f"[archive.second]\n{second}"), "my.toml")


@pytest.mark.parametrize(
    ("before", "after", "is_retired", "is_copied"),
    [
        ([HOST], [HOST, S3], False, False),
        ([S3], [HOST, S3], False, False),
        ([HOST, S3], [MOVED, S3], False, True),
        ([HOST, S3], [MOVED.replace('"a"', '"new"'), S3], True, False),
        ([HOST, S3], [HOST, SHARED], True, False),
        ([HOST, S3], [S3], True, False),
        ([HOST, S3], [HOST], True, False),
    ],
)
def test_a_repository_can_come_or_go_while_another_stays(before, after, is_retired, is_copied):
    was, now = describe(*before), describe(*after)
    assert (find_refused_keys(was, now), is_archive_moved([was], now)) == ([], is_copied)
    refuse_unsafe_removal(was, now, prune=is_retired)
    if is_retired:
        with raises_code(DeploymentError, "needs-prune", "no recovery would use"):
            refuse_unsafe_removal(was, now, prune=False)


def test_both_repositories_can_not_be_replaced_at_once():
    assert find_refused_keys(describe(HOST, SHARED), describe(S3))


@pytest.mark.parametrize(
    ("second", "why"), [(S3, "place of the first"), ('bucket = "abc"', "no store"), (HOST, "host")]
)
def test_a_second_repository_needs_a_place_of_its_own(second, why):
    with pytest.raises(TopologyError, match=why):
        describe(S3, second)


def test_check_warns_of_a_single_repository():
    assert [len([*archive_is_of_use(describe(HOST, second))]) for second in ("", S3)] == [1, 0]
