"""Which of the nodes' outages an update reports."""

from tuchanka.manage.operations.outage import Gap
from tuchanka.manage.operations.update import rank_gap


def test_a_standby_without_an_outage_does_not_hide_the_switchover():
    none, switchover, endless = (Gap(seconds, 0.0, 100, 0, 0) for seconds in (0.0, 2.5, None))
    assert sorted([endless, switchover, none], key=rank_gap) == [none, switchover, endless]
