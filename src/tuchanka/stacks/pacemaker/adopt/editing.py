"""The CIB, corosync.conf and the helpers' files of an adopted cluster, as its topology wants them. Pure.

Only the instances of PAF, their VIPs and three cluster properties are edited. The agent ``pgsql`` keeps its
operations: it escalates a stop after a time of its own, which the profiles don't allow for.
"""

import math
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from xml.etree.ElementTree import Element, SubElement

from tuchanka.base.files import File
from tuchanka.stacks.pacemaker.adopt.addresses import PLAIN
from tuchanka.stacks.pacemaker.adopt.cib import PROMOTED, Cib, find_operation, pairs, read_cib, seconds
from tuchanka.stacks.pacemaker.adopt.corosync import read_corosync
from tuchanka.stacks.pacemaker.adopt.installed import MARK
from tuchanka.stacks.pacemaker.render import helpers
from tuchanka.stacks.pacemaker.render.files import DIED, render_died
from tuchanka.stacks.pacemaker.timing.rules import least_fencing_ms
from tuchanka.stacks.pacemaker.timing.timeouts import Timing
from tuchanka.topology.failover import ALL
from tuchanka.topology.instance import Instance
from tuchanka.topology.machines import UNMEASURED_FACTOR
from tuchanka.topology.types import Cluster

WAIT = "stonith_watchdog_timeout_ms"
FIXED = ("watchdog_s", "sbd_servant_s", "device_timeout_s", "device_monitor_s")
"""sbd reads its timeouts only when the whole stack starts, and a fencing device needs the time that it needs."""
OF_OPERATIONS = re.compile(r"(monitor|start|stop|promote|demote|notify|vip)_.*")
OF_COROSYNC = {
    "token_ms": "totem.token",
    "consensus_ms": "totem.consensus",
    "qdevice_timeout_ms": "quorum.device.timeout",
    "qdevice_sync_timeout_ms": "quorum.device.sync_timeout",
}
SAYS_FENCE = (2, 1, 9)
"""From this release on, Pacemaker calls the policy ``suicide`` ``fence``."""


def list_paf_instances(cluster: Cluster) -> list[Instance]:
    """Return the instances whose agent is PAF, with or without tuchanka's additions."""
    return [instance for instance in cluster.instances if instance.found and instance.found.agent == "pgsqlms"]


def render_helpers(cluster: Cluster, timing: Timing) -> dict[str, File]:
    """Return path → file of tuchanka's resource agent and add-ons for an adopted cluster; empty with stock PAF."""
    if timing.helpers.stock:
        return {}
    files = helpers.render_helper_files(cluster, timing, is_adopted=True)
    files[helpers.SETTINGS] = File(f"{files[helpers.SETTINGS].content}{MARK}\n")
    if cluster.witness:
        files[DIED] = render_died(timing)
    return files


def list_helper_paths(cluster: Cluster, timing: Timing) -> list[str]:
    """Return the paths of tuchanka's resource agent and all its Pacemaker add-ons, whether or not they are wanted."""
    return sorted(render_helpers(cluster, replace(timing, helpers=ALL)))


def find_refusals(
    cluster: Cluster, timing: Timing, cib: Cib, *, found: Mapping[str, float], asked: Mapping[str, float]
) -> Iterator[tuple[str, str]]:
    """Yield (problem, hint) for each wanted change that ``apply`` cannot make safely in an adopted cluster.

    ``found`` are the live timeouts, ``asked`` the user's. The "helpers" are tuchanka's agent and Pacemaker add-ons.
    """
    instances = list_paf_instances(cluster)
    fixed = [*FIXED, *(key for key in found if OF_OPERATIONS.fullmatch(key) and not instances)]
    if lines := [f"{key} = {found[key]:g}" for key in fixed if key in found and found[key] != getattr(timing, key)]:
        what = "apply doesn't change the timeouts of sbd, of fencing devices, or of the agent pgsql"
        yield what, f"set {', '.join(lines)} in [timing]"
    exact_ms, late_ms = (least_fencing_ms(replace(timing, reset_factor=factor)) for factor in (1, UNMEASURED_FACTOR))
    if cluster.fencing.watchdog and WAIT not in asked and timing.stonith_watchdog_timeout_ms < late_ms:
        what = "the profile's wait for fencing allows two primaries if a watchdog resets its node late"
        yield what, f"set {WAIT} = {late_ms} in [timing], or {exact_ms} if you have measured exact watchdogs"
    if timing.helpers.stock:
        return
    if not instances:
        yield "the helpers need PAF, but all instances have the agent pgsql", "set helpers.stock = true"
    for instance in instances:
        host = pairs(cib.primitives[instance.resource]).get("pghost", "/")
        if not host.startswith("/"):
            what = f"the helpers need a Unix socket, but {instance.resource} has pghost={host}"
            yield what, "set helpers.stock = true"


