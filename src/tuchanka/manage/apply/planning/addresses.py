"""Finds the VIPs of running instances that get another address, or are removed. Pure."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Address
from itertools import zip_longest

from tuchanka.manage.apply.planning.membership import map_instances
from tuchanka.topology.differ import KeyChange, find_key_changes
from tuchanka.topology.instance import NO_VIP, Instance, Vip
from tuchanka.topology.types import Cluster, Topology

TWO_APPLIES = "remove the VIP with one apply, then add it with a second"
PROXY_VIP_KEY = ".proxy.vip"


@dataclass(frozen=True, slots=True)
class AddressChange:
    """The clients of an ``instance`` lose the address ``old``; ``new`` takes its place, unless the VIP is removed."""

    instance: str
    old: IPv4Address
    new: IPv4Address | None
    is_of_proxies: bool = False


def pair_vips(was: Instance, now: Instance) -> Iterator[tuple[Vip, Vip | None]]:
    """Yield each VIP that an instance loses, and its successor if it has one; the proxies' VIP only with a successor.

    The restart of PgBouncer drains a removed VIP of the proxies.
    """
    yield from _pair_server_vips(was, now)
    if was.proxy_vip and now.proxy_vip and was.proxy_vip != now.proxy_vip:
        yield was.proxy_vip, now.proxy_vip


def _pair_server_vips(was: Instance, now: Instance) -> Iterator[tuple[Vip, Vip | None]]:
    """Yield each primary or standby VIP that an instance loses, and its successor if it has one.

    A standby VIP's successor is the added VIP of the same name, or else the next one that is left.
    """
    if was.has_vip and was.primary_vip != now.primary_vip:
        yield was.primary_vip, now.primary_vip if now.has_vip else None
    removed = {vip.name: vip for vip in was.standby_vips if vip not in now.standby_vips}
    added = {vip.name: vip for vip in now.standby_vips if vip not in was.standby_vips}
    for name in sorted(removed.keys() & added.keys()):
        yield removed.pop(name), added.pop(name)
    yield from ((old, new) for old, new in zip_longest(removed.values(), added.values()) if old)


def _list_vips(topology: Topology) -> list[Vip]:
    return [vip for instance in map_instances(topology).values() for vip in instance.vips]


def list_address_changes(cluster: Cluster, desired: Topology, earlier: Sequence[Topology]) -> list[AddressChange]:
    """Return the addresses that a cluster's instances have in any ``earlier`` topology, and that no VIP keeps."""
    kept = {vip.address for vip in _list_vips(desired)}
    versions = [map_instances(topology) for topology in earlier]
    changes = {
        old.address: AddressChange(
            instance.name, old.address, new.address if new else None, old == version[instance.name].proxy_vip
        )
        for instance in cluster.instances
        if all(instance.name in version for version in versions)
        for version in versions
        for old, new in pair_vips(version[instance.name], instance)
        if old.address not in kept
    }
    return [*changes.values()]


def is_only_about_vips(keys: Sequence[KeyChange]) -> bool:
    """Say whether all changed keys belong to primary and standby VIPs, or else all to VIPs of proxies."""
    is_of_servers = all(key.kind in {"VIP", "standby VIPs"} for key in keys)
    return is_of_servers or all(key.key.endswith(PROXY_VIP_KEY) for key in keys)


def check_successors(applied: Topology, desired: Topology) -> str:
    """Return what to do instead of replacing VIPs in this way; empty if each can be served beside the old VIP."""
    old_instances, old_vips, new_vips = map_instances(applied), _list_vips(applied), _list_vips(desired)
    staying = (instance for instance in map_instances(desired).values() if instance.name in old_instances)
    pairs = [(old, new) for now in staying for old, new in pair_vips(old_instances[now.name], now) if new]
    for old, new in pairs:
        for vip, others in (new, old_vips), (old, new_vips):
            is_name_reused = old.name != new.name and vip.name in {other.name for other in others}
            if is_name_reused or vip.address in {other.address for other in others}:
                return TWO_APPLIES
    if pairs and not is_only_about_vips(find_key_changes(applied, desired)):
        return f"change the VIP's address with a separate apply; to move it to another network, {TWO_APPLIES}"
    return ""


def with_all_addresses(desired: Topology, earlier: Sequence[Topology]) -> Topology:
    """Return the topology for the files and certificates of the time in which a VIP has either of its addresses.

    No cluster ever has its VIPs, so use the result only to render.
    """

    def widen(instance: Instance) -> Instance:
        versions = [instance, *filter(None, (map_instances(topology).get(instance.name) for topology in earlier))]
        return _widen_proxy_vip(_widen_server_vips(instance, versions), versions)

    clusters = (replace(cluster, instances=tuple(map(widen, cluster.instances))) for cluster in desired.clusters)
    return replace(desired, clusters=tuple(clusters))


def _widen_server_vips(instance: Instance, versions: Sequence[Instance]) -> Instance:
    """Return the instance with the VIPs of all its ``versions`` as standby VIPs, if one gets another address.

    So its servers listen on each address, and no standby follows a VIP.
    """
    if not any(new for version in versions for _, new in _pair_server_vips(version, instance)):
        return instance
    vips = {vip for version in versions for vip in version.server_vips}
    ordered = sorted(vips, key=lambda vip: (vip.address, vip.name))
    return replace(instance, primary_vip=NO_VIP, standby_vips=tuple(ordered))


def _widen_proxy_vip(instance: Instance, versions: Sequence[Instance]) -> Instance:
    """Return the instance with proxies that listen on each address that their VIP has in any of the ``versions``."""
    if not (instance.proxy and instance.proxy_vip):
        return instance
    first, *others = sorted({version.proxy_vip.address for version in versions if version.proxy_vip})
    return replace(instance, proxy=replace(instance.proxy, vip=first, other_vips=tuple(others)))


def list_interim_topologies(earlier: Sequence[Topology]) -> Iterator[Topology]:
    """Yield each topology with old and new addresses for which an unfinished change may have written files.

    ``earlier`` has the topology that was applied last, and then those of the unfinished changes, the latest first.
    """
    for index, begun in enumerate(earlier[1:], 1):
        if (interim := with_all_addresses(begun, (earlier[0], *earlier[index + 1 :]))) != begun:
            yield interim
