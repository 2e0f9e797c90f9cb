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
    """Return name → value from helpers.conf, the settings of tuchanka's Pacemaker add-ons, on the first host.

    The result is empty unless ``apply`` wrote that file on every host.
    """
    texts = [host["helpers"] for host in hosts]
    if not texts or not all(MARK in text.splitlines() for text in texts):
        return {}
    return dict(re.findall(r"^(\w+)=(.*)$", texts[0], re.MULTILINE))


def has_own_agent(settings: Mapping[str, str], database: Database) -> bool:
    """Say whether a resource uses tuchanka's agent, and the agent's ``settings`` (helpers.conf) are installed."""
    return bool(settings) and database.primitive.get("provider") == "tuchanka"


def describe_helpers(settings: Mapping[str, str], databases: Iterable[Database]) -> Table:
    """Return the topology's table ``[helpers]``: ``stock`` is false if tuchanka's Pacemaker add-ons are installed.

    ``settings`` is their helpers.conf. A cluster with only some of them counts as stock PAF, which is slower.
    """
    has_first_aid = any(_has_first_aid(settings, database) for database in databases)
    return {"stock": not (has_first_aid and "WATCH_PATIENCE_S" in settings)}


def _has_first_aid(settings: Mapping[str, str], database: Database) -> bool:
    """Say whether a resource uses tuchanka's agent with "first aid": it restarts crashed or hung servers in place."""
    return has_own_agent(settings, database) and "FIRST_AID_HANG_S" in settings


def with_first_aid(timeouts: dict[str, float], settings: Mapping[str, str], database: Database) -> dict[str, float]:
    """Return the CIB's ``timeouts`` (by topology key), corrected if tuchanka's agent restarts hung servers itself.

    The CIB's values are then longer than the topology's, which are read from the agent's ``settings`` or calculated.
    """
    if not _has_first_aid(settings, database):
        return timeouts
    installed = {key: float(text) for name, key in TIMEOUTS.items() if (text := settings.get(name, "")).isdecimal()}
    installed["monitor_timeout_s"] = math.ceil(timeouts["monitor_timeout_s"] / MONITOR_BUSY)
    installed["busy_timeout_s"] = min(timeouts["promote_timeout_s"], timeouts["demote_timeout_s"])
    return timeouts | installed
