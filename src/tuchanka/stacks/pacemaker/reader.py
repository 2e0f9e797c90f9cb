"""What the nodes are asked, and the keys of a topology that follow from it: a ``Reader``. Pure."""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from xml.etree import ElementTree

from tuchanka.errors import DeploymentError
from tuchanka.measure.events.journal import JournalRule
from tuchanka.sections import limited
from tuchanka.stacks.common import survey
from tuchanka.stacks.common.survey import ASK_S, Account, Host, Table, plain_name
from tuchanka.stacks.pacemaker.adopt.cib import Cib, Database, is_true, pairs, seconds, targets
from tuchanka.stacks.pacemaker.adopt.corosync import Corosync, read_corosync
from tuchanka.stacks.pacemaker.adopt.risks import STACK, risks
from tuchanka.stacks.pacemaker.observe.crm import CIB
from tuchanka.stacks.pacemaker.observe.journal import RULES
from tuchanka.stacks.pacemaker.observe.readiness import COROSYNC
from tuchanka.stacks.pacemaker.timing.derive import LONGEST_S
from tuchanka.topology.types import Instance
from tuchanka.topology.values import SECRET_NAME, is_agent_parameter

NEEDS = "a corosync.conf with two nodes"
WITHOUT_SECRETS = f"""sed -E '/name="[^"]*({SECRET_NAME})/I s/value="[^"]*"/value=""/g'"""
SAID = re.compile(
    r"have-watchdog|dc-version|cluster-(infrastructure|name)|stonith-(enabled|watchdog-timeout)|dc-deadtime"
    r"|last-lrm-refresh"
)
"""Properties that keys of the topology say, or that Pacemaker writes itself."""


def first_sections() -> dict[str, str]:
    """Return what shows whether a server has a cluster, and which."""
    query = limited(ASK_S, "cibadmin --query --scope configuration")
    return {
        "corosync": f"cat {COROSYNC}",
        "cmap": limited(ASK_S, "corosync-cmapctl totem. nodelist. quorum. runtime.config.totem. runtime.members."),
        "cib": f"{{ {query} || sed -n '/<configuration>/,/<.configuration>/p' {CIB}; }} | {WITHOUT_SECRETS}",
        "sbd": "{ systemctl -q is-active sbd || systemctl -q is-enabled sbd; } && echo on && "
        "grep -h ^SBD_ /etc/default/sbd /etc/sysconfig/sbd",
    }


def _corosync(host: Host) -> Corosync:
    return read_corosync(host["corosync"], host["cmap"])


def cluster_name(host: Host) -> str:
    """Return the name of the server's cluster; Debian's package begins with one of a single node, which is none."""
    corosync = _corosync(host)
    return corosync.keys.get("totem.cluster_name", "cluster") if len(corosync.nodes) > 1 else ""


def _configuration(hosts: Sequence[Host]) -> tuple[Corosync, Cib]:
    """Return that of the node which hears the most others."""
    readable = [host for host in hosts if host["cib"].endswith("</configuration>")]
    if not readable:
        hint = (
            "check that Pacemaker is configured"
            if hosts[0]["user"] == "root"
            else "use sudo, or add the account to the group haclient"
        )
        raise DeploymentError(f"{hosts[0]['user']} can't read the CIB", where=hosts[0].ssh, hint=hint)
    host = max(readable, key=lambda host: len(_corosync(host).joined))
    cib = Cib(ElementTree.fromstring(host["cib"]))  # noqa: S314 - Pacemaker wrote it, on the user's own server
    if not cib.databases:
        what = "Pacemaker has no promotable clone of pgsqlms or pgsql"
        raise DeploymentError(
            what, where=host.ssh, hint="'tuchanka measure' and 'tuchanka ready' work with any PostgreSQL"
        )
    return _corosync(host), cib


def more_sections(hosts: Sequence[Host]) -> dict[str, str]:
    """Return what shows the instances, and the ways between the machines."""
    corosync, cib = _configuration(hosts)
    sections = survey.network_sections(corosync.places.values(), [database.port for database in cib.databases])
    sections["on boot"] = f"for unit in {' '.join(STACK)}; do systemctl -q is-enabled $unit && echo $unit; done"
    if corosync.witness:
        sections |= survey.network_sections([corosync.witness], [corosync.witness_port])
    for database in cib.databases:
        sections |= survey.postgres_sections(database.name, database.found["data"], database.found["programs"])
    return sections


