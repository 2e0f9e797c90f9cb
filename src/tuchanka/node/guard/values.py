"""Reads settings and tags as Patroni does, for tuchanka and for patroni-guard on the nodes. Pure."""

import re
from collections.abc import Mapping
from typing import Any

MOST_LAG = 1 << 20
"""Patroni's ``maximum_lag_on_failover``, where its configuration has none."""


def is_on(value: object) -> bool:
    """Read a boolean."""
    return str(value).lower() in {"true", "on", "yes", "1"}


def is_synchronous(config: Mapping[str, Any]) -> bool:
    """Say whether ``synchronous_mode`` is on, in either form."""
    return is_on(mode := config.get("synchronous_mode")) or str(mode).lower() == "quorum"


def read_most_lag(config: Mapping[str, Any]) -> int:
    """Return ``maximum_lag_on_failover`` in bytes. Patroni ignores a value that is not a number, such as ``1MB``."""
    value = str(config.get("maximum_lag_on_failover")).strip()
    return round(float(value)) if re.fullmatch(r"-?\d+(\.\d*)?", value) else MOST_LAG


def barring(tags: Mapping[str, Any]) -> str:
    """Return the tag by which a member is never promoted, as it stands in its configuration; empty if it has none."""
    if tags.get("nofailover") is not None:
        return "nofailover" if tags["nofailover"] else ""
    priority = str(tags.get("failover_priority", "")).strip()
    return f"failover_priority = {priority}" if re.fullmatch(r"0+|-\d+", priority) else ""
