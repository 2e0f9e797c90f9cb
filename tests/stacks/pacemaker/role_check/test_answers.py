"""The status codes of the role checks, by the list in Patroni's page "Patroni REST API"."""

import pytest

from tuchanka.node.role_check.answers import Role, decide_status, read_primary

PRIMARY = Role("primary", is_confirmed=True, position=5 << 20, standbys={"sync": "sync", "async": "async"})
STANDBY = Role("replica", is_confirmed=True, position=3 << 20)
NODES = {
    "primary": PRIMARY,
    "sync": STANDBY,
    "async": STANDBY,
    "promoted by hand": Role("primary"),
    "without quorum": Role("replica"),
    "stopped": Role(),
}


@pytest.mark.parametrize(
    ("target", "passing"),
    [
        *((path, ["primary"]) for path in ("/", "/primary", "/read-write", "/leader", "/primary?tag_a=b")),
        *((path, ["sync", "async"]) for path in ("/replica", "/replica?lag=2097152", "/replica?lag=1GB")),
        *((path, []) for path in ("/replica?lag=1024kB", "/replica?tag_a=b", "/standby-leader", "/quorum", "/x")),
        ("/read-only", ["primary", "sync", "async"]),
        *((path, ["sync"]) for path in ("/sync", "/synchronous")),
        ("/read-only-sync", ["primary", "sync"]),
        *((path, ["async"]) for path in ("/async", "/asynchronous?lag=10MB")),
        ("/health", [*NODES][:-1]),
        ("/liveness", [*NODES]),
    ],
)
def test_a_path_passes_on_the_nodes_that_patroni_documents(target: str, passing: list[str]):
    statuses = {node: decide_status(target, node, role, lambda: PRIMARY) for node, role in NODES.items()}
    assert statuses == {node: 200 if node in passing else 503 for node in NODES}


def test_a_standby_that_reaches_no_primary_is_not_sure_of_its_lag():
    statuses = [
        decide_status(path, "sync", STANDBY, lambda: None) for path in ("/replica", "/replica?lag=1GB", "/sync")
    ]
    assert statuses == [200, 503, 503]


@pytest.mark.parametrize("path", ["/replica", "/read-only", "/replica?lag=1GB"])
def test_a_standby_that_does_not_stream_from_the_primary_gets_no_reads(path: str):
    """The case of patroni#1378, where a standby whose WAL was gone served ever older data."""
    assert decide_status(path, "left behind", STANDBY, lambda: PRIMARY) == 503


def test_a_lag_that_is_no_size_is_refused():
    assert decide_status("/replica?lag=much", "sync", STANDBY, lambda: PRIMARY) == 400


def test_a_primary_is_read_from_its_document():
    assert read_primary(PRIMARY.to_document()) == PRIMARY


def test_a_document_has_patronis_keys_and_mentions_only_a_lost_quorum():
    assert STANDBY.to_document()["xlog"] == {"replayed_location": 3 << 20}
    assert Role().to_document() == {"state": "unknown", "role": "unknown"}
    assert Role("primary", is_inquorate=True).to_document()["quorum"] is False
