"""Reads what Pacemaker and Corosync print: ``crm_mon --output-as=xml`` and ``corosync-quorumtool -s``. Pure.

The standard library's parser does: the XML comes from our own nodes, whose root we are anyway.
Source: crm_mon(8) and its schema in Pacemaker (xml/api/crm_mon-*.rng).
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from html import unescape
from xml.etree import ElementTree

from tuchanka.base.quorum import QuorumState

CIB = "/var/lib/pacemaker/cib/cib.xml"
"""Where a Debian node keeps the configuration."""
# The name of the node attribute in which crm_attribute --promotion keeps a score.
SCORE = "master-"
DATA_STATUS = "-data-status"
COMMIT_AGENT = "fence_commits"
INFINITY = 1_000_000
# Pacemaker 3.0.2 shows both names, and calls the old one deprecated; releases before it have the old one alone.
FENCING_ENABLED = ("fencing-enabled", "stonith-enabled")
# PCMK_OCF_UNKNOWN (Pacemaker, results.h): the operation hasn't ended.
NO_STATUS_YET = "193"
NODE_NAMES = (("node", "name"), ("current_dc", "name"), ("failure", "node"), ("fence_event", "target"))
"""The elements and attributes that name a node."""


def device_resource(node: str) -> str:
    """Return the name of the resource that is the node's fencing device."""
    return f"fence-{node}"


@dataclass(frozen=True, slots=True)
class CrmNode:
    """A node as Pacemaker sees it. A ``pending`` node is a member of Corosync whose Pacemaker has not joined."""

    online: bool
    standby: bool
    maintenance: bool
    unclean: bool
    pending: bool = False


@dataclass(frozen=True, slots=True)
class CrmView:
    """One node's view of the cluster. ``roles`` maps (resource, node) to Pacemaker's role, started ones only.

    ``scores`` maps (resource, node) to the promotion score that its agent has set. ``starting`` has every (resource,
    node) of which a start hasn't ended: Pacemaker itself shows some of them as started meanwhile. ``unmanaged`` are
    the resources that Pacemaker leaves as they are. ``spared`` has every (resource, node) that has failed, and stays
    there after one more failure. ``data_status`` is what the agent pgsql says of a (resource, node).
    """

    coordinator: str | None = None
    with_quorum: bool = False
    fencing: bool = False
    maintenance: bool = False
    nodes: dict[str, CrmNode] = field(default_factory=dict)
    roles: dict[tuple[str, str], str] = field(default_factory=dict)
    fail_counts: dict[tuple[str, str], str] = field(default_factory=dict)
    fail_reasons: dict[tuple[str, str], str] = field(default_factory=dict)
    scores: dict[tuple[str, str], int] = field(default_factory=dict)
    starting: frozenset[tuple[str, str]] = frozenset()
    unmanaged: frozenset[str] = frozenset()
    spared: frozenset[tuple[str, str]] = frozenset()
    data_status: dict[tuple[str, str], str] = field(default_factory=dict)

    @property
    def overcome(self) -> frozenset[tuple[str, str]]:
        """Those that run there again."""
        return (self.spared & self.roles.keys()) - self.starting


