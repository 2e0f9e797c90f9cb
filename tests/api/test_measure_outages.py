"""``measure_outages`` against a plain PostgreSQL server."""

from collections.abc import Iterator

import pytest

from tests.api.examples import ANY_POSTGRESQL, run_examples
from tests.measure.heartbeat.server import PASSWORD, USER, Server, binaries, created
from tests.measure.session.replicated import conninfo
from tuchanka import api

PROGRAMS = binaries()
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(PROGRAMS is None, reason="needs PostgreSQL's server programs and a user to run them"),
]
TABLES = "SELECT tablename FROM pg_tables WHERE schemaname = 'tuchanka_measure'"


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    assert PROGRAMS
    with created(PROGRAMS) as made:
        made.sql(f"GRANT CREATE ON DATABASE postgres TO {USER}", database="postgres")
        yield made


@pytest.fixture
def target(server: Server) -> Iterator[str]:
    yield conninfo(server, more=f"password={PASSWORD}")
    assert server.sql(TABLES, database="postgres") == []


def test_the_example_measures_a_restart(server: Server, target: str):
    def restart_server() -> None:
        server.crash()
        server.start()

    result = run_examples(ANY_POSTGRESQL, conninfo=target, restart_server=restart_server)["result"]
    assert result.outages_s
    assert result.acknowledged


def test_a_duration_ends_it(target: str):
    events: list[api.Event] = []
    result = api.measure_outages(target, duration_s=1, on_event=events.append)
    assert result.lost == 0
    assert "info" in {event.kind for event in events}


def test_an_exception_of_the_action_reaches_the_caller(target: str):
    with pytest.raises(ZeroDivisionError):
        api.measure_outages(target, lambda: 1 / 0)
