import pytest

from tests.measure.analysis.forged import power_loss, renumber, standby_fault
from tuchanka.measure.analysis.phases import COMPLETED_BY, PHASES, POINTS
from tuchanka.measure.analysis.verdict import is_off, judge, sum_phases
from tuchanka.stacks.pacemaker.observe.event_rules import EVENT_RULES as RULES
from tuchanka.stacks.pacemaker.timing.derive import derive
from tuchanka.stacks.pacemaker.timing.predict import PHASES as OF_REACTION
from tuchanka.topology.load import load


def test_every_phase_ends_with_a_point() -> None:
    for points in COMPLETED_BY.values():
        assert set() < set(points) <= set(POINTS)


def test_what_is_predicted_is_what_is_measured() -> None:
    names = {phase.name for predict in OF_REACTION.values() for phase in predict(derive(load(None))) or ()}
    assert names == set(PHASES)


def test_medians_of_each_fault_and_role() -> None:
    events = [*power_loss(), *renumber(power_loss(), 2, 100.0), *renumber(standby_fault(), 3, 200.0)]
    primary, standby = sum_phases(judge(events, RULES))
    assert (primary.target_role, primary.trials, standby.target_role, standby.trials) == ("primary", 2, "standby", 1)
    fenced = next(one for one in primary.phases if one.phase == "fenced")
    assert (fenced.seen, fenced.predicted_s, fenced.off) == (2, 5.5, False)
    assert fenced.measured_s == pytest.approx(4.89)
    decided = next(one for one in primary.phases if one.phase == "quorum decided")
    assert (decided.measured_s, decided.off) == (pytest.approx(1.49), False)
    assert primary.whole.measured_s == pytest.approx(8.39, abs=0.01)
    assert primary.points_s["VIP announced"] == pytest.approx(8.15)
    assert standby.whole.measured_s is None
    assert all(one.measured_s is None for one in standby.phases)


@pytest.mark.parametrize(
    ("predicted", "measured", "off"),
    [
        (8.0, 10.0, False),
        (7.4, 10.0, True),
        (12.6, 10.0, True),
        (0.1, 0.5, False),
        (None, 9.0, False),
        (9.0, None, False),
    ],
)
def test_off_by_more_than_a_quarter(predicted: float | None, measured: float | None, off: bool) -> None:
    assert is_off(predicted, measured) is off
