"""Which device fences each node of an adopted cluster, and how long a fencing waits. Pure.

Sources: Pacemaker Explained, "Fencing"; sbd(8); fence_kdump(8).
"""

import math
import re
import shlex
from collections.abc import Iterator, Sequence
from xml.etree.ElementTree import Element

from tuchanka.base.sections import limited
from tuchanka.stacks.common.survey import Account, Member, Table
from tuchanka.stacks.pacemaker.adopt.cib import Cib, is_true, pairs, seconds
from tuchanka.stacks.pacemaker.adopt.simulation import Outcome
from tuchanka.topology.failover import IPMI_AGENTS
from tuchanka.topology.values import is_agent_parameter

ON_DISK = frozenset({"fence_sbd", "external/sbd"})
KDUMP, KDUMP_WAIT_S = "fence_kdump", 60
NAMING = ("hostlist", "hostname", "nodename", "plug", "port")
"""The parameters by which an agent itself may be told its nodes."""
CALIBRATED = re.compile(
    r"fence_(ilo\d?(_ssh)?|drac5?|redfish|irmc|cisco_ucs|bladecenter|hpblade|amt(_ws)?|lpar|apc(_snmp)?|wti|eaton_snmp"
    r"|raritan|virsh|virt|xvm|vbox|pve|rhevm|vmware(_rest|_soap)?|xenapi)|external/(ipmi|riloe|libvirt|vcenter)"
)
"""With ``IPMI_AGENTS``, the agents that switch a machine off within seconds."""


def find_devices(cib: Cib) -> list[Element]:
    """Return the fencing devices that may be used."""
    return [
        device
        for device in cib.primitives.values()
        if device.get("class") == "stonith"
        and device.get("type") != "fence_watchdog"
        and pairs(device, "meta_attributes").get("target-role", "").lower() != "stopped"
    ]


def listed_targets(device: Element) -> list[str]:
    """Return the nodes that Pacemaker is told a device can fence."""
    told = pairs(device)
    mapped = re.findall(r"([^\s;:=]+)[:=][^\s;]*", told.get("pcmk_host_map", ""))
    return [*re.findall(r"[^\s,;]+", told.get("pcmk_host_list", "")), *mapped]


def _targets(device: Element, nodes: Sequence[str]) -> list[str] | None:
    """Return the nodes that a device can fence; ``None`` if only the device knows them."""
    told = pairs(device)
    if listed := listed_targets(device):
        return [node for node in nodes if node.lower() in map(str.lower, listed)]
    if device.get("type") in {*ON_DISK, KDUMP}:
        return [*nodes]
    named = {word.lower() for name in NAMING for word in re.findall(r"[^\s,;]+", told.get(name, ""))}
    own = [node for node in nodes if node.lower() in named]
    return own if own or told.keys() & {"hostname", "hostlist"} else None


def _levels(cib: Cib, node: str) -> list[list[str]]:
    """Return the ids of the devices of each fencing level of a node, in the order in which they are tried."""

    def applies(level: Element) -> bool:
        if pattern := level.get("target-pattern"):
            try:
                return bool(re.search(pattern, node))
            except re.error:
                return False
        if attribute := level.get("target-attribute"):
            return cib.attributes(node).get(attribute) == level.get("target-value")
        return level.get("target") == node

    own = sorted(filter(applies, cib.root.iter("fencing-level")), key=lambda level: level.get("index", ""))
    return [level.get("devices", "").split(",") for level in own]


def make_sections(cib: Cib) -> dict[str, str]:
    """Return the sections that show the timeouts on the disks of sbd."""
    sections = {}
    for device in (device for device in find_devices(cib) if device.get("type") in ON_DISK):
        named = pairs(device).get("devices") or pairs(device).get("sbd_device")
        default = "$(sed -n 's/^SBD_DEVICE=//p' /etc/default/sbd /etc/sysconfig/sbd | tr -d \\\"\\' | tr ';' ' ')"
        disks = shlex.join(re.findall(r"[^\s,;]+", named)) if named else default
        sections[f"disks {device.get('id')}"] = f"for disk in {disks}; do {limited(5, 'sbd -d $disk dump')}; done"
    return sections


def device_timeout_s(cib: Cib, device: Element) -> float:
    """Return how long Pacemaker waits for a device."""
    action = "off" if cib.properties.get("stonith-action") in {"off", "poweroff"} else "reboot"
    return seconds(pairs(device).get(f"pcmk_{action}_timeout", cib.properties.get("stonith-timeout", "60")))


