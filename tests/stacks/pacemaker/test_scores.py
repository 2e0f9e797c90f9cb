"""The promotion scores that a cold start leaves in a stopped node's CIB."""

import asyncio

from tests.postgres.recording import RecordingNode
from tuchanka.node.restore.scores import BEST_SCORE, keep_scores


def test_only_the_best_copy_gets_a_score():
    node = RecordingNode()
    asyncio.run(keep_scores(node, {"shop": ["pg1", "pg2"]}, {"shop": "pg2"}))
    lines = node.find_all("! grep .*")
    assert [("pg2" in line, str(BEST_SCORE) in line) for line in lines] == [(False, False), (True, True)]
