"""Settings of ALTER SYSTEM that a failover would change."""

from typing import Any

import pytest

from tests.cluster.monitoring.test_alarms import alarms, copies
from tests.findings import problems
from tests.measure.heartbeat.server import binaries, created
from tests.stacks.pacemaker.views import CLUSTER, B
from tuchanka.postgres.drift import find_drift
from tuchanka.postgres.readiness import FACTS, FILES, Facts, read_facts

SMALL, LARGE, SECRET = {"value": "4MB"}, {"value": "77MB", "altered": True}, {"digest": "1", "altered": True}


def make_facts(**settings: Any) -> Facts:
    return Facts(170000, in_recovery=False, files={"settings": settings})


@pytest.mark.parametrize(
    ("name", "standby", "primary", "words"),
    [
        ("work_mem", SMALL, LARGE, "from 77MB to 4MB, because of ALTER SYSTEM on the primary"),
        ("work_mem", LARGE, {}, "from the default to 77MB, because of ALTER SYSTEM on this node"),
        ("work_mem", {"value": "77MB"}, LARGE, ""),
        ("work_mem", SMALL, {}, ""),
        ("archive_command", SECRET | {"digest": "2"}, SECRET, "failover, because of ALTER SYSTEM on this node and"),
        ("archive_command", SECRET, SECRET, ""),
        ("primary_conninfo", SECRET, {}, ""),
        ("ssl_cert_file", SECRET | {"digest": "2"}, SECRET, ""),
        ("ssl_cert_file", {"digest": "2"}, SECRET, "ssl_cert_file"),
    ],
)
def test_a_difference_is_reported_unless_it_is_by_design(name: str, standby: object, primary: object, words: str):
    servers = make_facts(**{name: standby}), make_facts(**{name: primary})
    assert [words in reason.says for reason in find_drift(*servers)] == ([True] if words else [])
    assert not any(find_drift(*servers, accepted=[name.upper()]))


def test_a_server_that_has_not_answered_has_no_drift():
    assert not any(find_drift(Facts(170000, in_recovery=True), make_facts(work_mem=LARGE)))


def test_drift_is_an_alarm_and_stops_no_operation():
    state = copies(**{B: {"found": tuple(find_drift(make_facts(), make_facts(work_mem=LARGE)))}})
    assert (alarms(state), problems(state, CLUSTER)) == ([("SettingsDiffer", "krogan2")], ())


@pytest.mark.slow
@pytest.mark.skipif(binaries() is None, reason="needs PostgreSQL's server programs")
def test_a_server_sends_no_string():
    with created(binaries()) as server:

        def ask() -> list[str]:
            return [server.sql(query)[0][0] for query in (FACTS, FILES)]

        before = ask()
        changes = "work_mem = '77MB'", "archive_command = 'ship --token=s3cret'", "TimeZone = 'Asia/Tokyo'"
        server.sql("set app.key = ''", *(f"alter system set {change}" for change in (*changes, "app.key = 's3cret'")))
        after = ask()
    assert "s3cret" not in "".join(after)
    found = [reason.says.split()[2] for reason in find_drift(read_facts(*before), read_facts(*after))]
    assert found == ["app.key", "archive_command", "timezone", "work_mem"]
