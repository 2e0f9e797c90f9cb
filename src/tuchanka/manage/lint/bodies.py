"""Whether the receivers' bodies will be filled in. Pure.

Loading does not check this, so that commands still open a deployment that has such a body.
"""

from collections.abc import Iterator

from tuchanka.base.errors import Problem
from tuchanka.topology.body_template import find_foreign_placeholders
from tuchanka.topology.types import Topology


def check_bodies(topology: Topology) -> Iterator[Problem]:
    """Yield a problem for each placeholder in a notification receiver's body that would be sent unexpanded."""
    for receiver in topology.notify.receivers if topology.notify else ():
        key, body = f"{receiver.key}.body", receiver.body or ""
        foreign = find_foreign_placeholders(body)
        for written, member in foreign.items():
            yield Problem(key, f"has {written}, which is not filled in", f"write ${{{member}}}")
        if not foreign and "{{" in body:  # the receiver may have templates of its own
            yield Problem(
                key, "has {{, which is sent as it is", "write a member of the message as ${text}", "warning"
            )