def account_of(hosts: Sequence[Host]) -> Account:
    """Return the cluster in the words of a topology."""
    corosync, cib = _configuration(hosts)
    account = Account(survey.members_of(corosync.places, hosts))
    taken = [member.name for member in account.members]
    account.top["helpers"] = {"stock": True}
    if corosync.witness:
        name = corosync.witness.partition(".")[0]
        taken.append(plain_name("witness" if name.isdecimal() else name, taken))
        address = survey.address_of(corosync.witness, hosts) or "0.0.0.0"  # noqa: S104 - none, which is a risk
        account.top["witness"] = {"name": taken[-1], "address": address}
    instances: Table = {}
    for database in cib.databases:
        instances[plain_name(database.name, instances, "_")] = _instance(account, cib, database, taken)
    watchdog = _watchdog(account, cib)
    account.top["timing"] = corosync.timeouts | watchdog | _timeouts(account, cib)
    account.cluster = {
        "witness": bool(corosync.witness),
        "found": {
            "tie_breaker": account.node(corosync.tie_breaker),
            "witness_votes": corosync.witness_votes if corosync.witness else None,
        },
        "fencing": _fencing(account, cib, watchdog=bool(watchdog)),
        "instances": instances,
    }
    account.notes += _notes(corosync, cib)
    account.risks += risks(account, corosync, cib)
    return account


def _instance(account: Account, cib: Cib, database: Database, taken: list[str]) -> Table:
    barred = cib.barred(database)
    nodes = [member.name for member in account.members if member.known_as not in barred] or [*account.hosts]
    vips: dict[bool, list[Table]] = {True: [], False: []}
    for primitive, primary in cib.addresses(database):
        resource = primitive.attrib["id"]
        taken.append(plain_name(resource, taken))
        vips[primary].append({"name": taken[-1], "address": pairs(primitive)["ip"], "resource": resource})
    account.notes += (f"{vip['resource']} also follows the primary of {database.name}" for vip in vips[True][1:])
    return {
        "port": database.port,
        "primary_vip": next(iter(vips[True]), None),
        "standby_vips": vips[False] or None,
    } | survey.instance_table(account, database.name, nodes, database.found)


def _watchdog(account: Account, cib: Cib) -> dict[str, int]:
    """Return the timeouts of sbd where Pacemaker counts on it; the longest of any node. Source: sbd(8)."""
    told = [host["sbd"] for host in account.hosts.values() if host["sbd"]]
    waits = seconds(cib.properties.get("stonith-watchdog-timeout"))
    if not (told and waits):
        return {}

    def longest(pattern: str, default: int) -> int:
        return max(int((default, *re.findall(pattern, text))[-1]) for text in told)

    watchdog = longest(r"SBD_WATCHDOG_TIMEOUT=['\"]?(\d+)", 5)
    return {
        "watchdog_s": watchdog,
        "sbd_servant_s": longest(r"SBD_OPTS=.*-I *(\d+)", 3),
        "stonith_watchdog_timeout_ms": round(1000 * (waits if waits > 0 else 2 * watchdog)),
    }


def _timeouts(account: Account, cib: Cib) -> dict[str, int]:
    """Return those of the first instance, for a topology has one set; what others have instead is noted."""
    first, *others = (_whole(_of_database(account, cib, database)) for database in cib.databases)
    for database, own in zip(cib.databases[1:], others, strict=True):
        if differing := [f"{key} = {value}" for key, value in own.items() if first.get(key) != value]:
            account.notes.append(f"{database.name} has its own timeouts: {', '.join(differing)}")
    timeouts = {"dc_deadtime_s": seconds(cib.properties.get("dc-deadtime", "20"))}
    for device in cib.devices[:1]:
        usual = cib.properties.get("stonith-timeout", "60")
        timeouts["device_timeout_s"] = seconds(pairs(device).get("pcmk_reboot_timeout", usual))
        timeouts["device_monitor_s"] = cib.operation(device, "monitor")[0]
    whole = _whole(timeouts) | first
    most = {key: LONGEST_S * (1000 if key.endswith("_ms") else 1) for key in whole}
    account.notes += (
        f"{key} is {whole[key]}, which exceeds the maximum for a topology" for key in whole if whole[key] > most[key]
    )
    return {key: min(whole[key], most[key]) for key in whole}