def find_shared_definitions(configuration: Element, cluster: Cluster) -> Iterator[tuple[str, str]]:
    """Yield (problem, hint) for each instance or VIP that can't be edited alone, as its CIB definition is shared."""
    instances = list_paf_instances(cluster)
    ours = {instance.resource for instance in instances} | {vip.resource for each in instances for vip in each.vips}
    referred = {element.get("id-ref") for element in configuration.iterfind(".//*[@id-ref]")}
    for primitive in (resource for resource in configuration.iter("primitive") if resource.get("id") in ours):
        shares = any(part.get("id-ref") or part.get("id", "") in referred for part in primitive.iter())
        if shares or primitive.get("template"):
            what = f"{primitive.get('id')} shares a template or an id-ref with other resources"
            yield what, "give the resource its own operations and attributes"


def edit_timeouts(configuration: Element, cluster: Cluster, timing: Timing) -> None:
    """Set the operation timeouts and ``dc-deadtime`` in the CIB element; an equal value keeps its spelling."""
    cib = read_cib(configuration)
    primitives = {primitive.get("id"): primitive for primitive in configuration.iter("primitive")}
    for instance in list_paf_instances(cluster):
        database, monitor_s = primitives[instance.resource], timing.longest_s("monitor")
        timeouts = {
            "start": timing.start_timeout_s,
            "stop": timing.stop_timeout_s,
            "promote": timing.longest_s("promote"),
            "demote": timing.longest_s("demote"),
            "notify": timing.notify_timeout_s,
        }
        for name, timeout_s in timeouts.items():
            _set_operation(cib, database, name, 0, timeout_s)
        _set_operation(cib, database, "monitor", timing.monitor_primary_s, monitor_s, promoted=True)
        _set_operation(cib, database, "monitor", timing.monitor_standby_s, monitor_s)
        for vip in (primitives[vip.resource] for vip in instance.vips):
            if vip.get("type") in PLAIN and cib.operation(vip, "monitor")[0]:
                _set_operation(cib, vip, "monitor", timing.vip_monitor_s, timing.vip_timeout_s)
    if math.ceil(seconds(cib.properties.get("dc-deadtime", "20"))) != timing.dc_deadtime_s:
        _set_property(configuration, "dc-deadtime", f"{timing.dc_deadtime_s}s")


def edit_fencing_wait(configuration: Element, found_ms: float, wanted_ms: int) -> None:
    """Change stonith-watchdog-timeout in the CIB element from ``found_ms`` to ``wanted_ms``.

    For a shorter one, also make a node without quorum reset at once, instead of stopping its resources first.
    """
    if wanted_ms != found_ms:
        _set_property(configuration, "stonith-watchdog-timeout", f"{wanted_ms}ms")
    if wanted_ms < found_ms:
        properties = read_cib(configuration).properties
        release = tuple(map(int, re.findall(r"\d+", properties.get("dc-version", ""))[:3]))
        if properties.get("no-quorum-policy") not in {"fence", "suicide"}:
            _set_property(configuration, "no-quorum-policy", "fence" if release >= SAYS_FENCE else "suicide")
        _set_property(configuration, "fence-reaction", "panic")


def edit_agents(configuration: Element, cluster: Cluster, timing: Timing) -> list[str]:
    """Give PAF's instances the wanted agent in place, and return the names of those that have changed.

    The parameters are written out, because PAF's defaults differ between distributions.
    """
    primitives, changed = {primitive.get("id"): primitive for primitive in configuration.iter("primitive")}, []
    provider = helpers.name_agent(timing.helpers).split(":")[1]
    for instance in list_paf_instances(cluster):
        primitive, paths = primitives[instance.resource], instance.paths
        if {primitive.get("provider"), provider} != {"heartbeat", "tuchanka"}:
            continue
        primitive.set("provider", provider)
        changed.append(instance.resource)
        parameters = pairs(primitive)
        needed = {"bindir": paths.programs, "pgdata": paths.data, "datadir": paths.data}
        needed |= {"pghost": paths.sockets, "pgport": str(instance.port)}
        for name, value in needed.items():
            if name not in parameters and not timing.helpers.stock:
                _set_pair(primitive, "instance_attributes", name, value)
    return changed


