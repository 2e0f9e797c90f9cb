"""Whether the nodes can tell anyone about a failure. Pure."""

from collections.abc import Iterator

from tuchanka.topology.remarks import Remark
from tuchanka.topology.types import Topology


def check_monitoring(topology: Topology) -> Iterator[Remark]:
    """Deployed servers notify someone."""
    if not topology.environment.is_disposable and not (topology.adopted or topology.notify):
        what = "no one is notified of a failover or an alarm"
        yield Remark("warning", "notify", what, "add a receiver to [notify] (docs/how-to/notify.md)")
