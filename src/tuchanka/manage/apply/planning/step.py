"""One action of ``apply``, as the planners return it."""

from dataclasses import dataclass
from typing import Literal


@dataclass(frozen=True, slots=True)
class Step:
    """One action of ``apply``, on a machine or for a cluster.

    ``subjects`` are the paths to write, or the keys to share. ``configure`` writes an instance's files,
    takes ``resets`` (file, parameter) out of others, and reloads; a ``switchover`` leads away from the machine.
    For a cluster are ``share``; ``reload stack``, which all nodes do together; and ``restart stack``, for which one
    node after the other leaves it. ``make`` has bare machines as its subjects, ``migrate`` a title. Where ``nodes``
    are named, only these leave for ``restart stack``, or take part in the ``reload stack`` of a pair that is running
    alone.
    """

    action: Literal[
        "write",
        "configure",
        "restart standby",
        "restart primary",
        "switchover",
        "share",
        "reload stack",
        "restart stack",
        "make",
        "found",
        "replace",
        "equip",
        "supply",
        "readdress",
        "move vote",
        "end vote",
        "copy archive",
        "abandon archive",
        "check archive",
        "run sql",
        "create",
        "copy",
        "regroup",
        "revive",
        "admit copy",
        "build copies",
        "stream",
        "move primaries",
        "withdraw",
        "exchange voters",
        "admit candidate",
        "leave",
        "hand over",
        "set aside",
        "retire",
        "replica",
        "renew",
        "give secrets",
        "migrate",
        "update",
        "update rules",
        "admit proxies",
    ]
    where: str
    instance: str = ""
    subjects: tuple[str, ...] = ()
    resets: tuple[tuple[str, str], ...] = ()
    nodes: tuple[str, ...] = ()
