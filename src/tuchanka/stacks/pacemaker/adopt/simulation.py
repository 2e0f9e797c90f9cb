"""What Pacemaker's own scheduler does with a configuration: the input for ``crm_simulate``, and its outcomes. Pure.

The status is made up, so the outcomes don't depend on where the primary is now, and files suffice. Quorum and the
success of fencing are taken for granted.
"""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path
from xml.etree.ElementTree import Element, SubElement, tostring

from tuchanka.base.sections import limited
from tuchanka.stacks.common.survey import ASK_S
from tuchanka.stacks.pacemaker.adopt.addresses import moves_address
from tuchanka.stacks.pacemaker.adopt.cib import Cib, Database, pairs, resource_ids

SCRIPT = Path(__file__).with_name("simulate.sh").read_text(encoding="utf-8")
PRIMARY_SCORE, STANDBY_SCORE = 100_000, 1000
"""The first outweighs every finite preference, so that each node is tried as the primary's."""
HOLDS = frozenset({"maintenance-mode", "stop-all-resources", "is-managed", "maintenance", "standby"})
"""The properties and attributes by which an administrator holds the cluster for a while."""


def _connectivity(cib: Cib) -> dict[str, str]:
    """Return the attributes that the monitors of the network set on a node whose network works."""
    attributes = {}
    for primitive in cib.primitives.values():
        told = pairs(primitive)
        if primitive.get("type") in {"ping", "pingd"}:
            multiplier = int(text) if (text := told.get("multiplier", "")).isdecimal() else 1
            attributes[told.get("name", "pingd")] = str(multiplier * max(1, len(told.get("host_list", "").split())))
        elif primitive.get("type") == "ethmonitor":
            attributes[told.get("name", f"ethmonitor-{told.get('interface')}")] = told.get("multiplier", "1")
    return attributes


def find_changing_constraints(cib: Cib) -> Iterator[tuple[Element, str]]:
    """Yield each constraint whose effect changes at run time, and what it depends on."""
    fixed = {"#uname", "#id", "#kind", *_connectivity(cib)}
    fixed |= {name for node in cib.nodes.values() for name in cib.attributes(node) if "status" not in name}
    for constraint in cib.root.iterfind("constraints/*"):
        used = {part.get(key, "") for part in constraint.iter() for key in ("attribute", "score-attribute")}
        if constraint.get("id", "").startswith("cli-"):
            continue
        if constraint.tag == "rsc_ticket":
            yield constraint, f"the ticket {constraint.get('ticket')}"
        elif constraint.find(".//date_expression") is not None:
            yield constraint, "the time"
        elif changing := sorted(used - fixed - {""}):
            yield constraint, f"the node attribute {changing[0]}"


def _lasting_configuration(cib: Cib) -> Element:
    """Return the configuration without what holds only for a while, and without what changes at run time."""
    root = deepcopy(cib.written)
    changing = {constraint.get("id") for constraint, _ in find_changing_constraints(cib)}
    for constraints in root.iterfind("constraints"):
        constraints[:] = [
            own for own in constraints if own.get("id") not in changing and own.get("id", "")[:4] != "cli-"
        ]
    ours = {name for database in cib.databases for name in database.ids}
    ours |= {name for name, primitive in cib.primitives.items() if moves_address(primitive)}
    for resource in root.iterfind("resources/*"):
        for group in resource.iter("meta_attributes") if resource_ids(resource) & ours else ():
            group[:] = [pair for pair in group if pair.get("name") != "target-role"]
    for element in root.iter():
        element.text = element.tail = None
        element[:] = [
            part
            for part in element
            if part.tag != "nvpair"
            or not (part.get("name") in {*HOLDS, "have-watchdog"} or part.get("name", "").startswith("master-"))
        ]
    for options in root.iterfind("crm_config"):  # without any means of fencing the scheduler would only wait
        _add_pairs(options, "cluster_property_set", "simulated", {"have-watchdog": "true"})
    return root


def _add_pairs(parent: Element, tag: str, name: str, values: Mapping[str, str]) -> None:
    group = SubElement(parent, tag, id=name)
    for key, value in values.items():
        SubElement(group, "nvpair", id=f"{name}-{key}", name=key, value=value)


def _status(cib: Cib, nodes: Sequence[str], database: Database, primary: str) -> Element:
    status = Element("status")
    for number, node in ((number, node) for number, node in cib.nodes.items() if node in nodes):
        member = {"in_ccm": "true", "crmd": "online", "join": "member", "expected": "member"}
        state = SubElement(status, "node_state", member, id=number, uname=node)
        scores = {f"master-{own.name}": str(STANDBY_SCORE) for own in cib.databases}
        scores |= {f"master-{database.name}": str(PRIMARY_SCORE)} if node == primary else {}
        transient = SubElement(state, "transient_attributes", id=number)
        _add_pairs(transient, "instance_attributes", f"status-{number}", scores | _connectivity(cib))
    return status


def make_command(cib: Cib, nodes: Sequence[str]) -> str:
    """Return the shell command that loses each node as an instance's primary, and as another node."""
    lines = [tostring(_lasting_configuration(cib), encoding="unicode")]
    for database in cib.databases:
        for number, primary in enumerate(nodes):
            losses = " ".join(nodes if number < 2 else [primary])
            status = tostring(_status(cib, nodes, database, primary), encoding="unicode")
            lines.append(f"{database.name} {primary}\t{losses}\t{status}")
    return f"printf '%s\\n' {shlex.join(lines)} | " + limited(ASK_S, shlex.join(["sh", "-c", SCRIPT]))


@dataclass(frozen=True, slots=True)
class Outcome:
    """Where the resources end up if the primary of ``database`` is meant for the node ``wanted``.

    ``lost`` is the node that has failed afterwards, if any. ``actions`` maps (resource, node) to the last action.
    """

    database: str
    wanted: str
    lost: str
    actions: Mapping[tuple[str, str], str]

    def nodes_of(self, resource: str, actions: Sequence[str] = ("start", "promote", "demote")) -> list[str]:
        """Return the nodes on which a resource runs."""
        own = (node for (name, node), action in self.actions.items() if name == resource and action in actions)
        return [node for node in own if node != self.lost]

    @property
    def primary(self) -> str | None:
        """The node of the instance's primary."""
        return next(iter(self.nodes_of(self.database, ("promote",))), None)


def read_outcomes(text: str) -> list[Outcome]:
    """Read what the command wrote; nothing unless it came to its end."""
    outcomes = []
    for block in text.removesuffix("complete").split("outcome ")[1:] if text.endswith("complete") else ():
        heading, *lines = block.splitlines()
        database, wanted, *lost = heading.split()
        actions, node = {}, ""
        for word, _, name in (line.partition(" ") for line in lines):
            if word == "node":
                node = name
            else:
                actions[name, node] = word
        outcomes.append(Outcome(database, wanted, "".join(lost), actions))
    return outcomes
