"""Makes PgBouncer's clients wait while there is no primary.

PgBouncer disconnects its clients as soon as one of its logins at the server has failed, and PAUSE and RECONNECT make
a login in progress fail. So HAProxy accepts each connection of PgBouncer, and tries to pass it on until a node has a
weight. The clients wait for that login.
"""

import math
import sys
import time

from tuchanka.node.proxy.haproxy import NO_NODE, POOLER, Answer, Worker, set_weights
from tuchanka.node.proxy.names import ProxyNames

UNCONFIRMED_S = 10.0
"""A server that starts again refuses logins at first, and may be a standby. So without a role check, its port has to
be open for this long."""


class PoolerHold:
    """Decides whether PgBouncer's new server connections go to the primary, or wait in HAProxy."""

    def __init__(self, names: ProxyNames) -> None:
        self.is_holding = False
        self._names, self._failed_at = names, -math.inf

    def steer(self, worker: Worker, route: str, *, has_port_failed: bool) -> None:
        """Lead the connections to the node ``route``, unless there is none, or it rejects logins or a probe."""
        if route in worker.primaries:
            self._failed_at = -math.inf
        elif route == NO_NODE or has_port_failed or worker.answers.get(route) is Answer.REJECTING:
            self._failed_at = time.monotonic()
        was_holding, self.is_holding = self.is_holding, time.monotonic() < self._failed_at + UNCONFIRMED_S
        set_weights(self._names, worker, POOLER, () if self.is_holding else (route,))
        if self.is_holding != was_holding:
            sys.stderr.write(f"pooled clients {'wait for a primary' if self.is_holding else 'continue'}\n")
