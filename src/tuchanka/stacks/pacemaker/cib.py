"""Pacemaker's configuration by its meaning: without ids, order, spelling, and what the cluster keeps. Pure.

Source: Pacemaker Explained, "Cluster-Wide Configuration" (option types), "Cluster Resources", "Resource Constraints".
"""

import re
from collections.abc import Collection, Iterator, Sequence
from xml.etree.ElementTree import Element, SubElement, fromstring, tostring

OWN_PROPERTIES = frozenset(
    {"have-watchdog", "dc-version", "cluster-infrastructure", "cluster-name", "last-lrm-refresh", "maintenance-mode"}
)
"""What the cluster writes by itself, and what ``status`` shows."""
AS_IF_ABSENT = frozenset({("target-role", "Started"), ("is-managed", "true"), ("maintenance", "false")})
"""What is left when a resource was stopped or unmanaged, and is no longer."""
RESOURCES = frozenset({"primitive", "clone", "master", "group", "bundle"})
LEVELS = "configuration/fencing-topology"
SETS = {"instance_attributes": "parameter", "meta_attributes": "meta", "utilization": "utilization"}
MILLISECONDS = {"ms": 1, "msec": 1, "": 1000, "s": 1000, "sec": 1000, "m": 60_000, "min": 60_000, "h": 3_600_000}
DURATION = re.compile(rf"(\d+) *({'|'.join(MILLISECONDS)})")
SPELLINGS = {"+INFINITY": "INFINITY", "Master": "Promoted", "Slave": "Unpromoted", "yes": "true", "no": "false"}


def meaning(cib: str) -> dict[str, str]:
    """Return key → value of a whole CIB. A constraint is all key."""
    found: dict[str, str] = {}
    for section in _parse(cib).iterfind("configuration/*"):
        if section.tag == "crm_config":
            found |= {f"property {name}": value for name, value in _pairs(section) if name not in OWN_PROPERTIES}
        elif section.tag in {"rsc_defaults", "op_defaults"}:
            found |= {f"{section.tag} {name}": value for name, value in _pairs(section)}
        elif section.tag != "nodes":
            found |= {key: value for element in section for key, value in _entries(element)}
    return found


def resources(cib: str) -> dict[str, str]:
    """Return each resource → its agent, or what it is made of."""
    names = {
        key.removeprefix("resource "): value for key, value in meaning(cib).items() if key.startswith("resource ")
    }
    return {name: value for name, value in names.items() if " " not in name}


def with_keys(live: str, wanted: str, keys: Collection[str]) -> str:
    """Return the live CIB with the options, resources, constraints and levels that have one of the keys as wanted."""
    tree, model = _parse(live), _parse(wanted)

    def is_meant(element: Element) -> bool:
        return any(key in keys for key, _ in _entries(element))

    if tree.find(LEVELS) is None and any(map(is_meant, model.iterfind(f"{LEVELS}/*"))):
        SubElement(next(tree.iterfind("configuration")), LEVELS.rpartition("/")[2])
    for path in ("configuration/resources", "configuration/constraints", LEVELS):
        for section in tree.iterfind(path):
            # Each keeps its place: Pacemaker places resources in their order.
            new = {element.get("id"): element for element in model.iterfind(f"{path}/*") if is_meant(element)}
            kept = [new.pop(element.get("id"), None) if is_meant(element) else element for element in section]
            section[:] = [*(element for element in kept if element is not None), *new.values()]
    for name, path in {"property": "crm_config/cluster_property_set", "rsc_defaults": "rsc_defaults/*"}.items():
        options = tree.findall(f"configuration/{path}")
        for pair in model.iterfind(f"configuration/{path}/nvpair"):
            if options and f"{name} {pair.get('name')}" in keys:
                _set(options, pair)
    return tostring(tree, encoding="unicode")


def _set(options: Sequence[Element], wanted: Element) -> None:
    """Give an option its value in each set that has it, or else in the first."""
    there = [pair for pairs in options for pair in pairs.iterfind("nvpair") if pair.get("name") == wanted.get("name")]
    for pair in there:
        pair.set("value", wanted.get("value", ""))
    if not there:
        options[0].append(wanted)


def with_provider(cib: str, agent: str) -> str:
    """Return the CIB with this agent (``ocf:provider:type``) in place of those of its type from other providers."""
    tree, (_, provider, kind) = _parse(cib), agent.split(":")
    for resource in tree.iterfind(f"configuration/resources//primitive[@type='{kind}']"):
        resource.set("provider", provider)
    return tostring(tree, encoding="unicode")


def actions(simulation: str) -> list[tuple[str, str]]:
    """Return each action that crm_simulate announces, and its resource."""
    summary = simulation.partition("Transition Summary:")[2].partition("Executing Cluster Transition")[0]
    return re.findall(r"^\s*\* (\w+)\s+(?:\(\w+\) )?([^\s:]+)", summary, re.MULTILINE)


def _parse(cib: str) -> Element:
    return fromstring(cib)  # noqa: S314 - from a node whose root we are


def _entries(element: Element) -> Iterator[tuple[str, str]]:
    if element.tag not in RESOURCES:
        yield _line(element), ""
        return
    key = f"resource {element.get('id')}"
    agent = ":".join(filter(None, map(element.get, ("class", "provider", "type"))))
    members = " ".join(child.get("id", "") for child in element if child.tag in RESOURCES)
    yield key, agent or f"{element.tag} of {members}"
    for child in element:
        if child.tag in RESOURCES:
            yield from _entries(child)
        elif child.tag in SETS:
            yield from ((f"{key} {SETS[child.tag]} {name}", value) for name, value in _pairs(child))
    operations: dict[str, list[str]] = {}
    for operation in element.iterfind("operations/op"):
        name = f"{key} op {operation.get('name')} {_value('role', operation.get('role', ''))}".rstrip()
        operations.setdefault(name, []).append(_attributes(operation, "name", "role"))
    yield from ((name, "; ".join(sorted(values))) for name, values in operations.items())


def _pairs(element: Element) -> Iterator[tuple[str, str]]:
    for pair in element.iter("nvpair"):
        name = pair.get("name", "")
        value = _value(name, pair.get("value", ""))
        if (name, value) not in AS_IF_ABSENT:
            yield name, value
    if rules := " ".join(map(_line, element.iter("rule"))):
        yield "rules", rules


def _line(element: Element) -> str:
    """Return an element and all below it in one line. The id of a reference is what it says."""
    own = element.get("id", "") if element.tag.endswith("_ref") else _attributes(element)
    return " ".join(filter(None, (element.tag.removeprefix("rsc_"), own, *map(_line, element))))


def _attributes(element: Element, *without: str) -> str:
    names = sorted(element.attrib.keys() - {"id", *without})
    return " ".join(f"{name}={_value(name, element.attrib[name])}" for name in names)


def _value(name: str, value: str) -> str:
    if name.endswith(("timeout", "interval", "deadtime")) and (match := DURATION.fullmatch(value)):
        milliseconds = int(match[1]) * MILLISECONDS[match[2]]
        return f"{milliseconds}ms" if milliseconds % 1000 else f"{milliseconds // 1000}s"
    return SPELLINGS.get(value, value)
