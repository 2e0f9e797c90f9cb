"""The findings about the links of a cluster with two networks. None of them stops planned work. Pure."""

from collections.abc import Iterator
from functools import partial

from tuchanka.base.advice import advise
from tuchanka.base.findings import Finding
from tuchanka.cluster.state import ClusterState
from tuchanka.node.links.settings import LinkState
from tuchanka.services.recorder import RECORDER_UNIT
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.types import Cluster

_report = partial(Finding, alarms=("LinkDown",), is_general=True, is_advisory=True)


def find_link_problems(state: ClusterState, cluster: Cluster) -> Iterator[Finding]:
    """Yield each faulty link, and the loss of the whole client network."""
    if not has_two_networks(cluster):
        return
    for_clients = [link for node in state.nodes for link in node.links if link.network == "client"]
    if for_clients and all(link.problem and not (link.has_answers or link.better_nodes) for link in for_clients):
        says = "no node reaches another machine on the client network, so no primary moves"
        yield _report(
            "client-network-down", says, "check its switches", subject=state.name, alarms=("ClientNetworkDown",)
        )
    for node in state.nodes:
        if node.stack_running and not (node.silent or node.links):
            advice = advise("run {} on that node", "journalctl", "-u", RECORDER_UNIT)
            yield _report("links-unwatched", f"{node.name} does not watch its links", *advice, subject=node.name)
        for link in (link for link in node.links if link.problem and not is_explained(state, link)):
            yield _describe_link(node.name, link)


def is_explained(state: ClusterState, link: LinkState) -> bool:
    """Return whether a link's only fault is that it can't reach nodes whose own links are evidently down."""
    if not link.has_carrier or link.silent_gateways or not link.unreached:
        return False
    ends = {node.name: end for node in state.nodes for end in node.links if end.network == link.network}
    lost = {name for name, end in ends.items() if not end.has_carrier or (link.has_answers and not end.has_answers)}
    return lost.issuperset(link.unreached)


def _describe_link(node: str, link: LinkState) -> Finding:
    """Return the finding for a faulty link of a node, with the advice for the likeliest cause."""
    says = f"{node} has a fault on the {link.network} network ({link.problem})"
    if link.detours:
        says += f", and reaches {' and '.join(link.detours)} over the client network"
    if link.better_nodes:
        says += f", and leaves the clients to {' and '.join(link.better_nodes)}"
    report = partial(_report, subject=node, observer=node)
    if not link.has_carrier:
        return report("link-down", says, "check the interface, its cable and the switch")
    if link.unreached:
        return report("link-down", says, "check the switch and the MTU, and that no firewall drops ICMP echo")
    if link.silent_gateways:
        return report("gateway-silent", says, "check that router; its silence alone moves no primary")
    hint = "check the links in corosync.conf, and the firewall; docs/reference/security.md#ports lists the ports"
    return report("link-down", says, hint)
