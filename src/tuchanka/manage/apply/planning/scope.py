"""Decides whether ``apply`` can make a change of the kind that a key declares, and what to do otherwise. Pure."""

from collections.abc import Collection, Iterator

from tuchanka.machines.systems.debian_image import added_packages
from tuchanka.manage.apply.planning.addresses import PROXY_VIP_KEY, TWO_APPLIES, check_successors
from tuchanka.manage.apply.planning.archive_removal import is_first_exchanged
from tuchanka.manage.apply.planning.membership import changes_timeouts, map_instances
from tuchanka.services import registry
from tuchanka.topology.differ import KeyChange, find_key_changes
from tuchanka.topology.endpoint import list_proxied
from tuchanka.topology.fixed_keys import IN_A_LAB, find_reason
from tuchanka.topology.instance import Vip
from tuchanka.topology.links import collect_second_addresses, list_client_subnets, list_rewired
from tuchanka.topology.services import NEW_ARCHIVE
from tuchanka.topology.types import OWN_VERSION, Topology

ANEW = "create a new cluster with this setting, and copy the data with 'tuchanka move' or pg_dump"
KNOW_THE_NODES = frozenset({"kdc", "zabbix"})
"""Services of a lab that were told the nodes and the VIPs when they were made."""


def find_refused_keys(applied: Topology, desired: Topology, uncreated: Collection[str] = ()) -> list[tuple[str, str]]:
    """Return each changed key that ``apply`` refuses, with what to do instead.

    On servers, every key of the ``uncreated`` clusters may change.
    """
    exempt = tuple(f"clusters.{name}." for name in uncreated if not desired.environment.owns_machines)
    changes = (change for change in find_key_changes(applied, desired) if not f"{change.key}.".startswith(exempt))
    return [(change.key, hint) for change in changes if (hint := _find_alternative(change, applied, desired))]


def _find_alternative(change: KeyChange, applied: Topology, desired: Topology) -> str:  # noqa: C901, PLR0912
    """Return what to do instead of a change that ``apply`` refuses; empty if ``apply`` makes the change."""
    if change.key.startswith("archive.") and is_first_exchanged(applied, desired):
        return ""
    match change.kind:
        case "in place":
            alternative = ""
        case "proxy":
            alternative = _check_proxy_vip(change.key, applied, desired)
        case "replicas":
            is_moved = change.key.endswith(".address") and ".settings." not in change.key
            alternative = "give the replica on the new machine a new name" if is_moved else ""
        case "on servers":
            alternative = _check_server_key(change.key, applied, desired)
        case "VIP":
            alternative = _check_primary_vip(change.key.split(".")[3], applied, desired)
        case "standby VIPs":
            alternative = _check_standby_vips(applied, desired)
        case "network":
            alternative = _check_client_network(applied, desired)
        case "fence agent":
            has_devices = any(cluster.fencing.device for cluster in desired.clusters)
            hint = f"the fencing devices' agent is one of the helpers; keep the key, or {ANEW}"
            alternative = hint if has_devices else ""
        case "directory":
            name = change.key.split(".")[3]  # clusters.CLUSTER.instances.INSTANCE.KEY
            is_same = map_instances(applied)[name].paths.storage == map_instances(desired)[name].paths.storage
            hint = "add an instance with that directory, and copy the data with 'tuchanka move'"
            alternative = "" if is_same else hint
        case "services" if _removes_extension(applied, desired):
            alternative = "databases may use a removed extension, so keep it in 'extensions'"
        case "members" | "services":
            list_objections = _list_member_objections if change.kind == "members" else _list_service_objections
            why = next(list_objections(change.key, applied, desired), "")
            why = why or next(_list_image_objections(applied, desired), "")
            alternative = why and f"{why}, so {ANEW}"
        case "machine":
            alternative = _check_addresses(applied, desired)
        case "repository":
            alternative = _check_repository_move(applied, desired)
        case "never":
            alternative = "; ".join(filter(None, (find_reason(change.key), change.hint or ANEW)))
    return alternative


