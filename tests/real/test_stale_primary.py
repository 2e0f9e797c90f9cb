"""A former primary that boots while its successor is off takes no writes, as it did in Patroni's issue 2175."""

from pathlib import Path

import pytest

from tests.real.conftest import Watched
from tests.real.lab import INSTANCE, RealLab, wait_for
from tests.real.pairs import PATRONI, start_pair

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]


def accepts_writes(lab: RealLab, node: str) -> bool:
    (instance,) = lab.state()["instances"]
    return any(copy["node"] == node and copy["in_recovery"] is False for copy in instance["copies"])


# test_boot_orders.py has this order under Pacemaker.
@pytest.mark.parametrize(("text", "verdict"), [(PATRONI, "i am not the healthiest node")], ids=["patroni"])
def test_a_former_primary_waits_for_its_successor(watched: Watched, tmp_path: Path, text: str, verdict: str) -> None:
    assert watched
    with start_pair(text, tmp_path) as lab:
        wait_for(lab.is_healthy, "a healthy cluster", every=1)
        former, successor = lab.primary, lab.standby
        lab.run("power-off", former)
        wait_for(lambda: accepts_writes(lab, successor), "the failover", every=1)
        lab.sql(successor, "create table later as select 1")
        lab.run("power-off", successor)

        lab.run("power-on", former)
        wait_for(lambda: verdict in lab.execute(former, "journalctl", "--boot", status=None), "its wait", every=2)
        assert not accepts_writes(lab, former)
        assert "ready to accept connections" not in lab.execute(
            former, "journalctl", "--boot", f"--identifier=postgres-{INSTANCE}"
        )

        lab.run("power-on", successor)
        wait_for(lambda: accepts_writes(lab, successor), "the successor's return", every=2)
        assert lab.sql(successor, "table later") == "1"
