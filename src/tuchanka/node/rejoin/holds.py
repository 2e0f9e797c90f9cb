"""Why a node must not act by itself: an administrator has stopped something, or the node is damaged."""

import xml.etree.ElementTree as ET
from collections.abc import Collection
from pathlib import Path

from tuchanka.base.errors import NeedsAdministrator
from tuchanka.base.files import printable
from tuchanka.base.runner import Runner
from tuchanka.node.crm import CIB
from tuchanka.node.rejoin import files, state
from tuchanka.node.restore.node_state import NodeSettings

TRUE, FALSE = {"true", "on", "yes", "y", "1"}, {"false", "off", "no", "n", "0"}
DAMAGE = (
    "(FATAL|PANIC): +(could not .*(Input/output error|Read-only file system|Structure needs cleaning)"
    "|invalid page in block|WAL contains references to invalid pages|could not locate a valid checkpoint"
    "|incorrect checksum in control file)"
)


def find_suspension(cib: str, node: str, instances: Collection[str]) -> str:
    """Return what an administrator has set in the CIB to keep the node's servers stopped or unmanaged. Pure."""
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


def refuse_if_stopped(settings: NodeSettings) -> None:
    """Raise ``NeedsAdministrator`` if an administrator has stopped the node or its servers, with any tool."""
    hint = f"run 'tuchanka restore {settings.node}'"
    if not Path(files.WANTED).exists():
        raise NeedsAdministrator("the cluster was stopped there by a command", hint=hint)
    if what := find_suspension(state.read_text(CIB), settings.node, [kept.name for kept in settings.instances]):
        raise NeedsAdministrator(what, hint=f"undo that when the work is done, then {hint}")


async def refuse_if_damaged(machine: Runner, settings: NodeSettings) -> None:
    """Raise ``NeedsAdministrator`` if the agent or a server has reported damage since the node last worked."""
    hint = f"check its disks, then run 'tuchanka restore {settings.node}'"
    if Path(files.STORAGE_FAILED).exists():
        raise NeedsAdministrator("its storage has failed a write", hint=hint)
    search = ["journalctl", "--quiet", "--output=cat", "--priority=err", f"--grep={DAMAGE}"]
    search += [f"--since=@{Path(files.WANTED).stat().st_mtime:.0f}"]
    for kept in settings.instances:
        if lines := (await machine.run([*search, f"--identifier=postgres-{kept.name}"], check=False)).stdout:
            raise NeedsAdministrator(
                f"{kept.name} has reported damage ({printable(lines.splitlines()[0])})", hint=hint
            )
