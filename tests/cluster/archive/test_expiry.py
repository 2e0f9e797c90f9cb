"""Which files an expiry deletes, also in an archive that is too full for pgBackRest's own expiry."""

import json

import pytest

from tests import clock
from tests.cluster.archive.recoveries import DIFF, FULL, REFUSED
from tests.postgres.recording import RecordingNode, Reply
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Completed
from tuchanka.node.archive.expiry import MOST_EMPTIED, Expiry, expire

EXPIRY = Expiry(DIFF, (FULL,), kept_full=2)
BY_HAND = [f"--recurse repo-rm backup/shop/{FULL.label}", "--repo1-retention-archive=2 expire"]


@pytest.mark.parametrize(
    ("answers", "has_expired", "further"),
    [([""], True, []), ([Completed(50, "unable to acquire lock", "")], False, []), ([REFUSED, ""], True, BY_HAND)],
)
def test_expired_backups_are_deleted_directly_only_if_pgbackrest_fails(
    answers: list[Reply], has_expired: bool, further: list[str]
):
    node = RecordingNode({" expire$": answers})
    assert clock.run(expire(node, "shop", EXPIRY)) == has_expired
    assert node.find_all("--stanza=shop (.*)") == ["expire", *further]


def test_a_failure_deletes_nothing_where_no_backup_has_expired():
    node = RecordingNode({" expire$": [REFUSED, ""]})
    with raises_code(DeploymentError, "expiry-failed", "unable to open"):
        clock.run(expire(node, "shop", Expiry(FULL, ())))
    assert node.find_all("--stanza=shop (.*)") == ["expire"]


def test_the_largest_files_of_an_expired_backup_are_emptied_if_they_cannot_be_deleted():
    files = {".": {}, **{f"file{size}": {"size": size} for size in range(MOST_EMPTIED + 2)}}
    node = RecordingNode({" expire$": [REFUSED, ""], "repo-rm": REFUSED, "repo-ls": json.dumps(files)})
    assert clock.run(expire(node, "shop", EXPIRY))
    assert node.find_all("repo-put (.*)") == [f"backup/shop/{FULL.label}/{name}" for name in [*files][3:]]
