"""The problems of every member reach the receiver, and no default of a role breaks a probe."""

import json

import pytest

from tests.real.lab import CLUSTER, INSTANCE, NODES, UP_S, wait_for
from tests.real.pairs import RECOMMENDED, start_pair

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

TOPOLOGY = f"""{RECOMMENDED}settings = {{ idle_session_timeout = "1h" }}
proxy = {{ machines = ["proxy"], pooling = "none" }}
[services.proxy]
address = "192.168.89.250"
site = "dc3"
runs = ["proxy"]
[clusters.{CLUSTER}.replicas.reports]
address = "192.168.89.249"
site = "dc3"
"""
DEFAULTS = (
    *("idle_session_timeout='1500ms'", "statement_timeout='100ms'", "transaction_timeout='100ms'", "lock_timeout=1"),
    *("default_transaction_isolation=serializable", "datestyle=German", "standard_conforming_strings=off"),
    *("quote_all_identifiers=on", "xmloption=document", "bytea_output=escape", "default_transaction_read_only=on"),
)
FILL = """cd /var/lib/postgresql; set -- $(df -B1 --output=used,avail . | tail -n 1)
fallocate -l $(($2 - ($1 + $2) * 7 / 100)) ballast"""
# A week of growth can't be waited for.
GROW = """cd /var/lib/tuchanka-outlook; rm disks; /usr/lib/tuchanka/observer-check; set -- $(tail -n 1 disks)
for hours in $(seq 160); do echo "disk $(($2 - 3600 * hours)) $(($3 + 9 * hours)) $4"; done >> disks"""


@pytest.fixture(scope="module")
def pair(watched, tmp_path_factory):
    assert watched
    with start_pair(TOPOLOGY, tmp_path_factory.mktemp("observers")) as lab:
        yield lab


def test_no_default_of_the_superuser_breaks_a_probe_or_a_backup(pair):
    pair.run("plan")
    pair.sql(NODES[0], "create table bulk as select md5(i::text) from generate_series(1, 1000000) i")
    pair.sql(NODES[0], "".join(f"alter role postgres set {default};" for default in DEFAULTS))
    pair.run("archive", "backup", INSTANCE, "--full", seconds=UP_S)
    wait_for(lambda: (state := pair.state())["healthy"] and not state["warnings"], "complete checks", every=3)
    reset = ("-c", "set default_transaction_read_only = off", "-c", "set statement_timeout = 0")
    pair.run(
        "psql", INSTANCE, "--", *reset, "-c", "set transaction_timeout = 0", "-c", "alter role postgres reset all"
    )


def test_the_witness_a_proxy_and_a_replica_are_reported_without_a_command(pair):
    pair.execute("witness", "sh", "-ec", FILL)
    pair.execute("proxy", "systemctl", "stop", f"proxy-haproxy@{INSTANCE}")
    pair.execute("reports", "sh", "-ec", GROW)
    for text in (
        "witness: the repository: its disk is 9",
        "HAProxy does not answer",
        "DiskFilling tuchanka2: .*reports has a disk",
    ):
        search = ("journalctl", "--quiet", "--identifier=notified", f"--grep={text}")
        wait_for(lambda search=search: pair.execute(NODES[0], *search, status=None), text, seconds=1200, every=20)
    assert {(own["code"], own["observer"]) for own in pair.state()["findings"]} == {
        ("service", "witness"),
        ("service", "proxy"),
    }
    pair.run("power-off", "witness")
    pair.run("power-on", "witness")

    def has_kept_events():
        events = json.loads(pair.run("--json", "events").stdout)[0]["events"]
        return "finding booted" in " ".join(event["kind"] for event in events if event["node"] == "witness")

    wait_for(has_kept_events, "the witness's events", every=3)
