"""What a CIB says of PostgreSQL and its resources. Pure.

Sources: Pacemaker Explained; the meta-data of the agents pgsqlms (PAF) and pgsql (resource-agents).
"""

import re
from copy import deepcopy
from dataclasses import dataclass
from posixpath import dirname, normpath
from xml.etree.ElementTree import Element

PROMOTED = ("Promoted", "Master")
UNITS = {"": 1, "s": 1, "sec": 1, "ms": 0.001, "msec": 0.001, "m": 60, "min": 60, "h": 3600, "hr": 3600}
DATA = "/var/lib/pgsql/data"
AGENTS = ("pgsqlms", "pgsql")


def seconds(text: str | None) -> float:
    """Read a time like ``90``, ``2min`` or ``PT1M30S``; 0 where there is none."""
    parts = re.findall(r"(-?\d+(?:\.\d+)?)\s*([a-z]*)", (text or "").lower())
    return sum(float(number) * UNITS.get(unit, 1) for number, unit in parts)


def is_true(text: str) -> bool:
    """Read a boolean."""
    return text.lower() in {"true", "on", "yes", "y", "1"}


def pairs(element: Element, sets: str = "instance_attributes") -> dict[str, str]:
    """Return name → value of the sets that hold without a rule; the first one counts."""
    plain = [pair for group in element.iterfind(sets) if group.find("rule") is None for pair in group.iter("nvpair")]
    return {pair.get("name", ""): pair.get("value", "") for pair in reversed(plain)}


def agent_of(primitive: Element) -> str:
    """Return the agent's full name, such as ``ocf:heartbeat:IPaddr2``."""
    return ":".join(filter(None, map(primitive.get, ("class", "provider", "type"))))


def is_promotable(resource: Element) -> bool:
    """Say whether a resource is a promotable clone."""
    return resource.tag == "master" or is_true(pairs(resource, "meta_attributes").get("promotable", ""))


def find_operation(primitive: Element, name: str, *, promoted: bool) -> Element | None:
    """Return a resource's first operation of this name; a monitor must recur, be enabled, and have the role."""
    for op in primitive.iterfind(f"operations/op[@name='{name}']"):
        recurs = seconds(op.get("interval")) and is_true(op.get("enabled", "1"))
        if name != "monitor" or (recurs and (op.get("role") in PROMOTED) == promoted):
            return op
    return None


def resolve_references(configuration: Element) -> Element:
    """Return a copy in which each ``id-ref`` and each template is replaced with what it stands for."""
    root = deepcopy(configuration)
    originals = {element.get("id"): element for element in configuration.iter() if element.get("id")}
    for element in [*root.iter()]:
        if (original := originals.get(element.get("id-ref", ""))) is not None:
            del element.attrib["id-ref"]
            element.attrib = original.attrib | element.attrib
            element.extend(deepcopy(original))
    templates = {template.get("id"): template for template in root.iter("template")}
    for primitive in root.iter("primitive"):
        if (template := templates.get(primitive.get("template"))) is not None:
            primitive.attrib = template.attrib | primitive.attrib
            primitive.extend(deepcopy(template))
    return root


@dataclass(frozen=True, slots=True)
class Database:
    """A promotable clone of PostgreSQL."""

    clone: Element
    primitive: Element

    @property
    def name(self) -> str:
        """The resource's id."""
        return self.primitive.attrib["id"]

    @property
    def ids(self) -> set[str]:
        """The ids by which a constraint can refer to it."""
        return resource_ids(self.clone)

    @property
    def is_paf(self) -> bool:
        """Whether its agent is pgsqlms, not pgsql."""
        return self.primitive.get("type") == "pgsqlms"

    @property
    def port(self) -> int:
        """Its TCP port."""
        return int(text) if (text := pairs(self.primitive).get("pgport", "")).isdecimal() else 5432

    @property
    def found(self) -> dict[str, str]:
        """Its names and paths, by the keys of ``FoundInstance``."""
        told = pairs(self.primitive)
        pgdata = normpath(told.get("pgdata", DATA))
        option = re.search(r"config[_-]file=['\"]?([^\s'\"]+)", told.get("start_opts") or told.get("start_opt", ""))
        host = told.get("socketdir") or told.get("pghost", "")
        optional = {
            "sockets": host if host.startswith("/") else "",
            "user": told.get("system_user") or told.get("pgdba", ""),
            "agent": "" if self.is_paf else "pgsql",
            "replication": "switched" if not self.is_paf and told.get("rep_mode") == "sync" else "",
        }
        return {
            "resource": self.name,
            "clone": self.clone.attrib["id"],
            "data": normpath(told.get("datadir", pgdata)),
            "config": dirname(option[1] if option else told.get("config", "")) or pgdata,
            "programs": told.get("bindir") or dirname(told.get("pgctl", "")) or "/usr/bin",
        } | {key: value for key, value in optional.items() if value}


