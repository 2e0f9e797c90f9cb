"""Measures the failover of a pair with the heartbeat of ``measure``."""

import time
import uuid

from tuchanka.api.events import EventFrontend
from tuchanka.api.failovers import Outage
from tuchanka.api.measuring import measure_around
from tuchanka.base.errors import MachineError
from tuchanka.base.waiting import truth, wait_until
from tuchanka.measure.client.target import Target
from tuchanka.measure.ranges import length
from tuchanka.measure.session.session import MeasureOptions, Session
from tuchanka.trials.pair.faults import PairFault, Timing, fail_over
from tuchanka.trials.pair.servers import STEP_S, Servers

RATE = 20.0
STABLE_S = 0.3


async def measure_failover(servers: Servers, fault: PairFault, timing: Timing) -> Outage:
    """Fail over while the heartbeat writes, and return the longest write outage and the lost commits.

    A starved heartbeat can miss some or all of the outage, so the time without a primary is the least result.
    """
    target, run = Target.of(servers.heartbeat_conninfo), uuid.uuid4().hex[:8]
    options = MeasureOptions(target, "pair", run, rate=RATE, command=fault.name, stable_s=STABLE_S, effect_s=0)
    session = Session(options, lambda _: None, EventFrontend(None))
    downtime_s = 0.0

    async def inject() -> None:
        nonlocal downtime_s
        began = await fail_over(servers, await servers.prepare_standby(), fault, timing)
        back = time.monotonic()
        if fault.fails_over:
            downtime_s = back - began
        # A write that hangs on the old primary fails only at its deadline, after later writes have succeeded.
        settled = truth(lambda: session.outages.known_until(time.monotonic()) >= back)
        await wait_until(settled, deadline_s=STEP_S, interval_s=1 / RATE, what="the end of the writes that hang")

    failure = await measure_around(session, inject)
    if servers.standby:  # only now can the test use its sessions again
        for link in servers.list_links(servers.standby.address):
            link.end_later_if_deaf(timing.listener_s)
    if failure:
        raise failure
    if session.problem or not session.counted:
        raise MachineError(session.problem or "the new primary did not count the commits", where="the pair")
    seconds = max([downtime_s, *(outage.away_s for outage in session.over)])
    acknowledged = session.commits.outcomes["acknowledged"]
    return Outage(fault.name, round(seconds, 3), acknowledged, length(session.commits.lost))
