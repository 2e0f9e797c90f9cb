"""The helpers that ``apply`` has installed on an adopted cluster, as keys of a topology. Pure."""

import math
import re
from collections.abc import Iterable, Mapping

from tuchanka.stacks.common.survey import Host, Table
from tuchanka.stacks.pacemaker.adopt.cib import Database
from tuchanka.stacks.pacemaker.render.helpers import SETTINGS
from tuchanka.stacks.pacemaker.timing.timeouts import MONITOR_BUSY

MARK = "ADOPTED=yes"
"""The line that tells these settings from those of a deployed cluster, or of helpers that were installed by hand."""
SECTIONS = {"helpers": f"cat {SETTINGS}"}
TIMEOUTS = {
    "FIRST_AID_HANG_S": "hang_timeout_s",
    "FIRST_AID_STORAGE_S": "storage_timeout_s",
    "FIRST_AID_AGAIN_S": "first_aid_again_s",
    "PROMOTE_STILL_S": "promote_timeout_s",
    "DEMOTE_STILL_S": "demote_timeout_s",
}


def read_installed(hosts: Iterable[Host]) -> dict[str, str]:
    """Return the first host's helpers.conf as name → value; empty unless ``apply`` wrote it on every host."""
    texts = [host["helpers"] for host in hosts]
    if not texts or not all(MARK in text.splitlines() for text in texts):
        return {}
    return dict(re.findall(r"^(\w+)=(.*)$", texts[0], re.MULTILINE))


def has_own_agent(settings: Mapping[str, str], database: Database) -> bool:
    """Say whether an instance uses tuchanka's resource agent, and the helpers' ``settings`` are installed."""
    return bool(settings) and database.primitive.get("provider") == "tuchanka"


def describe_helpers(settings: Mapping[str, str], databases: Iterable[Database]) -> Table:
    """Return the table ``[helpers]``. A cluster with only some of the helpers counts as stock, which is slower."""
    has_first_aid = any(_has_first_aid(settings, database) for database in databases)
    return {"stock": not (has_first_aid and "WATCH_PATIENCE_S" in settings)}


def _has_first_aid(settings: Mapping[str, str], database: Database) -> bool:
    return has_own_agent(settings, database) and "FIRST_AID_HANG_S" in settings


def with_first_aid(timeouts: dict[str, float], settings: Mapping[str, str], database: Database) -> dict[str, float]:
    """Convert the CIB's timeouts to topology keys; the CIB's are longer if the agent restarts hung servers."""
    if not _has_first_aid(settings, database):
        return timeouts
    installed = {key: float(text) for name, key in TIMEOUTS.items() if (text := settings.get(name, "")).isdecimal()}
    installed["monitor_timeout_s"] = math.ceil(timeouts["monitor_timeout_s"] / MONITOR_BUSY)
    installed["busy_timeout_s"] = min(timeouts["promote_timeout_s"], timeouts["demote_timeout_s"])
    return timeouts | installed