def _check_proxy_vip(key: str, applied: Topology, desired: Topology) -> str:
    """Return what to do instead of changing this ``key`` of a proxy; only another address of the VIP has limits."""
    if not key.endswith(PROXY_VIP_KEY):
        return ""
    if not all(map_instances(topology)[key.split(".")[3]].proxy_vip for topology in (applied, desired)):
        return ""
    if _list_services(desired) & {*KNOW_THE_NODES, "accounts"}:
        return f"certificates and services refer to the VIPs, so {TWO_APPLIES}"
    return check_successors(applied, desired)


def _check_server_key(key: str, applied: Topology, desired: Topology) -> str:
    """Return what to do instead of changing this topology ``key``; empty if ``apply`` can change it.

    Such keys, as ``domain`` or ``network.subnet``, can change on the user's own servers, but never in a lab.
    """
    if desired.environment.owns_machines:
        return f"{IN_A_LAB}, so {ANEW}"
    vips = (vip for instance in map_instances(applied).values() for vip in instance.vips)
    if key == "network.subnet" and any(vip.address in applied.network.subnet for vip in vips):
        return "a running VIP has this subnet's mask, so remove the VIPs with a separate apply first"
    if key == "domain" and desired.accounts.realm:
        return f"the servers' Kerberos principals have this domain, so {ANEW}"
    return ""


def _check_client_network(applied: Topology, desired: Topology) -> str:
    """Return what to do instead of this change of the client network; empty if ``apply`` can make it."""
    old, new = collect_second_addresses(applied), collect_second_addresses(desired)
    has_other_subnet = len({*list_client_subnets(applied), *list_client_subnets(desired)}) > 1
    if has_other_subnet or any(old[name] != new[name] for name in old.keys() & new.keys()):
        return "remove the client network with one apply, then add it with a second"
    rewired = list_rewired(desired, [applied])
    if not any(map(desired.is_node, rewired)):
        return ""
    if _list_services(desired) & {*KNOW_THE_NODES, "accounts"}:
        return f"certificates and services refer to the nodes' addresses, so {ANEW}"
    if any(list_proxied(applied, name) for name in rewired):
        return "a running proxy can't change its address, so remove the proxies with a separate apply first"
    has_other_members = any(change.kind in {"members", "machine"} for change in find_key_changes(applied, desired))
    if has_other_members or changes_timeouts(applied, desired):
        return "change the client network with a separate apply"
    return ""


def _check_addresses(applied: Topology, desired: Topology) -> str:
    """Return what to do instead of this change of machines' names or addresses; empty if ``apply`` can make it."""
    old, new = ({(machine.name, machine.address) for machine in topology.machines} for topology in (applied, desired))
    reuses = any({*removed} & {*added} for removed in old - new for added in new - old)
    if reuses and desired.environment.owns_machines:
        return "a lab's machine keeps its name and its address, so give the new machine both a new name and address"
    if desired.witness and applied.is_node(desired.witness.name):
        return "remove the node with one apply, then make it the witness with a second"
    return ""


def _check_repository_move(applied: Topology, desired: Topology) -> str:
    """Return what to do instead of this move of the archive; empty if ``apply`` can make it."""
    old, new = applied.archive, desired.archive
    if not (old and new and old.host and new.host):
        return f"apply copies backups only between repository hosts; {NEW_ARCHIVE}"
    outer, inner = sorted((old.path, new.path), key=len)
    if old.host == new.host and inner.startswith(f"{outer}/"):
        return "choose a directory that neither contains the archive nor is inside it"
    return ""


def _check_standby_vips(applied: Topology, desired: Topology) -> str:
    """Return what to do instead of this change of the standby VIPs; empty if ``apply`` can make it."""
    if _list_services(desired) & {*KNOW_THE_NODES, "accounts"}:
        return f"certificates and services refer to the VIPs, so {ANEW}"
    old_vips, new_vips = collect_standby_vips(applied), collect_standby_vips(desired)
    removed, added = old_vips - new_vips, new_vips - old_vips
    of_others = ((old, vip) for giver, old in removed for taker, vip in added if giver != taker)
    if any(old.name == vip.name or old.address == vip.address for old, vip in of_others):
        return TWO_APPLIES
    return check_successors(applied, desired)


