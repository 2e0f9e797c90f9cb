"""Decides whether ``apply`` can make a change of the kind that a key declares, and what to do otherwise. Pure."""

from collections.abc import Collection, Iterator

from tuchanka.machines.systems.debian_image import added_packages
from tuchanka.manage.apply.planning.archive_removal import is_first_exchanged
from tuchanka.services import registry
from tuchanka.topology.differ import KeyChange, find_key_changes
from tuchanka.topology.endpoint import list_proxied
from tuchanka.topology.fixed_keys import IN_A_LAB, find_reason
from tuchanka.topology.links import collect_second_addresses, list_client_subnets, list_rewired
from tuchanka.topology.services import NEW_ARCHIVE
from tuchanka.topology.types import OWN_VERSION, Instance, Topology, Vip

ANEW = "create a new cluster with this setting, and copy the data with 'tuchanka move' or pg_dump"
KNOW_THE_NODES = frozenset({"kdc", "zabbix"})
"""Services of a lab that were told the nodes and the VIPs when they were made."""


def find_refused_keys(was: Topology, now: Topology, unmade: Collection[str] = ()) -> list[tuple[str, str]]:
    """Return each changed key that ``apply`` refuses, with what to do instead.

    Clusters on servers that are ``unmade`` may change as they like.
    """
    free = tuple(f"clusters.{name}." for name in unmade if not now.environment.owns_machines)
    changes = (change for change in find_key_changes(was, now) if not f"{change.key}.".startswith(free))
    return [(change.key, hint) for change in changes if (hint := _find_alternative(change, was, now))]


def _find_alternative(change: KeyChange, was: Topology, now: Topology) -> str:
    """Return what to do instead of a change that ``apply`` refuses; empty if ``apply`` makes the change."""
    if change.key.startswith("archive.") and is_first_exchanged(was, now):
        return ""
    match change.kind:
        case "in place" | "proxy":
            alternative = ""
        case "replicas":
            is_moved = change.key.endswith(".address") and ".settings." not in change.key
            alternative = "give the replica on the new machine a new name" if is_moved else ""
        case "on servers":
            alternative = (
                f"{IN_A_LAB}, so {ANEW}" if now.environment.owns_machines else _judge_on_servers(change.key, was, now)
            )
        case "VIP":
            alternative = _judge_primary_vip(change.key.split(".")[3], was, now)
        case "standby VIPs" | "network":
            alternative = _judge_network(was, now) if change.kind == "network" else _judge_vips(was, now)
        case "fence agent":
            has_devices = any(cluster.fencing.device for cluster in now.clusters)
            alternative = (
                f"the fencing devices' agent is one of the helpers; keep the key, or {ANEW}" if has_devices else ""
            )
        case "directory":
            instance = change.key.split(".")[3]  # clusters.CLUSTER.instances.INSTANCE.KEY
            is_same = _instances(was)[instance].paths.storage == _instances(now)[instance].paths.storage
            alternative = (
                "" if is_same else "add an instance with that directory, and copy the data with 'tuchanka move'"
            )
        case "members" | "services":
            against = _judge_members if change.kind == "members" else _judge_services
            why = next(against(change.key, was, now), "") or next(_judge_image(was, now), "")
            alternative = why and f"{why}, so {ANEW}"
        case "machine" | "repository":
            alternative = _judge_addresses(was, now) if change.kind == "machine" else _judge_repository(was, now)
        case "never":
            alternative = "; ".join(filter(None, (find_reason(change.key), change.hint or ANEW)))
    return alternative


def _judge_on_servers(key: str, was: Topology, now: Topology) -> str:
    vips = (vip for instance in _instances(was).values() for vip in instance.vips)
    if key == "network.subnet" and any(vip.address in was.network.subnet for vip in vips):
        return "a running VIP has this subnet's mask, so remove the VIPs with a separate apply first"
    if key == "domain" and now.accounts.realm:
        return f"the servers' Kerberos principals have this domain, so {ANEW}"
    return ""


def _judge_network(was: Topology, now: Topology) -> str:
    old, new = collect_second_addresses(was), collect_second_addresses(now)
    has_other_subnet = len({*list_client_subnets(was), *list_client_subnets(now)}) > 1
    if has_other_subnet or any(old[name] != new[name] for name in old.keys() & new.keys()):
        return "remove the client network with one apply, then add it with a second"
    rewired = list_rewired(now, [was])
    if not any(map(now.is_node, rewired)):
        return ""
    if _used(now) & {*KNOW_THE_NODES, "accounts"}:
        return f"certificates and services refer to the nodes' addresses, so {ANEW}"
    if any(list_proxied(was, name) for name in rewired):
        return "a running proxy can't change its address, so remove the proxies with a separate apply first"
    has_other_members = any(change.kind in {"members", "machine"} for change in find_key_changes(was, now))
    if has_other_members or (was.profile, was.overrides, was.helpers) != (now.profile, now.overrides, now.helpers):
        return "change the client network with a separate apply"
    return ""