def resource_ids(resource: Element) -> set[str]:
    """Return the ids of a resource, of the resources in it, and of their templates."""
    parts = [part for part in resource.iter() if part.tag in {"primitive", "group", "clone", "master", "bundle"}]
    return {name for part in parts for name in (part.get("id"), part.get("template")) if name}


@dataclass(frozen=True, slots=True)
class Cib:
    """The element ``configuration``: ``root`` with its references resolved, and as it was ``written``."""

    root: Element
    written: Element

    @property
    def properties(self) -> dict[str, str]:
        """The cluster's options, by the names that they had before Pacemaker 3.0.2."""
        told = pairs(self.root, "crm_config/cluster_property_set")
        old = {name: re.sub(r"^fencing-", "stonith-", name) for name in told} | {"fencing-reaction": "fence-reaction"}
        return {old[name]: told[name] for name in sorted(told, key=lambda name: name != old[name])}  # new names win

    @property
    def nodes(self) -> dict[str, str]:
        """Corosync's node ID → Pacemaker's name, of the nodes that run the whole stack."""
        members = (node for node in self.root.iterfind("nodes/node") if node.get("type") != "remote")
        return {node.get("id", ""): node.get("uname", "") for node in members}

    def attributes(self, node: str) -> dict[str, str]:
        """Return the permanent attributes of a node."""
        own = (pairs(element) for element in self.root.iterfind("nodes/node") if element.get("uname") == node)
        return next(own, {})

    @property
    def primitives(self) -> dict[str, Element]:
        """Id → each primitive resource."""
        return {primitive.attrib["id"]: primitive for primitive in self.root.iterfind("resources//primitive")}

    @property
    def databases(self) -> list[Database]:
        """Every instance."""
        return [
            Database(clone, primitive)
            for clone in filter(is_promotable, self.root.iterfind("resources/*"))
            for primitive in clone.iter("primitive")
            if primitive.get("type") in AGENTS
        ]

    def meta(self, database: Database) -> dict[str, str]:
        """Return the meta-attributes of an instance, with the defaults."""
        defaults = pairs(self.root, "rsc_defaults/meta_attributes")
        return defaults | pairs(database.clone, "meta_attributes") | pairs(database.primitive, "meta_attributes")

    def operation(self, primitive: Element, name: str, *, promoted: bool = False) -> tuple[float, float]:
        """Return the interval of an operation (0: it doesn't recur), and its timeout."""
        usual = seconds(pairs(self.root, "op_defaults/meta_attributes").get("timeout")) or 20
        if (op := find_operation(primitive, name, promoted=promoted)) is None:
            return 0, usual
        return seconds(op.get("interval")), seconds(op.get("timeout")) or usual

    def list_operations(self, primitive: Element) -> list[dict[str, str]]:
        """Return the options of each enabled operation with the defaults, which also hold for unlisted actions."""
        defaults = pairs(self.root, "op_defaults/meta_attributes")
        listed = [defaults | pairs(op, "meta_attributes") | op.attrib for op in primitive.iterfind("operations/op")]
        enabled = [op for op in listed if is_true(op.get("enabled", "1"))]
        unlisted = sorted({"start", "stop"} - {op.get("name", "") for op in enabled})
        return enabled + [defaults | {"name": action} for action in unlisted]

    def restarts_in_place(self, database: Database) -> bool:
        """Say whether a failed primary is restarted on its node; the agent pgsql keeps it stopped by a lock file."""
        monitors = (op for op in self.list_operations(database.primitive) if op.get("name") == "monitor")
        restarts = all(op.get("on-fail", "restart") == "restart" for op in monitors)
        return database.is_paf and restarts and self.meta(database).get("migration-threshold") != "1"


def read_cib(configuration: Element) -> Cib:
    """Read the element ``configuration``."""
    return Cib(resolve_references(configuration), configuration)
