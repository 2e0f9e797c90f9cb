"""Why a node must not act by itself: an administrator has stopped something, or the node is damaged."""

import math
import shlex
import time
import xml.etree.ElementTree as ET
from collections.abc import Collection
from pathlib import Path

from tuchanka.base.files import printable
from tuchanka.base.runner import Runner
from tuchanka.node.common import files
from tuchanka.node.common.text import read_text, replace_text
from tuchanka.node.postgres.complaints import DAMAGE
from tuchanka.node.rejoin import state
from tuchanka.node.restore.node_state import NodeSettings

TRUE, FALSE = {"true", "on", "yes", "y", "1"}, {"false", "off", "no", "n", "0"}
FULL_BYTES = 32 << 20


def find_suspension(cib: str, node: str, instances: Collection[str]) -> str:
    """Return which setting in the CIB keeps the node's servers stopped or unmanaged; empty if none. Pure."""
    try:
        root = ET.fromstring(cib)  # noqa: S314 - Pacemaker's own file
    except ET.ParseError:
        return ""  # Pacemaker fetches a lost CIB from its peers, and obeys that CIB

    def is_set(path: str, name: str, values: Collection[str]) -> bool:
        pairs = root.iterfind(f"configuration/{path}//nvpair[@name='{name}']")
        return any(pair.get("value", "").lower() in values for pair in pairs)

    findings = {
        "the cluster is in maintenance": is_set("crm_config", "maintenance-mode", TRUE),
        "all resources are stopped": is_set("crm_config", "stop-all-resources", TRUE),
        **{
            f"it is in {mode}": is_set(f"nodes/node[@uname='{node}']", mode, TRUE)
            for mode in ("standby", "maintenance")
        },
    }
    for name in instances:
        clone = f"resources/clone[@id='{name}-clone']"
        places = root.iterfind(f"configuration/constraints/rsc_location[@node='{node}'][@score='-INFINITY']")
        banned = {place.get("rsc") for place in places if place.get("role") not in {"Promoted", "Master"}}
        findings |= {
            f"{name} is disabled": is_set(clone, "target-role", {"stopped"}),
            f"{name} is unmanaged": is_set(clone, "is-managed", FALSE) or is_set(clone, "maintenance", TRUE),
            f"{name} is banned from it": not banned.isdisjoint({name, f"{name}-clone"}),
        }
    return next((finding for finding, holds in findings.items() if holds), "")


async def find_damage(machine: Runner, settings: NodeSettings) -> str:
    """Return the storage failure or corruption reported since the node was last healthy, or "".

    The resource agent leaves a file, and the servers' errors are in the journal. The first error is also stored in a
    file, because the journal may not survive a reset.
    """
    if Path(files.STORAGE_FAILED).exists():
        return "its storage has failed a write, whose error is among the events"
    age_s = state.measure_age(files.WANTED)
    worked_at = time.time() - (age_s if math.isfinite(age_s) else 0)  # an administrator has just stopped the node
    search = f"journalctl --quiet --output=cat --priority=err --since=@{worked_at:.0f} --identifier=postgres-$0"
    for instance in () if Path(files.DAMAGE).exists() else settings.instances:
        script = f'lines=$({search}) || exit; echo "$lines" | grep -Em1 {shlex.quote(DAMAGE)} || true'
        if line := (await machine.run(["sh", "-c", script, instance.name])).stdout.strip():
            replace_text(files.DAMAGE, f"{instance.name} has reported damage ({printable(line)})")
    return read_text(files.DAMAGE)


async def find_full_disk(machine: Runner, settings: NodeSettings) -> str:
    """Return a data or WAL directory whose disk is full; empty if none. A missing directory is ignored."""
    for directory in (f"{instance.paths.data}{wal}" for instance in settings.instances for wal in ("", "/pg_wal")):
        free = (await machine.run(["df", "-B1", "--output=avail", directory], check=False)).stdout.split()[1:]
        if free and int(free[0]) < FULL_BYTES:
            return directory
    return ""
