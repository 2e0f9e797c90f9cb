"""What a node shows of Patroni and etcd in an audit. Pure."""

import json
from dataclasses import replace

from tuchanka.base.sections import limited, read_sections, side_by_side
from tuchanka.base.system_paths import PATHS
from tuchanka.measure.events.facts import NodeFacts, QuorumFacts
from tuchanka.stacks.common import node_facts
from tuchanka.stacks.common.node_facts import Moment
from tuchanka.stacks.patroni.names import AS_ETCD_CLIENT, NAMESPACE
from tuchanka.stacks.patroni.reports import read_keys
from tuchanka.topology.types import Cluster

DAEMONS = "etcd|patroni|vip-manager"
CORES = ("/var/lib/etcd", PATHS.home)
SETTLING = frozenset({"leader", "members", "status", "history", "sync", "initialize", "failsafe"})
"""What Patroni itself writes below an instance's name; what is left is what a person could have."""


def script(cluster: Cluster, node: str, moment: Moment) -> str:
    """Return the shell script that prints etcd's keys and health, and the node's daemons and copies, for an audit."""
    etcdctl = "etcdctl --dial-timeout=2s --command-timeout=6s --write-out=json"
    etcd_sections = {
        "keys": limited(8, f"{etcdctl} get --prefix {NAMESPACE}"),
        "etcds": limited(8, f"{etcdctl} endpoint health --cluster"),
    }
    return AS_ETCD_CLIENT + side_by_side(etcd_sections | node_facts.sections(cluster, node, moment, DAEMONS, CORES))


def read(cluster: Cluster, node: str, text: str, watchdog: str) -> NodeFacts:
    """Parse a node's audit output ``text`` into facts on etcd, its daemons and its copies; ``watchdog`` is unused."""
    sections = read_sections(text)
    keys = read_keys(sections.get("keys", ""))
    return replace(
        node_facts.read(cluster, sections),
        quorum=_quorum(cluster, sections.get("etcds", "")),
        fail_counts={},
        settings=None if keys is None else _settings(keys),
    )


def _quorum(cluster: Cluster, text: str) -> QuorumFacts | None:
    """Return etcd's quorum from the JSON of ``endpoint health``; ``None`` without it, as on a non-member."""
    try:
        healthy = [bool(member["health"]) for member in json.loads(text)]
    except (ValueError, KeyError, TypeError):
        return None
    return QuorumFacts(2 * sum(healthy) > len(healthy), sum(healthy), len(healthy), None)


def _settings(keys: dict[str, str]) -> dict[str, str]:
    """Return key → "key value" for those of etcd's ``keys`` that an administrator sets, not Patroni itself.

    These are the configuration, a pause and a planned switchover. A finished switchover leaves ``{}``, which is
    skipped.
    """
    relative = ((key.removeprefix(NAMESPACE), value) for key, value in keys.items() if value != "{}")
    return {
        key: f"{key} {value}" for key, value in relative if key.split("/")[1:2] and key.split("/")[1] not in SETTLING
    }