def _whole(timeouts: Mapping[str, float]) -> dict[str, int]:
    return {key: math.ceil(value) for key, value in timeouts.items() if value > 0}


def _of_database(account: Account, cib: Cib, database: Database) -> dict[str, float]:
    own: dict[str, float] = {}
    own["monitor_primary_s"], own["monitor_timeout_s"] = cib.operation(database.primitive, "monitor", promoted=True)
    own["monitor_standby_s"] = cib.operation(database.primitive, "monitor")[0]
    for action in ("start", "stop", "promote", "demote", "notify"):
        own[f"{action}_timeout_s"] = cib.operation(database.primitive, action)[1]
    for vip, primary in cib.addresses(database):
        if primary:
            own["vip_monitor_s"], own["vip_timeout_s"] = cib.operation(vip, "monitor")
    values = survey.leading(account, database.name)[1].get("values", {})
    return own | {f"{name}_ms": int(value) for name, value in values.items() if name.startswith("wal_")}


def _fencing(account: Account, cib: Cib, *, watchdog: bool) -> Table:
    if not is_true(cib.properties.get("stonith-enabled", "true")):
        return {"levels": []}
    devices = {}
    for member in account.members:
        able = [device for device in cib.devices if member.known_as in targets(device)]
        able += [device for device in cib.devices if not targets(device)]
        account.notes += (f"{device.get('id')} may also fence {member.name}" for device in able[1:])
        for device in able[:1]:
            agent = device.attrib["type"]
            devices[member.name] = {
                "resource": device.get("id"),
                # Pacemaker runs the plugins of Linux-HA, like external/ipmi, through this one.
                "agent": agent if agent.startswith("fence_") else "fence_legacy",
                "parameters": dict(sorted(pair for pair in pairs(device).items() if is_agent_parameter(*pair))),
            }
    return {"levels": ["device"] * bool(devices) + ["watchdog"] * watchdog, "devices": devices or None}


def _notes(corosync: Corosync, cib: Cib) -> Iterator[str]:
    for key, value in sorted(corosync.keys.items()):
        if re.search(r"^quorum\.(wait_for_all|last_man_standing|.*algorithm|.*\.mode)$|ring[1-7]_addr", key):
            yield f"corosync: {key} = {value}"
    for name, value in sorted(cib.properties.items()):
        if not SAID.fullmatch(name):
            yield f"cluster property {name} = {value}"
    for name, value in sorted(pairs(cib.root, "rsc_defaults/meta_attributes").items()):
        yield f"resource default {name} = {value}"
    known = [*cib.devices, *(vip for database in cib.databases for vip, _ in cib.addresses(database))]
    for primitive in cib.root.iterfind("resources//primitive"):
        agent = ":".join(filter(None, map(primitive.get, ("class", "provider", "type"))))
        if primitive not in known and agent != "ocf:heartbeat:pgsqlms":
            yield f"resource {primitive.get('id')} has the agent {agent}"
    devices = {device.get("id") for device in cib.devices}
    for rule in cib.root.iterfind("constraints/rsc_location"):
        if rule.get("rsc") not in devices:
            yield f"location constraint {rule.get('id')}"
    for level in cib.root.iter("fencing-level"):
        yield f"fencing level {level.get('index')} of {level.get('target', 'some nodes')}: {level.get('devices')}"


def failover_rules(instance: Instance) -> list[JournalRule]:
    """Return the rules of trials, with the instance's own names, and for any node that was lost."""
    vip = instance.primary_vip
    names = {
        "INSTANCE": re.escape(instance.resource),
        "VIP-vip": re.escape(vip.resource or f"{vip.name}-vip"),
        "TARGET": r"\S+",
    }
    fill = partial(re.compile("|".join(names)).sub, lambda word: names[word[0]])
    # Whichever node coordinates tells of the fencing.
    rules = (replace(rule, of="any") if "TARGET" in rule.message else rule for rule in RULES if rule.of != "hit")
    return [replace(rule, unit=fill(rule.unit), message=fill(rule.message)) for rule in rules]
