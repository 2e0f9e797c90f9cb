"""What ``ready`` makes of psql's results on a server."""

import asyncio

import pytest

from tests.fake_machines import FakeProvider
from tests.stacks.pacemaker.views import CLUSTER, A
from tuchanka.base.errors import DeadlineExceeded
from tuchanka.base.runner import Completed
from tuchanka.measure.session.facts import Seen
from tuchanka.measure.session.look import Visit, examine
from tuchanka.measure.session.remote_psql import RemotePsql


def make_visit(result: Completed | DeadlineExceeded) -> Visit:
    machine = FakeProvider([("psql", result)]).machine(A)
    machine.on = True
    return Visit(Seen(A), RemotePsql(machine, CLUSTER.instances[0]))


def test_a_row_and_a_refused_statement_are_answers():
    assert asyncio.run(make_visit(Completed(0, "t\0a|\nb\0\n", "")).first(["select"])) == ["t", "a|\nb", None]
    assert asyncio.run(make_visit(Completed(3, "", "ERROR:  no such view")).first(["select"])) is None


@pytest.mark.parametrize(
    ("result", "kind"),
    [
        (Completed(2, "", "psql: error: connection failed: No such file or directory"), "stopped"),
        (Completed(2, "", "psql: error: connection failed: FATAL:  too many clients"), "refused"),
        (DeadlineExceeded("had not ended"), "unknown"),
    ],
)
def test_only_a_missing_server_counts_as_stopped(result: Completed | DeadlineExceeded, kind: str):
    (standby,) = asyncio.run(examine([make_visit(result)])).standbys
    assert [reason.code for reason in (*standby.reasons, *standby.unknown)] == [kind]
