"""The recommended pair, with distant sites and the settings of servers."""

from pathlib import Path

import pytest

from tests.real.lab import ADDRESSES, NODES, UP_S, wait_for
from tests.real.pairs import LARGE_AND_DISTANT, start_pair
from tuchanka.trials.faults.network import DELAY_MS

pytestmark = [pytest.mark.lab, pytest.mark.apart, pytest.mark.long]

HOME, OTHER = NODES
SYNCHRONOUS = "select count(*) from pg_stat_replication where sync_state in ('sync', 'quorum')"


def test_a_distant_pair_tolerates_latency_and_stays_distant_after_a_power_cut(tmp_path: Path) -> None:
    with start_pair(LARGE_AND_DISTANT, tmp_path) as lab:

        def ping() -> float:
            pinged = lab.execute(HOME, "ping", "-qc", "20", "-i", "0.2", ADDRESSES[OTHER])
            return float(pinged.rpartition("= ")[2].partition("/")[0])

        assert lab.sql(HOME, "show shared_buffers") == "1GB"
        assert 10 <= ping() < DELAY_MS

        lab.run("fault", "inject", "latency", OTHER)
        assert ping() >= 10 + DELAY_MS
        lab.sql(HOME, "create table orders as select generate_series(1, 1000)")
        lab.run("fault", "heal")
        assert lab.primary == HOME

        lab.run("power-off", HOME)
        wait_for(lambda: lab.sql(OTHER, "select pg_is_in_recovery()") == "f", "the failover", every=1)
        lab.run("power-on", HOME)
        wait_for(lambda: lab.sql(OTHER, SYNCHRONOUS) == "1", "the rejoin", seconds=UP_S, every=2)
        assert lab.sql(OTHER, "select count(*) from orders") == "1000"
        assert 10 <= ping() < DELAY_MS
