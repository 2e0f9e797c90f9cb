"""What a healthy tuchanka2 shows, to be changed in one place by each test."""

from collections.abc import Sequence
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from tuchanka.node.crm import CrmView, parse
from tuchanka.node.restore.facts import ALL_CAPABILITIES, Capabilities, CopySeen, NodeSeen, Seen, ServerSeen
from tuchanka.node.restore.plan import RestoreStep, make_plan
from tuchanka.stacks.pacemaker.observe.reports import NodeReport
from tuchanka.topology.load import load

SEEN = Path(__file__).parent / "seen"
CLUSTER = load(None).cluster("tuchanka2")
LINKED = replace(CLUSTER, nodes=tuple(replace(node, client_address=node.address + 256) for node in CLUSTER.nodes))
A, B = "tuchanka2a", "tuchanka2b"


def seen(name: str) -> str:
    return (SEEN / name).read_text(encoding="utf-8")


def view(name: str = "healthy.xml") -> CrmView:
    read = parse(seen(name))
    assert read is not None
    return read


def primary(**standby: Any) -> dict[str, Any]:
    """What PostgreSQL answers on the primary, with changes to what it says of its standby."""
    streaming = {"state": "streaming", "sync_state": "async", "lag": 0, **standby}
    return {
        "in_recovery": False,
        "timeline": 1,
        "received_timeline": None,
        "lsn": "0/5000148",
        "standbys": {B: streaming},
    }


def standby() -> dict[str, Any]:
    return {"in_recovery": True, "timeline": 1, "received_timeline": 1, "lsn": "0/5000148", "standbys": {}}


def look(sql: dict[str, Any], **changes: Any) -> NodeReport:
    fields = {"stack_running": True, "crm": view(), "quorum": seen("quorum.txt"), "sql": {"krogan2": sql}}
    return NodeReport(**{"power": "on", "watchdog": "armed", **fields, **changes})


def healthy() -> dict[str, NodeReport]:
    return {A: look(primary()), B: look(standby())}


def changed(seen: Seen, **changes: Any) -> Seen:
    """What a restore finds, with changes to the copy (by its fields' names) and to the primary (``primary_…``)."""
    own = {field.name for field in fields(CopySeen)}
    of_copy = {name: changes.pop(name) for name in own & changes.keys()}
    known = {f"primary_{name}": name for name in ("timeline", "position", "history", "system", "segments", "origins")}
    known["archive"] = "archive"
    of_source = {known[name]: changes.pop(name) for name in known.keys() & changes.keys()}
    return replace(seen, copy=replace(seen.copy, **of_copy), source=replace(seen.source, **of_source), **changes)


def plan_for(
    copies: Sequence[Seen],
    node: str,
    *,
    force: bool,
    primaries: Sequence[str] = (),
    capabilities: Capabilities = ALL_CAPABILITIES,
    **state: Any,
) -> tuple[RestoreStep, ...]:
    """Plan for a node that also has the ``primaries`` of other instances; ``state`` has fields of ``NodeSeen``."""
    servers = {seen.instance: ServerSeen(seen.primary) for seen in copies} | dict.fromkeys(
        primaries, ServerSeen(node)
    )
    return make_plan(copies, NodeSeen(node, servers, **state), force=force, capabilities=capabilities)
