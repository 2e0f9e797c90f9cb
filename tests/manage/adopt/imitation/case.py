"""A cluster as a table of ``cases/*.toml`` describes it; the first comment of ``pacemaker.toml`` has the keys."""

import shlex
import tomllib
from dataclasses import dataclass
from functools import cache, cached_property
from itertools import count
from pathlib import Path
from typing import Any
from xml.etree import ElementTree
from xml.etree.ElementTree import Element, SubElement

CASES = Path(__file__).parents[1] / "cases"
NAMES = ("alder", "birch", "cedar", "dogwood")
SHORTHANDS = {
    "OPERATIONS": "monitor interval=7s timeout=20s role=Promoted; monitor interval=8s timeout=20s role=Unpromoted; "
    "stop timeout=50s interval=0; demote timeout=90s interval=0",
    "PAF": '<clone id="db-clone" meta="promotable=true notify=true"><primitive id="db" agent="ocf:heartbeat:pgsqlms" '
    'params="PATHS" ops="OPERATIONS"/></clone>',
    "PATHS": "bindir={programs} pgdata={data}",
    "SWITCH": '<primitive id="switch" agent="stonith:fence_vmware_rest" params="ip=198.51.100.5 '
    'pcmk_host_map={host_map}"/>',
    "FRONT": '<primitive id="front" agent="ocf:heartbeat:IPaddr2" params="ip=192.0.2.50 cidr_netmask=24" '
    'ops="monitor interval=10s"/>',
    "TIE": '<rsc_colocation score="INFINITY" rsc="front" with-rsc="db-clone" with-rsc-role="Promoted"/>',
    "ORDER": '<rsc_order symmetrical="false" first="db-clone" first-action="promote" then="front" '
    'then-action="start"/>',
}


