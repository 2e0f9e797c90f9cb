"""Which keys of a topology ``apply`` changes on a running cluster, and what to do about the others. Pure."""

import re
from collections.abc import Callable, Collection, Iterator

from tuchanka.machines.systems.debian_image import added_packages
from tuchanka.services import registry
from tuchanka.topology.differ import differences
from tuchanka.topology.types import OWN_VERSION, Instance, Topology, Vip

CLUSTER = r"clusters\.[^.]+"
INSTANCE = rf"{CLUSTER}\.instances\.[^.]+"
IN_PLACE = re.compile(
    rf"{INSTANCE}\.(settings\..+|accept|hba|max_lag|ssl|listen_addresses|client_networks|synchronous.*|home)|sites\..+|heartbeat\.rate|drills\..+"
    rf"|profile|timing\..+|helpers\..+|{CLUSTER}\.patroni\.(?!watchdog).+|({CLUSTER}\.nodes\.[^.]+|witness)\.site"
)
OF_MEMBERS = re.compile(
    rf"witness|{CLUSTER}(\.witness|\.fencing\..+|\.nodes\.[^.]+(\.number)?)?|{INSTANCE}(\.nodes)?"
)
OF_SERVICES = re.compile(
    r"services\.[^.]+|accounts\..+|archive(\.(keep|full|differential|archive_timeout|limit|when_stuck|\w+_file))?"
    r"|archive\.(processes|asynchronous)"
    rf"|{INSTANCE}\.(extensions|jobs.*)"
)
STANDBY_VIP = re.compile(rf"{INSTANCE}\.standby_vips.*")
DIRECTORY = re.compile(rf"{CLUSTER}\.instances\.([^.]+)\.(?:data|wal)_directory.*")
ANEW = "make a cluster with it beside this one, and copy the data with 'tuchanka move' or pg_dump"
INSTEAD = {
    rf"{INSTANCE}\.postgresql": "'tuchanka upgrade' changes the version",
    rf"{CLUSTER}\.nodes\.[^.]+\.address": "add a node with that address, then remove this one",
    rf"{CLUSTER}\.(nodes|instances)|clusters": "keep their order",
}
KNOW_THE_NODES = frozenset({"kdc", "zabbix"})
"""Services of a lab that were told the nodes and the VIPs when they were made."""


def keys_of(was: Topology, now: Topology) -> list[str]:
    """Return the keys that differ."""
    return [line.partition(": ")[0] for line in differences(was, now)]


def obstacles(was: Topology, now: Topology, unmade: Collection[str] = ()) -> list[tuple[str, str]]:
    """Return each key that differs and that ``apply`` doesn't change, with what to do instead.

    Clusters on servers that are ``unmade`` may change as they like.
    """
    free = tuple(f"clusters.{name}." for name in unmade if now.on_servers)
    keys = (key for key in keys_of(was, now) if not f"{key}.".startswith(free))
    return [(key, instead) for key in keys if (instead := _instead(key, was, now))]


def _instead(key: str, was: Topology, now: Topology) -> str:
    if STANDBY_VIP.fullmatch(key):
        return _against_vips(was, now)
    if key == "helpers.fencing_at_once" and any(cluster.fencing.device for cluster in now.clusters):
        return f"it is the agent of the fencing devices, so keep it, or {ANEW}"
    if named := DIRECTORY.fullmatch(key):
        is_same = _instances(was)[named[1]].paths.storage == _instances(now)[named[1]].paths.storage
        return "" if is_same else "add an instance with that directory, and copy the data with 'tuchanka move'"
    if IN_PLACE.fullmatch(key) or (key == "machine.data_disk" and now.on_servers):
        return ""
    judges: dict[re.Pattern[str], Callable[[str, Topology, Topology], Iterator[str]]]
    judges = {OF_MEMBERS: _against_members, OF_SERVICES: _against_services}
    for keys, against in judges.items():
        if keys.fullmatch(key):
            why = next(against(key, was, now), "") or next(_against_image(was, now), "")
            return why and f"{why}, so {ANEW}"
    return next((text for keys, text in INSTEAD.items() if re.fullmatch(keys, key)), ANEW)


def _against_vips(was: Topology, now: Topology) -> str:
    if _used(now) & {*KNOW_THE_NODES, "accounts"}:
        return f"certificates and services name the VIPs, so {ANEW}"
    gone, new = standby_vips(was) - standby_vips(now), standby_vips(now) - standby_vips(was)
    if any(old.name == vip.name or old.address == vip.address for _, old in gone for _, vip in new):
        return "remove the VIP with one apply, and add it with the next"
    return ""


def _used(topology: Topology) -> set[str]:
    return {service.name for service in registry.used(topology)}


def _against_members(key: str, was: Topology, now: Topology) -> Iterator[str]:
    if (_used(was) | _used(now)) & KNOW_THE_NODES:
        yield "the lab's KDC or Zabbix was told the nodes and the VIPs when it was made"
    if "accounts" in _used(was) and not _instances(now).keys() <= _instances(was).keys():
        yield "PostgreSQL's certificates name the VIPs"
    if was.bmcs != now.bmcs:
        yield "a lab's BMCs are made with it"
    clusters = {cluster.name: cluster for cluster in now.clusters}
    for cluster in (cluster for cluster in was.clusters if f"{key}.".startswith(f"clusters.{cluster.name}.")):
        if cluster.name not in clusters:
            yield "apply takes no whole cluster away"
        elif cluster.fencing.watchdog != clusters[cluster.name].fencing.watchdog:
            yield "sbd comes and goes only while the whole cluster is stopped"


def _against_services(key: str, was: Topology, now: Topology) -> Iterator[str]:
    if not _used(was) <= _used(now):
        yield "apply adds services, and takes none away"
    if not {*was.services} <= {*now.services}:
        yield "apply takes no machine for services away"
    if key.startswith("accounts.") and "accounts" in _used(was) and not was.on_servers:
        yield "a lab's accounts were made from the topology once"
    kept = _instances(now)
    for name, instance in _instances(was).items():
        if not {*instance.extensions} <= {*kept.get(name, instance).extensions}:
            yield "databases may use the extension"
        if not {job.name for job in instance.jobs} <= {job.name for job in kept.get(name, instance).jobs}:
            yield "apply removes no job (cron.unschedule() does)"


def _against_image(was: Topology, now: Topology) -> Iterator[str]:
    """A lab's machines stand on their image for good."""
    if now.on_servers:
        return
    if not {*now.versions} <= {*was.versions, OWN_VERSION}:
        yield "the lab's image hasn't that PostgreSQL"
    if added_packages(was) != added_packages(now):
        yield "the nodes would need another image"
    if was.services and registry.machine_packages(was) != registry.machine_packages(now):
        yield "the machines for services would need another image"


def _instances(topology: Topology) -> dict[str, Instance]:
    return {instance.name: instance for cluster in topology.clusters for instance in cluster.instances}


def standby_vips(topology: Topology) -> set[tuple[str, Vip]]:
    """Return each VIP for reading, with the name of its instance."""
    return {(name, vip) for name, instance in _instances(topology).items() for vip in instance.standby_vips}