def _judge_addresses(was: Topology, now: Topology) -> str:
    old, new = ({(machine.name, machine.address) for machine in topology.machines} for topology in (was, now))
    reuses = any({*gone} & {*coming} for gone in old - new for coming in new - old)
    if reuses and now.environment.owns_machines:
        return "a lab's machine keeps its name and its address, so give the new machine both a new name and address"
    if now.witness and was.is_node(now.witness.name):
        return "remove the node with one apply, then make it the witness with a second"
    return ""


def _judge_repository(was: Topology, now: Topology) -> str:
    old, new = was.archive, now.archive
    if not (old and new and old.host and new.host):
        return f"apply copies backups only between repository hosts; {NEW_ARCHIVE}"
    outer, inner = sorted((old.path, new.path), key=len)
    if old.host == new.host and inner.startswith(f"{outer}/"):
        return "choose a directory that neither contains the archive nor is inside it"
    return ""


def _judge_vips(was: Topology, now: Topology) -> str:
    if _used(now) & {*KNOW_THE_NODES, "accounts"}:
        return f"certificates and services refer to the VIPs, so {ANEW}"
    gone, new = (
        collect_standby_vips(was) - collect_standby_vips(now),
        collect_standby_vips(now) - collect_standby_vips(was),
    )
    if any(old.name == vip.name or old.address == vip.address for _, old in gone for _, vip in new):
        return "remove the VIP with one apply, then add it with a second"
    return ""


def _judge_primary_vip(name: str, was: Topology, now: Topology) -> str:
    old, new = _instances(was)[name], _instances(now)[name]
    if _used(now) & {*KNOW_THE_NODES, "accounts"}:
        return f"certificates and services refer to the VIPs, so {ANEW}"
    if old.has_vip and new.has_vip:
        return "remove the VIP with one apply, then add it with a second"
    if (was.profile, was.overrides, was.helpers, old.nodes) != (now.profile, now.overrides, now.helpers, new.nodes):
        return "change the VIP with a separate apply"
    return ""


def _used(topology: Topology) -> set[str]:
    return {service.name for service in registry.used(topology)}


def _judge_members(key: str, was: Topology, now: Topology) -> Iterator[str]:
    if (_used(was) | _used(now)) & KNOW_THE_NODES:
        yield "the KDC or Zabbix was configured with the nodes and VIPs when it was created"
    if "accounts" in _used(was) and not _instances(now).keys() <= _instances(was).keys():
        yield "PostgreSQL's certificates contain the VIPs"
    if was.bmcs != now.bmcs:
        yield "a lab's BMCs are fixed when the lab is created"
    clusters = {cluster.name: cluster for cluster in now.clusters}
    for cluster in (cluster for cluster in was.clusters if f"{key}.".startswith(f"clusters.{cluster.name}.")):
        if cluster.name not in clusters:
            yield "apply can't remove a whole cluster"
        elif cluster.fencing.watchdog != clusters[cluster.name].fencing.watchdog:
            yield "sbd can be enabled or disabled only while the whole cluster is stopped"


def _judge_services(key: str, was: Topology, now: Topology) -> Iterator[str]:
    for service in registry.used(was):
        if not (service.removable or service.used(now)):
            yield f"apply can't remove the service {service.name}"
    removable = {service.name for service in registry.SERVICES if service.removable}
    runs = {machine.name: machine.runs for machine in now.services}
    if any(not removable >= {*machine.runs} ^ {*runs.get(machine.name, ())} for machine in was.services):
        yield "apply can remove only the machines of proxies and of the repository"
    if key.startswith("accounts.") and "accounts" in _used(was) and was.environment.owns_machines:
        yield "a lab's accounts are fixed when the lab is created"
    kept = _instances(now)
    for name, instance in _instances(was).items():
        if not {*instance.extensions} <= {*kept.get(name, instance).extensions}:
            yield "databases may use the extension"
        if not {job.name for job in instance.jobs} <= {job.name for job in kept.get(name, instance).jobs}:
            yield "apply can't remove a job (use cron.unschedule())"


def _judge_image(was: Topology, now: Topology) -> Iterator[str]:
    """Yield why a lab's machines would need another image, which they can't be given."""
    if now.environment.has_mirror:
        return
    if not {*now.versions} <= {*was.versions, OWN_VERSION}:
        yield "the lab's image lacks that PostgreSQL version"
    if added_packages(was) != added_packages(now):
        yield "the nodes would need another image"
    if {*was.services} & {*now.services} and registry.machine_packages(was) != registry.machine_packages(now):
        yield "the machines for services would need another image"


def _instances(topology: Topology) -> dict[str, Instance]:
    return {instance.name: instance for cluster in topology.clusters for instance in cluster.instances}


def collect_standby_vips(topology: Topology) -> set[tuple[str, Vip]]:
    """Return each standby VIP, with the name of its instance."""
    return {(name, vip) for name, instance in _instances(topology).items() for vip in instance.standby_vips}
