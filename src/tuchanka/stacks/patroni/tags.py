"""What keeps Patroni from promoting a member, for tuchanka and for patroni-guard on the nodes. Pure."""

import re
from collections.abc import Mapping
from typing import Any

MOST_LAG = 1 << 20
"""Patroni's ``maximum_lag_on_failover``, where its configuration has none."""


def barring(tags: Mapping[str, Any]) -> str:
    """Return the tag by which a member is never promoted, as it stands in its configuration; empty if it has none."""
    if tags.get("nofailover") is not None:
        return "nofailover" if tags["nofailover"] else ""
    priority = str(tags.get("failover_priority", "")).strip()
    return f"failover_priority = {priority}" if re.fullmatch(r"0+|-\d+", priority) else ""