def _set_operation(
    cib: Cib, primitive: Element, name: str, interval_s: int, timeout_s: int, *, promoted: bool = False
) -> None:
    """Set the interval and timeout of a resource's operation ``name`` in place; a missing operation is added.

    ``promoted`` selects the monitor of the promoted role. Equal values keep their spelling.
    """
    if tuple(map(math.ceil, cib.operation(primitive, name, promoted=promoted))) == (interval_s, timeout_s):
        return
    operation = find_operation(primitive, name, promoted=promoted)
    if operation is None:
        operations = primitive.find("operations")
        operations = SubElement(primitive, "operations") if operations is None else operations
        own_id = f"{primitive.get('id')}-tuchanka-{name}{'-promoted' * promoted}"
        operation = SubElement(operations, "op", id=own_id, name=name)
        if promoted:
            operation.set("role", PROMOTED[0])
    operation.attrib |= {"interval": f"{interval_s}s", "timeout": f"{timeout_s}s"}


def _set_property(configuration: Element, name: str, value: str) -> None:
    """Set a cluster property in the CIB element, under its newer name ``fencing-…`` if the CIB uses that."""
    options = next(configuration.iter("crm_config"))
    renamed = re.sub(r"^(stonith|fence)-", "fencing-", name)  # its name from Pacemaker 3.0.2 on
    is_renamed = options.find(f".//nvpair[@name='{renamed}']") is not None
    _set_pair(options, "cluster_property_set", renamed if is_renamed else name, value)


def _set_pair(parent: Element, tag: str, name: str, value: str) -> None:
    """Set the nvpair ``name`` in the attribute sets ``tag`` of a CIB element, ignoring sets that have a rule.

    If no set has the nvpair, it is added to the first set, which is created if necessary.
    """
    groups = [group for group in parent.iterfind(tag) if group.find("rule") is None]
    nvpairs = [pair for group in groups for pair in group.iterfind(f"nvpair[@name='{name}']")]
    if not nvpairs:
        group = groups[0] if groups else SubElement(parent, tag, id=f"{parent.get('id', 'cib')}-tuchanka")
        nvpairs = [SubElement(group, "nvpair", id=f"{group.get('id')}-{name}", name=name)]
    for pair in nvpairs:
        pair.set("value", value)


def edit_corosync(text: str, timing: Timing) -> str:
    """Return corosync.conf with the wanted timeouts; all other lines stay as they are."""
    corosync = read_corosync(text)
    differing = [key for key, value in corosync.timeouts.items() if value != getattr(timing, key)]
    values = {OF_COROSYNC[key]: getattr(timing, key) for key in differing}
    if "token_ms" in differing:
        values |= {"totem.token_coefficient": 0, "totem.consensus": timing.consensus_ms}
        has_one_link = not any(re.search(r"ring[1-7]_addr", key) for key in corosync.keys)
        if has_one_link and corosync.keys.get("totem.transport", "knet") == "knet":
            values["totem.interface.linknumber"] = 0
            values["totem.interface.knet_ping_interval"] = timing.knet_ping_interval_ms
            values["totem.interface.knet_ping_timeout"] = timing.knet_ping_timeout_ms
    lines = text.splitlines()
    for key, value in values.items():
        _set_line(lines, key.split("."), value)
    return "".join(f"{line}\n" for line in lines) if values else text


def _set_line(lines: list[str], key: list[str], value: int) -> None:
    """Set a value in the ``lines`` of corosync.conf in place; ``key`` is its path, such as ["totem", "token"].

    A missing line is added at the end of its section, and a missing section is added too.
    """
    path: list[str] = []
    end, depth = len(lines), 0
    for number, line in enumerate(map(str.strip, lines)):
        if line.startswith("#"):
            continue
        if line.endswith("{"):
            path.append(line[:-1].strip())
        elif line == "}":
            if len(path) > depth and path == key[: len(path)]:
                end, depth = number, len(path)
            del path[-1:]
        elif [*path, line.partition(":")[0].strip()] == key:
            lines[number] = f"{lines[number].partition(':')[0]}: {value}"
            return
    levels = range(depth, len(key) - 1)
    lines[end:end] = [
        *(f"{'    ' * level}{key[level]} {{" for level in levels),
        f"{'    ' * (len(key) - 1)}{key[-1]}: {value}",
        *(f"{'    ' * level}}}" for level in reversed(levels)),
    ]