def _choose_device(account: Account, cib: Cib, member: Member) -> tuple[Element | None, float]:
    """Return the device that switches a node off, and the seconds that the levels before it take."""
    nodes, node = [own.known_as for own in account.members], member.known_as
    targets = {device: _targets(device, nodes) for device in find_devices(cib)}
    able = [device for device, own in targets.items() if own and node in own]
    able += [device for device, own in targets.items() if own is None]
    levels = [[device for device in able if device.get("id") in level] for level in _levels(cib, node)]
    waited = 0.0
    for level in filter(None, levels):
        if level[0].get("type") == KDUMP:  # a node without power sends no message
            wait_s = seconds(pairs(level[0]).get("timeout")) or KDUMP_WAIT_S
            waited += min(wait_s, device_timeout_s(cib, level[0]))
            continue
        if level[1:]:
            account.unknown.append(f"a fencing level of {member.name} has {len(level)} devices, which all must act")
        return level[0], waited
    switches = [] if levels else [device for device in able if device.get("type") != KDUMP]
    if switches and len(switches) < len(able):
        account.unknown.append(f"no fencing level says whether {KDUMP} is tried first for {member.name}")
    account.notes += (f"{device.get('id')} may also fence {member.name}" for device in switches[1:])
    if switches and targets[switches[0]] is None:
        name = switches[0].get("id")
        account.unknown.append(f"the fencing device {name} has no pcmk_host_list or pcmk_host_map to say its nodes")
    return next(iter(switches), None), waited


def _wait_for_disk(account: Account, cib: Cib, member: Member, device: Element) -> float:
    """Return the ``msgwait`` of a device that writes to the disks of sbd."""
    name = device.get("id")
    dumps = "".join(host[f"disks {name}"] for host in account.hosts.values())
    wait_s = max(map(int, re.findall(r"\(msgwait\)\s*:\s*(\d+)", dumps)), default=0)
    if not wait_s:
        account.unknown.append(f"the msgwait of {name} could not be read with 'sbd -d DISK dump'")
    elif wait_s >= (timeout_s := device_timeout_s(cib, device)) and device.get("type") == "fence_sbd":
        why = f"{name} needs its msgwait of {wait_s} s, but Pacemaker waits only {timeout_s:g} s for a fencing"
        account.no_failover[member.name] = why
    return wait_s


def _doubts(device: Element) -> Iterator[str]:
    agent = device.get("type", "")
    if not (agent in IPMI_AGENTS or agent in ON_DISK or CALIBRATED.fullmatch(agent)):
        yield f"{device.get('id')} fences with {agent}: it is not known whether and how soon that stops PostgreSQL"


def read_fencing(account: Account, cib: Cib, outcomes: Sequence[Outcome], *, watchdog: bool) -> tuple[Table, int]:
    """Return the table ``fencing``, and the seconds that a fencing waits; add the rest to the account."""
    if not is_true(cib.properties.get("stonith-enabled", "true")):
        return {"levels": []}, 0
    devices, waits = {}, [0.0]
    for member in account.members:
        device, waited = _choose_device(account, cib, member)
        if device is None:
            if waited and watchdog:
                account.unknown.append(f"{KDUMP} is tried before the watchdog of {member.name}")
            continue
        name, agent = device.attrib["id"], device.get("type", "")
        waits.append(waited + (_wait_for_disk(account, cib, member, device) if agent in ON_DISK else 0))
        account.unknown += _doubts(device)
        after = [outcome for outcome in outcomes if outcome.lost == member.known_as]
        if after and not watchdog and not any(outcome.nodes_of(name) for outcome in after):
            account.no_failover[member.name] = f"its fencing device {name} may run on no other node"
        devices[member.name] = {
            "resource": name,
            # Pacemaker runs the plugins of Linux-HA, like external/ipmi, through this one.
            "agent": agent if agent.startswith("fence_") else "fence_legacy",
            "parameters": dict(sorted(pair for pair in pairs(device).items() if is_agent_parameter(*pair))),
        }
    if devices and watchdog and len(devices) < len(account.members):
        account.unknown.append("some nodes are fenced by a device and others by their watchdog, which takes longer")
    levels = ["device"] * bool(devices or not watchdog) + ["watchdog"] * watchdog
    return {"levels": levels, "devices": devices or None}, math.ceil(max(waits))
