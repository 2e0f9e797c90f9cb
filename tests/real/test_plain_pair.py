"""What tuchanka says of the example's pair, which has no receiver, and whose superuser has awkward defaults."""

import json
import time
from datetime import datetime

import pytest

from tests.real.lab import NODES, wait_for
from tests.real.pairs import EXAMPLE, read_pair, start_pair

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

DEFAULTS = """alter database postgres set default_transaction_isolation = serializable;
alter role postgres set idle_session_timeout = '30s'; alter role postgres set default_transaction_read_only = on"""


def read_timeline(lab):
    return json.loads(lab.run("--json", "events").stdout)[0]


def test_events_have_a_power_loss_and_the_rejoin_but_no_outage_for_the_installation(watched, tmp_path):
    assert watched
    with start_pair(EXAMPLE, tmp_path) as lab:
        assert read_timeline(lab)["outages"] == []
        lab.sql(NODES[0], DEFAULTS)
        wait_for(lab.is_healthy, "health", every=2)
        before = time.time()
        lab.run("power-off", NODES[0])
        after = time.time()
        wait_for(lambda: read_pair(lab)["mode"] == "alone", "the failover", every=2)
        assert len(json.loads(lab.run("--json", "events", status=1).stdout)[0]["outages"]) == 1
        lab.run("power-on", NODES[0])
        wait_for(lab.is_healthy, "health", every=3)

        def list_kinds():
            return {event["kind"] for event in read_timeline(lab)["events"] if event["node"] == NODES[0]}

        wait_for(lambda: {"node-down", "booted", "rejoined"} <= list_kinds(), "the rejoin", every=3)
        (outage,) = read_timeline(lab)["outages"]
        assert before - 5 < datetime.fromisoformat(outage["began"]).timestamp() < after + 5
        lab.run("plan")
        lab.execute(NODES[1], "journalctl", "--rotate", "--vacuum-time=1us")
        (story,) = json.loads(lab.run("--json", "explain", "--since", "1h").stdout)
        assert (NODES[1], "declared a silent node lost") in [
            (step["who"], step["what"]) for step in story["happened"]
        ]