@dataclass(frozen=True)
class Case:
    name: str
    keys: dict[str, Any]

    def get(self, key: str, default: Any = None) -> Any:
        return self.keys.get(key, default)

    @property
    def nodes(self) -> list[str]:
        return [*NAMES[: self.get("nodes", 3)]]

    @property
    def copies(self) -> list[str]:
        return self.nodes[: self.get("copies")]

    @property
    def is_patroni(self) -> bool:
        return "patroni" in self.keys

    def address(self, node: str) -> str:
        return f"192.0.2.{11 + NAMES.index(node)}"

    def fill(self, text: str, node: str) -> str:
        return text.replace("{node}", node).replace("{address}", self.address(node))

    def member(self, node: str) -> str:
        """Return the stack's name for a node."""
        return self.fill(self.get("member", "{node}"), node)

    @cached_property
    def postgres(self) -> dict[str, Any]:
        own: dict[str, Any] = self.get("postgres", {})
        version, primaries = own.get("version", 16), own.get("primaries", self.nodes[:1])
        return {
            "version": version,
            "data": f"/var/lib/pgsql/{version}/data",
            "programs": f"/usr/pgsql-{version}/bin",
            "port": 5432,
            "user": "postgres",
            "socket": "/run/postgresql",
            "standby_names": "",
            "password": "",
            "primaries": primaries,
            "follows": {node: self.nodes[0] for node in self.copies[1:] if node not in primaries},
        } | own

    @cached_property
    def configuration(self) -> Element:
        """The CIB's element, with the attributes agent, params, meta and ops expanded."""
        nodes = "".join(f'<node id="{number}" uname="{node}"/>' for number, node in enumerate(self.nodes, 1))
        text = (
            f"<configuration><crm_config/><nodes>{nodes}</nodes>"
            f"<resources>{self.get('resources', 'SWITCH PAF FRONT')}</resources>"
            f"<constraints>{self.get('constraints', 'TIE ORDER')}</constraints>{self.get('sections', '')}"
            "</configuration>"
        )
        for word in ("PAF", *SHORTHANDS):
            text = text.replace(word, SHORTHANDS[word])
        text = text.format(host_map=";".join(f"{node}:vm-{node}" for node in self.nodes), **self.postgres)
        root = ElementTree.fromstring(text)  # noqa: S314 - our own
        _add_pairs(root[0], "cluster_property_set", self.get("properties", ""))
        if defaults := self.get("defaults"):
            _add_pairs(SubElement(root, "rsc_defaults"), "meta_attributes", defaults)
        for element in [*root.iter()]:
            _expand(element)
        numbers = count(1)
        for element in (inner for section in root for part in section for inner in part.iter()):
            if element.tag != "operations" and "id-ref" not in element.attrib:
                element.attrib.setdefault("id", f"i{next(numbers)}")
        ElementTree.indent(root)
        return root

    @property
    def cib(self) -> str:
        head = '<cib validate-with="pacemaker-3.7" epoch="9" num_updates="0" admin_epoch="0">'
        return f"{head}\n{ElementTree.tostring(self.configuration, encoding='unicode')}\n</cib>\n"

    @property
    def corosync(self) -> str:
        if "corosync" in self.keys:
            return str(self.keys["corosync"])
        nodes = "".join(
            f"node {{\nring0_addr: {self.address(node)}\nname: {node}\nnodeid: {number}\n}}\n"
            for number, node in enumerate(self.nodes, 1)
        )
        quorum = "two_node: 1\n" if len(self.nodes) == 2 else ""
        if witness := self.get("witness"):
            quorum = f"device {{\nmodel: net\nvotes: 1\nnet {{\nhost: {witness}\nalgorithm: ffsplit\n}}\n}}\n"
        return f"totem {{\ncluster_name: orchard\n}}\nnodelist {{\n{nodes}}}\nquorum {{\n{quorum}}}\n"

    @property
    def etcd(self) -> list[str]:
        return [f"192.0.2.{11 + number}" for number in range(self.get("etcd", 3))]

    def patroni_config(self, node: str) -> dict[str, Any]:
        own, address = self.keys["patroni"], self.address(node)
        server = {"data_dir": self.postgres["data"], "bin_dir": self.postgres["programs"]}
        usual: dict[str, Any] = {
            "scope": "orchard",
            "name": self.member(node),
            "restapi": {"listen": "0.0.0.0:8008", "connect_address": f"{address}:8008"},
            "postgresql": {"listen": "0.0.0.0:5432", "connect_address": f"{address}:5432"} | server,
            "bootstrap": {"dcs": self.dynamic},
            "tags": self.get("members", {}).get(node, {}).get("tags", {}),
        }
        if self.etcd:
            usual[self.get("dcs", "etcd3")] = {"hosts": ",".join(f"{member}:2379" for member in self.etcd)}
        return usual | {key: usual.get(key, {}) | value for key, value in own.items()}

    @property
    def dynamic(self) -> dict[str, Any]:
        own: dict[str, Any] = self.get("dynamic", {})
        return {"ttl": 30, "loop_wait": 10, "retry_timeout": 10} | own


def _add_pairs(parent: Element, tag: str, words: str) -> None:
    group = SubElement(parent, tag)
    for word in shlex.split(words):
        name, _, value = word.partition("=")
        SubElement(group, "nvpair", name=name, value=value)


def _expand(element: Element) -> None:
    if agent := element.attrib.pop("agent", ""):
        *before, element.attrib["type"] = agent.split(":")
        element.attrib.update(zip(("class", "provider"), before, strict=False))
    for short, tag in (("params", "instance_attributes"), ("meta", "meta_attributes")):
        if words := element.attrib.pop(short, ""):
            _add_pairs(element, tag, words)
    if listed := element.attrib.pop("ops", ""):
        operations = SubElement(element, "operations")
        for name, *words_of_op in map(str.split, listed.split(";")):
            SubElement(operations, "op", dict(word.split("=") for word in words_of_op), name=name)


@cache
def read_cases() -> dict[str, Case]:
    return {
        name: Case(name, keys)
        for file in sorted(CASES.glob("*.toml"))
        for name, keys in tomllib.loads(file.read_text()).items()
    }
