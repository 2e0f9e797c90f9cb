"""Whether the nodes can tell anyone about a failure. Pure."""

from collections.abc import Iterator

from tuchanka.base.errors import Problem
from tuchanka.topology.types import Topology


def check_monitoring(topology: Topology) -> Iterator[Problem]:
    """Yield a warning if a production deployment has no ``[notify]`` table; labs and adopted clusters are exempt."""
    if not topology.environment.is_disposable and not (topology.adopted or topology.notify):
        what = "no one is notified of a failover or an alarm"
        yield Problem("notify", what, "add a receiver to [notify] (docs/monitor.md#get-notified)", "warning")
