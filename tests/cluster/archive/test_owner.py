"""An instance writes only to its own archive."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import pytest

from tests import clock
from tests.cluster.archive.recoveries import FOUND, INFO, REFUSED
from tests.postgres.recording import RecordingNode
from tests.refusals import raises_code
from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Completed
from tuchanka.node.archive.owner import create_stanza, refuse_foreign_write
from tuchanka.node.archive.pgbackrest import NOTHING, Info, Unavailable

SAME = {"system_identifier": FOUND.identifier}
OTHER_DATA = {"system_identifier": "1", "^sed": "/base", "repo-ls": '{"x":{"type":"path"}}', " info$": "[]"}


@pytest.mark.parametrize(
    ("replies", "found"),
    [(SAME, FOUND), ({}, replace(FOUND, version="16")), ({}, NOTHING), (SAME | {"/x .* info$": INFO}, NOTHING)],
)
def test_the_same_an_upgraded_or_the_first_database_may_write(replies: Mapping[str, Any], found: Info):
    node = RecordingNode(replies, OTHER_DATA)
    clock.run(refuse_foreign_write(node, "shop", 5432, 17, found))
    assert bool(node.find_all("repo-ls deployments")) == (not found.exists)


@pytest.mark.parametrize(
    ("replies", "found", "code", "facts"),
    [
        ({}, FOUND, "no-own-archive", FOUND.identifier),
        ({"/x .* info$": INFO}, NOTHING, "no-own-archive", "in /base/deployments/x; "),
        ({"/x .* info$": REFUSED}, NOTHING, "no-own-archive", r"in /base/deployments/x \(unable to open\); "),
        ({"repo-ls": REFUSED}, NOTHING, "archive-unreadable", "unable to open"),
    ],
)
def test_any_other_database_may_not(replies: Mapping[str, Any], found: Info, code: str, facts: str):
    with raises_code(DeploymentError, code, facts):
        clock.run(refuse_foreign_write(RecordingNode(replies, OTHER_DATA), "shop", 5432, 17, found))


def test_the_creation_of_an_archive_waits_only_for_a_lock():
    node = RecordingNode({"stanza-create": [Completed(50, "", "ERROR: unable to acquire lock"), "", REFUSED]})
    clock.run(create_stanza(node, "shop"))
    assert len(node.find_all("stanza-create")) == 2
    with pytest.raises(Unavailable, match="unable to open"):
        clock.run(create_stanza(node, "shop"))
