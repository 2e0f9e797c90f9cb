"""A deployment keeps the timeouts that it was made with."""

from dataclasses import replace

from tuchanka.cluster.contract.blueprint import profile_timeouts
from tuchanka.stacks.pacemaker.timing.derive import derive, timing_of
from tuchanka.topology.load import load

DEFAULT = load(None)


def test_an_existing_lab_has_the_timeouts_that_its_profile_had():
    was = profile_timeouts(DEFAULT) | {
        "qdevice_sync_timeout_ms": 1510,
        "stonith_watchdog_timeout_ms": 5010,
        "gone_s": 1,
    }
    lab = replace(DEFAULT, profile_was=was)
    for cluster in lab.clusters:
        timing = timing_of(lab, cluster)
        assert (timing.qdevice_sync_timeout_ms, timing.stonith_watchdog_timeout_ms) == (1510, 5010)
    assert derive(replace(lab, overrides={"qdevice_sync_timeout_ms": 900})).qdevice_sync_timeout_ms == 900
