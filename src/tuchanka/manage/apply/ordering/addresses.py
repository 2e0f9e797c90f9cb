"""The order of the steps that give a cluster's VIPs other addresses, or remove VIPs. Pure.

The certificates and the servers accept both addresses first, and the standbys stop following the VIP. So a failover
works whichever address the stack has, also after ``apply`` was killed. The new address is served before the old
address is drained. The stack changes next, and the files for only the new address come last.

The proxies and the commit fence's lease also get both addresses first. The proxies' VIP can move at any moment, so
its interim address is removed before the stack may start that address on another node.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.contract.configuration import ChangeImpact, Part
from tuchanka.manage.apply.ordering.change import TopologyChange
from tuchanka.manage.apply.ordering.files import Files, plan_write
from tuchanka.manage.apply.planning.addresses import AddressChange, is_only_about_vips
from tuchanka.manage.apply.planning.membership import list_cluster_versions
from tuchanka.manage.apply.steps.addresses import (
    CertifyAllAddresses,
    DrainOldAddresses,
    ReleaseOldAddresses,
    RemoveInterimAddresses,
    ServeNewAddresses,
    WithAllAddresses,
)
from tuchanka.manage.apply.steps.base import Step
from tuchanka.manage.apply.steps.configuration import ChangeFiles, ChangeSharedConfiguration
from tuchanka.manage.apply.steps.servers import ConfigureServer, RestartPrimary, RestartServer, SwitchOver
from tuchanka.services.monitor import is_monitor_file
from tuchanka.topology.types import Cluster

type Parts = Mapping[Part, list[Step]]
"""A cluster's ordinary steps: for each node (``nodes``), the joint reload (``quorum``), and the CIB or DCS."""


def order_new_addresses(
    change: TopologyChange, cluster: Cluster, addresses: tuple[AddressChange, ...], parts: Parts, files: Files
) -> Iterator[Step]:
    """Yield a cluster's steps for a change in which VIPs get new ``addresses``, in place of its ordinary ``parts``.

    ``files`` maps machine → path → how to activate it, for the files to write.
    """
    _refuse_other_changes(change, cluster)

    def write(is_due: Callable[[str, ChangeImpact], bool]) -> Iterator[Step]:
        for node in cluster.nodes:
            impacts = files.get(node.name, {})
            yield from plan_write(
                node.name, {path: impact for path, impact in impacts.items() if is_due(path, impact)}
            )

    of_servers = [step for step in parts["nodes"] if not isinstance(step, ChangeFiles)]
    lists_of_vips = [*write(lambda _, impact: impact.lists_vips)]
    yield CertifyAllAddresses(cluster.name)
    yield from map(WithAllAddresses, (*lists_of_vips, *_plan_early_server_steps(change, of_servers)))
    yield ServeNewAddresses(cluster.name, addresses)
    yield from write(lambda path, _: is_monitor_file(path))  # or the monitors would report the drain as an outage
    yield DrainOldAddresses(cluster.name, addresses)
    if any(address.is_of_proxies for address in addresses):
        yield RemoveInterimAddresses(cluster.name, addresses)
    yield from parts["shared"]
    yield from write(lambda path, impact: not (impact.lists_vips or is_monitor_file(path)))
    yield ReleaseOldAddresses(cluster.name, addresses)
    yield from of_servers
    # The agent tells the standbys their primary until they follow the VIP again. No proxy restarts for these files.
    yield from (ChangeFiles(step.target, step.written_paths) for step in lists_of_vips)
    yield from parts["quorum"]


def _refuse_other_changes(change: TopologyChange, cluster: Cluster) -> None:
    """Refuse new addresses beside a change of other keys or of the watchdogs' timeouts, which has its own order."""
    factors = {version.reset_factor for version in list_cluster_versions(cluster.name, change.earlier)}
    if factors != {cluster.reset_factor} or not is_only_about_vips(change.changed_keys):
        what = "a VIP's address can't change together with other settings"
        hint = "change it with a separate apply; first resume or revert an unfinished change"
        raise DeploymentError(what, where=cluster.name, hint=hint, code="no-safe-order")


def _plan_early_server_steps(change: TopologyChange, steps: Sequence[Step]) -> Iterator[Step]:
    """Yield those of the servers' ``steps`` that make the servers accept a new address.

    Only servers that list the VIPs in ``listen_addresses`` restart. The primary does so in place, since the later
    steps expect it on its node.
    """
    listing = {difference.instance for difference in change.taken if difference.subject == "listen_addresses"}
    for step in steps:
        if isinstance(step, ConfigureServer | ChangeSharedConfiguration):
            yield step
        elif isinstance(step, RestartServer) and step.instance in listing:
            yield RestartPrimary(step.machine, step.instance) if isinstance(step, SwitchOver) else step


def add_removals(
    change: TopologyChange, cluster: Cluster, addresses: tuple[AddressChange, ...], parts: Parts
) -> Parts:
    """Return a cluster's ordinary ``parts``, in which the part that removes these ``addresses`` drains them first.

    That is the CIB if it has the VIPs, and else the nodes' files.
    """
    if not addresses:
        return parts
    is_shared = any((key.where, key.consequence) == (cluster.name, "vip") for key in change.taken)
    part: Part = "shared" if is_shared else "nodes"
    drain, release = DrainOldAddresses(cluster.name, addresses), ReleaseOldAddresses(cluster.name, addresses)
    return {**parts, part: [drain, *parts[part], release]}
