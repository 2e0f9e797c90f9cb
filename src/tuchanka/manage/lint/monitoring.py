"""Whether the nodes can tell anyone about a failure. Pure."""

from collections.abc import Iterator

from tuchanka.base.errors import Problem
from tuchanka.topology.body_template import find_foreign_placeholders
from tuchanka.topology.types import Topology


def check_monitoring(topology: Topology) -> Iterator[Problem]:
    """Yield a warning if a production deployment has no ``[notify]`` table; labs and adopted clusters are exempt."""
    if not topology.environment.is_disposable and not (topology.adopted or topology.notify):
        what = "no one is notified of a failover or an alarm"
        yield Problem("notify", what, "add a receiver to [notify] (docs/monitor.md#get-notified)", "warning")


def check_bodies(topology: Topology) -> Iterator[Problem]:
    """Yield a problem for each placeholder in a notification receiver's body that would be sent unexpanded.

    Loading does not check this, so that commands still open a deployment that has such a body.
    """
    for receiver in topology.notify.receivers if topology.notify else ():
        key, body = f"{receiver.key}.body", receiver.body or ""
        foreign = find_foreign_placeholders(body)
        for written, member in foreign.items():
            yield Problem(key, f"has {written}, which is not filled in", f"write ${{{member}}}")
        if not foreign and "{{" in body:  # the receiver may have templates of its own
            hint = "write a member of the message as ${text}"
            yield Problem(key, "has {{, which is sent as it is", hint, "warning")
