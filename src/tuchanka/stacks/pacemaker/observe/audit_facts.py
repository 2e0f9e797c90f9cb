"""What a node shows of Pacemaker and Corosync in an audit. Pure."""

import re
from collections.abc import Mapping
from dataclasses import replace
from xml.etree import ElementTree

from tuchanka.base.sections import limited, read_sections, side_by_side
from tuchanka.measure.events.facts import NodeFacts, QuorumFacts
from tuchanka.node.crm import parse, read_quorum
from tuchanka.stacks.common import node_facts
from tuchanka.stacks.common.node_facts import Moment
from tuchanka.topology.types import Cluster

DAEMONS = "corosync|corosync-qdevic|pacemakerd|pacemaker-.*|sbd"
CORES = ("/run/corosync", "/var/lib/corosync", "/var/lib/pacemaker/cores")
# Settings that the cluster itself keeps in its configuration, and attributes that say what is so without them.
OWN = re.compile(
    r"(master|collation)-.*|last-lrm-refresh|have-watchdog|dc-version|cluster-infrastructure|cluster-name"
)
OFF = {("standby", "off"), ("maintenance", "off"), ("maintenance", "false"), ("maintenance-mode", "false")}


def script(cluster: Cluster, node: str, moment: Moment) -> str:
    """Return the shell script that prints a node's quorum, CIB, daemons, crashes and servers around a fault test."""
    of_pacemaker = {
        "quorum": limited(3, "corosync-quorumtool -s"),
        "crm": limited(5, "crm_mon --output-as=xml --one-shot --failcounts --show-node-attributes"),
        "cib": limited(5, "cibadmin --query --scope configuration"),
    }
    # A keeper stops corosync-qdevice while its node is running alone.
    only_pairs = all(instance.is_pair for instance in cluster.instances)
    daemons = DAEMONS.replace("corosync-qdevic|", "") if only_pairs else DAEMONS
    return side_by_side(of_pacemaker | node_facts.sections(cluster, node, moment, daemons, CORES))


def read(cluster: Cluster, node: str, text: str, watchdog: str) -> NodeFacts:
    """Parse the output ``text`` of ``script`` into a node's facts around a fault test; missing parts are left out."""
    shown = read_sections(text)
    instances = [instance.name for instance in cluster.instances if node in instance.nodes]
    view = parse(shown.get("crm", ""))
    return replace(
        node_facts.read(cluster, shown),
        watchdog=watchdog,
        quorum=_quorum(cluster, shown.get("quorum", "")),
        fail_counts=None
        if view is None
        else {resource: count for (resource, name), count in view.fail_counts.items() if name == node},
        scores=None if view is None else {name: view.scores.get((name, node)) for name in instances},
        settings=_settings(shown.get("cib", "")),
    )


def _quorum(cluster: Cluster, text: str) -> QuorumFacts | None:
    if not text:
        return None
    quorum = read_quorum(text, witness=cluster.witness)
    return QuorumFacts(quorum.quorate, quorum.votes, quorum.expected, quorum.device)


def _settings(text: str) -> Mapping[str, str] | None:
    """Return id → value of every setting and constraint in the CIB's configuration that a person could have made."""
    try:
        root = ElementTree.fromstring(text)  # noqa: S314 - of our own nodes, as in crm
    except ElementTree.ParseError:
        return None
    settings = {}
    for pair in root.iter("nvpair"):
        name, value = pair.get("name", ""), pair.get("value", "")
        if not OWN.fullmatch(name) and (name, value) not in OFF:
            settings[pair.get("id", "")] = f"{name}={value}"
    for constraint in root.iterfind(".//constraints/*"):
        words = [f"{key}={value}" for key, value in sorted(constraint.attrib.items()) if key != "id"]
        settings[constraint.get("id", "")] = " ".join((constraint.tag, *words))
    return settings