def _check_primary_vip(name: str, applied: Topology, desired: Topology) -> str:
    """Return what to do instead of changing the primary VIP of the instance ``name``; empty if ``apply`` can."""
    old, new = map_instances(applied)[name], map_instances(desired)[name]
    if _list_services(desired) & {*KNOW_THE_NODES, "accounts"}:
        return f"certificates and services refer to the VIPs, so {ANEW}"
    if old.has_vip and new.has_vip:
        return check_successors(applied, desired)
    if changes_timeouts(applied, desired) or old.nodes != new.nodes:
        return "change the VIP with a separate apply"
    return ""


def _list_services(topology: Topology) -> set[str]:
    return {service.name for service in registry.used(topology)}


def _list_member_objections(key: str, applied: Topology, desired: Topology) -> Iterator[str]:
    """Yield why ``apply`` can't change a key that adds or removes clusters, nodes, instances or fencing."""
    if (_list_services(applied) | _list_services(desired)) & KNOW_THE_NODES:
        yield "the KDC or Zabbix was configured with the nodes and VIPs when it was created"
    if "accounts" in _list_services(applied) and not map_instances(desired).keys() <= map_instances(applied).keys():
        yield "PostgreSQL's certificates contain the VIPs"
    if applied.bmcs != desired.bmcs:
        yield "a lab's BMCs are fixed when the lab is created"
    clusters = {cluster.name: cluster for cluster in desired.clusters}
    for cluster in (cluster for cluster in applied.clusters if f"{key}.".startswith(f"clusters.{cluster.name}.")):
        if cluster.name not in clusters:
            yield "apply can't remove a whole cluster"
        elif cluster.fencing.watchdog != clusters[cluster.name].fencing.watchdog:
            yield "sbd can be enabled or disabled only while the whole cluster is stopped"


def _list_service_objections(key: str, applied: Topology, desired: Topology) -> Iterator[str]:
    """Yield why ``apply`` can't change a key of an optional service."""
    for service in registry.used(applied):
        if not (service.removable or service.used(desired)):
            yield f"apply can't remove the service {service.name}"
    removable = {service.name for service in registry.SERVICES if service.removable}
    services = {machine.name: machine.runs for machine in desired.services}
    if any(not removable >= {*machine.runs} ^ {*services.get(machine.name, ())} for machine in applied.services):
        yield "apply can remove only the machines of proxies and of the repository"
    if key.startswith("accounts.") and "accounts" in _list_services(applied) and applied.environment.owns_machines:
        yield "a lab's accounts are fixed when the lab is created"


def _removes_extension(applied: Topology, desired: Topology) -> bool:
    old, new = map_instances(applied), map_instances(desired)
    return any({*old[name].extensions} - {*new[name].extensions} for name in old.keys() & new.keys())


def _list_image_objections(applied: Topology, desired: Topology) -> Iterator[str]:
    """Yield why the change would need another OS image for a lab's machines; nothing if packages can be fetched."""
    if desired.environment.has_mirror:
        return
    if not {*desired.versions} <= {*applied.versions, OWN_VERSION}:
        yield "the lab's image lacks that PostgreSQL version"
    if added_packages(applied) != added_packages(desired):
        yield "the nodes would need another image"
    keeps_machines = {*applied.services} & {*desired.services}
    if keeps_machines and registry.machine_packages(applied) != registry.machine_packages(desired):
        yield "the machines for services would need another image"


def collect_standby_vips(topology: Topology) -> set[tuple[str, Vip]]:
    """Return each standby VIP, with the name of its instance."""
    return {(name, vip) for name, instance in map_instances(topology).items() for vip in instance.standby_vips}
