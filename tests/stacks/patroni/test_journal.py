"""The phases of a failover, by what Patroni, vip-manager and PostgreSQL write."""

import pytest

from tests.measure.analysis.forged import INJECTED, INSTANCE, NEW, power_loss
from tuchanka.measure.analysis.phases import anatomy
from tuchanka.measure.analysis.trial_record import trial_records
from tuchanka.measure.events.kinds import Journal
from tuchanka.stacks.patroni.event_rules import EVENT_RULES as RULES

PATRONI = f"patroni@17-{INSTANCE}"
RACE = (
    (2.7, PATRONI, 'INFO: Got response from tuchanka2b http://192.168.99.2:8008/patroni: {"state": "running"}'),
    (4.6, PATRONI, "INFO: promoted self to leader by acquiring session lock"),
    (4.7, f"postgres-{INSTANCE}", "[20-1] LOG:  received promote request"),
    (4.8, f"postgres-{INSTANCE}", "[26-1] LOG:  archive recovery complete"),
    (4.9, "vip-manager", "INFO Configuring address 192.168.99.101/24 on host0"),
)
EMPTY = (2.5, "vip-manager", "2026-12-21T08:35:21.576Z INFO Current leader from DCS: ")


@pytest.mark.parametrize(("lines", "detected"), [((EMPTY, *RACE), 2.5), (RACE, 2.7)])
def test_the_leases_end_is_told_by_vip_manager_or_by_the_race(
    lines: tuple[tuple[float, str, str], ...], detected: float
) -> None:
    events = [one for one in power_loss() if not isinstance(one, Journal)]
    events += [Journal(INJECTED + t, NEW, unit, message) for t, unit, message in lines]
    (trial,) = trial_records(sorted(events, key=lambda one: one.t))
    found = anatomy(trial, RULES, INJECTED, INJECTED + 5).at
    assert found["detected"] == pytest.approx(detected)
    assert found["promoted"] == pytest.approx(4.8)