def parse(text: str, names: Mapping[str, str] | None = None) -> CrmView | None:
    """Read the XML; ``None`` where crm_mon had nothing to say, because the cluster doesn't run there.

    ``names`` maps Pacemaker's names for the nodes to the topology's.
    """
    try:
        root = ElementTree.fromstring(text)  # noqa: S314 - of our own nodes
    except ElementTree.ParseError:
        return None
    status = root.find("status")
    if root.find("summary") is None or (status is not None and status.get("code") != "0"):
        return None
    for tag, key in NODE_NAMES:
        for element in root.iter(tag):
            if name := (names or {}).get(element.get(key, "")):
                element.set(key, name)
    # A node that came back before it counts as fenced looks clean, and is fenced all the same.
    condemned = {event.get("target") for event in root.iterfind("fence_history/fence_event[@status='pending']")}
    dc = root.find("summary/current_dc")
    options = root.find("summary/cluster_options")
    resources = [
        (resource.get("id", "").partition(":")[0], resource) for resource in root.iterfind("resources//resource")
    ]
    histories = [
        ((history.get("id", ""), node.get("name", "")), history)
        for node in root.iterfind("node_history/node")
        for history in node.iterfind("resource_history")
    ]
    attributes = [
        (node.get("name", ""), attribute.get("name", ""), attribute.get("value", ""))
        for node in root.iterfind("node_attributes/node")
        for attribute in node.iterfind("attribute")
    ]
    return CrmView(
        coordinator=dc.get("name") if dc is not None and dc.get("present") == "true" else None,
        with_quorum=dc is not None and dc.get("with_quorum") == "true",
        fencing=options is not None and any(options.get(name) == "true" for name in FENCING_ENABLED),
        maintenance=options is not None and options.get("maintenance-mode") == "true",
        nodes={
            node.get("name", ""): CrmNode(
                **{flag: node.get(flag) == "true" for flag in ("online", "maintenance", "pending")},
                # A node that hasn't joined yet is called a standby, too: nothing runs on either.
                standby=node.get("standby") == "true" and node.get("pending") != "true",
                unclean=node.get("unclean") == "true" or node.get("name") in condemned,
            )
            for node in root.iterfind("nodes/node")
        },
        roles={
            (name, node.get("name", "")): resource.get("role", "")
            for name, resource in resources
            for node in resource.iterfind("node")
        },
        fail_counts={
            place: count for place, history in histories if (count := history.get("fail-count", "0")) != "0"
        },
        fail_reasons={
            (failure.get("op_key", "").rpartition(f"_{failure.get('task')}_")[0], failure.get("node", "")): why
            for failure in root.iterfind("failures/failure")
            if (why := unescape(failure.get("exitreason", "")))  # Pacemaker escapes it twice
        },
        scores={
            (name.removeprefix(SCORE), node): _score(value)
            for node, name, value in attributes
            if name.startswith(SCORE)
        },
        data_status={
            (name.removesuffix(DATA_STATUS), node): value
            for node, name, value in attributes
            if name.endswith(DATA_STATUS)
        },
        spared=frozenset(
            place
            for place, history in histories
            if 0 < _score(history.get("fail-count", "0")) < _score(history.get("migration-threshold", "0")) - 1
        ),
        unmanaged=frozenset(name for name, resource in resources if resource.get("managed") == "false"),
        starting=frozenset(
            place
            for place, history in histories
            for operation in history.iterfind("operation_history[@task='start']")
            if operation.get("rc") == NO_STATUS_YET
        ),
    )


def _score(text: str) -> int:
    """Read a score (Pacemaker Explained, "Scores"); infinity is 1,000,000."""
    if text.lstrip("+-") == "INFINITY":
        return -INFINITY if text.startswith("-") else INFINITY
    try:
        return int(text)
    except ValueError:
        return 0


def read_quorum(text: str, *, witness: bool, nodes: Sequence[str] = ()) -> QuorumState:
    """Read ``corosync-quorumtool -s``; ``witness``: the cluster has a quorum device.

    ``nodes`` are the cluster's in the order of their numbers.
    """

    def number(name: str) -> int:
        found = re.search(rf"^{name}:\s+(\d+)", text, re.MULTILINE)
        return int(found[1]) if found else 0

    votes = bool(re.search(r"^\s+0x0+\s+\d+\s+Qdevice|^\s*0\s+[1-9]\d*\s+Qdevice", text, re.MULTILINE))
    # A node says "A,V" of a device that it is connected to, and that votes for it.
    members = re.findall(r"^\s+([1-9]\d*)\s+\d+\s+(\w+(?:,\w+)*) ", text, re.MULTILINE) if witness and votes else []
    without = (int(number) for number, flags in members if not flags.startswith("A,V"))
    return QuorumState(
        quorate=bool(re.search(r"^Quorate:\s+Yes", text, re.MULTILINE)),
        votes=number("Total votes"),
        expected=number("Expected votes"),
        device=votes if witness else None,
        needed=number("Quorum"),
        without=tuple(nodes[number - 1] for number in without if number <= len(nodes)),
    )


def make_score_command(instance: str, node: str, score: int | None) -> list[str]:
    """Return the command that sets a copy's promotion score, or deletes it for ``None``."""
    change = ["--delete"] if score is None else ["--update", str(score)]
    return ["crm_attribute", "--lifetime=forever", "--node", node, "--name", f"{SCORE}{instance}", *change]
