"""What the nodes are asked, and the keys of a topology that follow from it: a ``Reader``. Pure."""

import math
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from xml.etree import ElementTree

from tuchanka.base.errors import DeploymentError, InputError
from tuchanka.base.sections import limited
from tuchanka.node.crm import CIB
from tuchanka.node.events.rules import EventRule, fill_names
from tuchanka.stacks.common import survey
from tuchanka.stacks.common.survey import ASK_S, DIFFERING, FILES, USED, Account, Host, Table, plain_name
from tuchanka.stacks.pacemaker.adopt import fencing, installed, simulation
from tuchanka.stacks.pacemaker.adopt.addresses import address_of, find_addresses
from tuchanka.stacks.pacemaker.adopt.cib import (
    AGENTS,
    Cib,
    Database,
    agent_of,
    is_promotable,
    is_true,
    pairs,
    read_cib,
    seconds,
)
from tuchanka.stacks.pacemaker.adopt.corosync import MEMBERS, Corosync, read_corosync
from tuchanka.stacks.pacemaker.adopt.risks import STACK, judge_holds, judge_outcomes, risks
from tuchanka.stacks.pacemaker.adopt.unknowns import find_unknowns
from tuchanka.stacks.pacemaker.observe.event_rules import EVENT_RULES
from tuchanka.stacks.pacemaker.observe.readiness import COROSYNC
from tuchanka.stacks.pacemaker.timing.derive import LONGEST_S
from tuchanka.topology.instance import Instance
from tuchanka.topology.values import SECRET_NAME

NEEDS = "a corosync.conf with two nodes"
WITHOUT_SECRETS = f"""sed -E '/name="[^"]*({SECRET_NAME})/I s/value="[^"]*"/value=""/g'"""
SAID = re.compile(
    r"have-watchdog|dc-version|cluster-(infrastructure|name)|stonith-(enabled|watchdog-timeout)|dc-deadtime"
    r"|last-lrm-refresh"
)
"""Properties that keys of the topology say, or that Pacemaker writes itself."""
OLDEST = (2, 0, 3)
"""The first Pacemaker whose crm_mon has ``--output-as``."""
LOCAL = ("simulation",)


def first_sections() -> dict[str, str]:
    """Return name → shell command for the first survey of a server: its Corosync configuration, CIB and sbd."""
    query = limited(ASK_S, "cibadmin --query --scope configuration")
    return {
        "corosync": f"cat {COROSYNC}",
        "cmap": limited(
            ASK_S, f"corosync-cmapctl totem. nodelist. quorum. runtime.config.totem. {' '.join(MEMBERS)}"
        ),
        "cib": f"{{ {query} || sed -n '/<configuration>/,/<.configuration>/p' {CIB}; }} | {WITHOUT_SECRETS}",
        "sbd": "{ systemctl -q is-active sbd || systemctl -q is-enabled sbd; } && echo on && "
        "grep -h ^SBD_ /etc/default/sbd /etc/sysconfig/sbd",
    }


def _corosync(host: Host) -> Corosync:
    return read_corosync(host["corosync"], host["cmap"])


def read_files(files: Mapping[str, str]) -> list[Host]:
    """Turn file name → text of a CIB, corosync.conf and sbd's settings into one pseudo host, as if it were surveyed.

    Without a CIB the list is empty, and of several CIBs the newest counts.

    Raises:
        InputError: a CIB is not well-formed, or corosync.conf is missing.
    """
    cibs = {}
    for name, text in files.items():
        if re.match(r"\s*(<\?xml[^>]*>\s*)?<(cib|configuration)[\s>]", text):
            try:
                cibs[name] = ElementTree.fromstring(text)  # noqa: S314 - expat limits the expansion of entities
            except ElementTree.ParseError as error:
                raise InputError(
                    f"is not valid XML: {error}", where=name, hint="run 'cibadmin --query' again"
                ) from error
    if not cibs:
        return []
    name = max(cibs, key=lambda name: [seconds(cibs[name].get(key)) for key in ("admin_epoch", "epoch")])
    corosyncs = {file: text for file, text in files.items() if re.search(r"^\s*totem\s*\{", text, re.MULTILINE)}
    if not corosyncs:
        raise InputError("a CIB needs its corosync.conf", where=name, hint=f"add a copy of {COROSYNC}")
    configuration = next(cibs[name].iter("configuration"), ElementTree.Element("configuration"))
    for pair in configuration.iter("nvpair"):
        if re.search(SECRET_NAME, pair.get("name", ""), re.IGNORECASE):
            pair.set("value", "")
    sbds = {file: lines for file, text in files.items() if (lines := re.findall(r"^SBD_\w+=.*", text, re.MULTILINE))}
    sbd = [line for lines in sbds.values() for line in lines]
    corosync = next(iter(corosyncs.values()))
    differing = [file for file, text in corosyncs.items() if read_corosync(text).keys != read_corosync(corosync).keys]
    timeouts = {file: {line for line in lines if "TIMEOUT" in line} for file, lines in sbds.items()}
    differing += [file for file, lines in timeouts.items() if lines != next(iter(timeouts.values()))]
    sources = {USED: "\n".join((name, *corosyncs, *sbds)), DIFFERING: "\n".join(differing)}
    has_sbd = is_true(read_cib(configuration).properties.get("have-watchdog", ""))
    cib = ElementTree.tostring(configuration, encoding="unicode", short_empty_elements=False).strip()
    return [Host(name, {"corosync": corosync, "cib": cib, "sbd": "\n".join(sbd) or "on" * has_sbd} | sources)]


def cluster_name(host: Host) -> str:
    """Return the name of the server's cluster; empty if it has none."""
    corosync = _corosync(host)
    return corosync.keys.get("totem.cluster_name", "cluster") if corosync.is_cluster else ""


def _configuration(hosts: Sequence[Host]) -> tuple[Host, Corosync, Cib]:
    """Return the surveyed host that sees the most Corosync members, with its Corosync configuration and its CIB.

    An unreadable or unsupported CIB raises ``DeploymentError``.
    """
    readable = [host for host in hosts if host["cib"].endswith("</configuration>")]
    if not readable:
        hint = (
            "check that Pacemaker is configured"
            if hosts[0]["user"] == "root"
            else "use sudo, or add the account to the group haclient"
        )
        raise DeploymentError(f"{hosts[0]['user']} can't read the CIB", where=hosts[0].ssh, hint=hint)
    host = min(readable, key=lambda host: (-len(_corosync(host).joined), host.ssh))
    configuration = ElementTree.fromstring(host["cib"])  # noqa: S314 - Pacemaker wrote it, on the user's own server
    if any(
        not resource.get("id") for tag in ("primitive", "clone", "master") for resource in configuration.iter(tag)
    ):
        raise DeploymentError("the CIB has a resource without an id", where=host.ssh, hint="run 'crm_verify'")
    cib = read_cib(configuration)
    _refuse_unsupported(host, cib)
    return host, _corosync(host).with_nodes(cib.nodes), cib


def _refuse_unsupported(host: Host, cib: Cib) -> None:
    version = re.match(r"(\d+)\.(\d+)\.(\d+)", cib.properties.get("dc-version", ""))
    if version and tuple(map(int, version.groups())) < OLDEST and not host[FILES]:
        what = f"Pacemaker {version[0]} is too old: tuchanka needs {'.'.join(map(str, OLDEST))} to read its status"
        raise DeploymentError(
            what, where=host.ssh, hint="use 'tuchanka adopt --files FILE' with the CIB and corosync.conf"
        )
    if not cib.databases:
        clones = filter(is_promotable, cib.root.iterfind("resources/*"))
        others = [primitive for clone in clones for primitive in clone.iter("primitive")]
        others += [primitive for primitive in cib.primitives.values() if primitive.get("type") in AGENTS]
        what = "Pacemaker has no promotable clone of pgsqlms or pgsql"
        what += f", only {', '.join(dict.fromkeys(map(agent_of, others)))}" if others else ""
        raise DeploymentError(
            what, where=host.ssh, hint="'tuchanka measure' and 'tuchanka ready' work with any PostgreSQL"
        )


def more_sections(hosts: Sequence[Host]) -> dict[str, str]:
    """Return name → shell command for the second survey of an existing cluster, given the ``hosts``' first answers.

    The commands probe PostgreSQL, name resolution, ports and fencing, and simulate the loss of each node.
    """
    host, corosync, cib = _configuration(hosts)
    sections = survey.network_sections(corosync.places.values(), [database.port for database in cib.databases])
    sections["on boot"] = f"for unit in {' '.join(STACK)}; do systemctl -q is-enabled $unit && echo $unit; done"
    if corosync.witness:
        sections |= survey.network_sections([corosync.witness], [corosync.witness_port])
    for database in cib.databases:
        sections |= survey.postgres_sections(database.name, database.found)
    only_there = "" if host[FILES] else f'[ "$(uname -n)" = {shlex.quote(host["name"])} ] && '
    sections["simulation"] = only_there + simulation.make_command(cib, [*corosync.places])
    return sections | fencing.make_sections(cib) | installed.SECTIONS


def account_of(hosts: Sequence[Host]) -> Account:
    """Describe the Pacemaker cluster on the surveyed ``hosts`` as the tables of a topology, with notes and risks."""
    host, corosync, cib = _configuration(hosts)
    account = survey.begin_account(corosync.places, hosts)
    taken = [member.name for member in account.members]
    helpers = installed.read_installed(hosts)
    account.top["helpers"] = installed.describe_helpers(helpers, cib.databases)
    if corosync.witness:
        name = corosync.witness.partition(".")[0]
        taken.append(plain_name("witness" if name.isdecimal() else name, taken))
        address = survey.address_of(corosync.witness, hosts) or "0.0.0.0"  # noqa: S104 - none, which is a risk
        account.top["witness"] = {"name": taken[-1], "address": address}
    account.unknown += find_unknowns(corosync, cib, helpers)
    outcomes = _read_outcomes(account, host, cib)
    instances: Table = {}
    for database in cib.databases:
        instances[plain_name(database.name, instances, "_")] = _instance(account, cib, database, outcomes, taken)
    watchdog = _watchdog(account, cib)
    account.top["timing"] = corosync.timeouts | watchdog | _timeouts(account, cib)
    devices, wait_s = fencing.read_fencing(account, cib, outcomes, watchdog=bool(watchdog))
    account.cluster = {
        "witness": bool(corosync.witness),
        "found": {
            "tie_breaker": account.node(corosync.tie_breaker),
            "witness_votes": corosync.witness_votes if corosync.witness else None,
            "fencing_wait_s": wait_s or None,
        },
        "fencing": devices,
        "instances": instances,
    }
    account.notes += _notes(corosync, cib)
    account.risks += risks(account, corosync, cib)
    return account


def _read_outcomes(account: Account, host: Host, cib: Cib) -> list[simulation.Outcome]:
    """Return crm_simulate's results on ``host`` for the loss of each node; none if they are missing or unreliable.

    They are unreliable if the simulation lacked a node or a constraint that may decide. ``account`` gets a note on a
    missing node or answer.
    """
    if absent := [member.known_as for member in account.members if member.known_as not in cib.nodes.values()]:
        account.unknown.append(f"the CIB doesn't have the node {absent[0]} of corosync.conf")
        return []
    if not (outcomes := simulation.read_outcomes(host["simulation"])):
        where = "this computer; install Pacemaker's command-line tools" if host[FILES] else host.ssh
        account.unknown.append(f"the constraints are not checked, because crm_simulate gave no answer on {where}")
    is_opt_in = not is_true(cib.properties.get("symmetric-cluster", "true"))
    return [] if is_opt_in and any(simulation.find_changing_constraints(cib)) else outcomes


def _instance(
    account: Account, cib: Cib, database: Database, outcomes: Sequence[simulation.Outcome], taken: list[str]
) -> Table:
    """Return the topology's table for a PostgreSQL resource of an existing cluster: its nodes, port, VIPs and paths.

    ``outcomes`` are crm_simulate's results. Risks are added to ``account``, and the VIPs' new names to ``taken``.
    """
    judge_outcomes(account, cib, database, outcomes)
    judge_holds(account, cib, database)
    placed = {node for outcome in outcomes for node in outcome.nodes_of(database.name)}
    nodes = [
        member.name
        for member in account.members
        if member.known_as in placed or (not placed and (not member.host or member.host[f"version {database.name}"]))
    ]
    if (most := cib.meta(database).get("clone-max", "")).isdecimal() and int(most) < len(nodes):
        account.unknown.append(f"{database.name} may run on {len(nodes)} nodes, but has clone-max={most}")

    def vip(primitive: ElementTree.Element) -> Table:
        taken.append(plain_name(primitive.attrib["id"], taken))
        return {"name": taken[-1], "address": address_of(primitive), "resource": primitive.attrib["id"]}

    addresses = find_addresses(cib, database)
    first = [primitive for primitive in addresses.primary[:1] if address_of(primitive)]
    discovered = database.found | {
        "restarts_in_place": None if cib.restarts_in_place(database) else False,
        "followers": [primitive.attrib["id"] for primitive in addresses.primary if primitive not in first] or None,
        "routed_vips": addresses.are_routed or None,
    }
    table: Table = {
        "port": database.port,
        "primary_vip": next(map(vip, first), None),
        "standby_vips": [*map(vip, addresses.standby)] or None,
    } | survey.instance_table(
        account, database.name, nodes or [member.name for member in account.members], discovered
    )
    if not database.is_paf:  # the agent sets synchronous_standby_names itself
        is_switched = discovered.get("replication") == "switched"
        table["synchronous"] = (table["synchronous"] or survey.synchronous("*")) if is_switched else None
        table["found"]["replication"] = discovered.get("replication")
    return table


def _watchdog(account: Account, cib: Cib) -> dict[str, int]:
    """Return sbd's timeouts by topology key, the longest of any node; empty unless Pacemaker relies on sbd.

    Source: sbd(8).
    """
    sbd_settings = [host["sbd"] for host in (*account.hosts.values(), account.files) if host and host["sbd"]]
    wait_s = seconds(cib.properties.get("stonith-watchdog-timeout"))
    if not (sbd_settings and wait_s):
        return {}
    if account.files and sbd_settings == ["on"]:
        account.notes.append("the files don't have sbd's settings; watchdog_s is sbd's default")

    def longest(pattern: str, default: int) -> int:
        return max(int((default, *re.findall(pattern, text))[-1]) for text in sbd_settings)

    watchdog = longest(r"SBD_WATCHDOG_TIMEOUT=['\"]?(\d+)", 5)
    return {
        "watchdog_s": watchdog,
        "sbd_servant_s": longest(r"SBD_OPTS=.*-I *(\d+)", 3),
        "stonith_watchdog_timeout_ms": round(1000 * (wait_s if wait_s > 0 else 2 * watchdog)),
    }


def _timeouts(account: Account, cib: Cib) -> dict[str, int]:
    """Return topology key → timeout for an existing cluster's operations, fencing device and dc-deadtime.

    A topology has one set of timeouts, so the first instance's count. Other instances' values, and values that are
    cut to the maximum, are noted in ``account``.
    """
    first, *others = (_whole(_of_database(account, cib, database)) for database in cib.databases)
    for database, timeouts_of_other in zip(cib.databases[1:], others, strict=True):
        if differing := [f"{key} = {value}" for key, value in timeouts_of_other.items() if first.get(key) != value]:
            account.notes.append(f"{database.name} has its own timeouts: {', '.join(differing)}")
    timeouts = {"dc_deadtime_s": seconds(cib.properties.get("dc-deadtime", "20"))}
    for device in fencing.find_devices(cib)[:1]:
        timeouts["device_timeout_s"] = fencing.device_timeout_s(cib, device)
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
    """Return topology key → timeout of an existing instance, from its CIB operations and its WAL settings."""
    timeouts: dict[str, float] = {}
    timeouts["monitor_primary_s"], timeouts["monitor_timeout_s"] = cib.operation(
        database.primitive, "monitor", promoted=True
    )
    timeouts["monitor_standby_s"] = cib.operation(database.primitive, "monitor")[0]
    for action in ("start", "stop", "promote", "demote", "notify"):
        timeouts[f"{action}_timeout_s"] = cib.operation(database.primitive, action)[1]
    timeouts = installed.with_first_aid(timeouts, installed.read_installed(account.hosts.values()), database)
    for vip in find_addresses(cib, database).primary[:1]:
        timeouts["vip_monitor_s"], timeouts["vip_timeout_s"] = cib.operation(vip, "monitor")
    values = survey.leading(account, database.name)[1].get("values", {})
    return timeouts | {f"{name}_ms": int(value) for name, value in values.items() if name.startswith("wal_")}


def _notes(corosync: Corosync, cib: Cib) -> Iterator[str]:
    """Yield a line for each Corosync option, property, resource or constraint that a topology file can't express."""
    for key, value in sorted(corosync.keys.items()):
        if re.search(r"^quorum\.(wait_for_all|last_man_standing|.*algorithm|.*\.mode)$|ring[1-7]_addr", key):
            yield f"corosync: {key} = {value}"
    for name, value in sorted(cib.properties.items()):
        if not SAID.fullmatch(name):
            yield f"cluster property {name} = {value}"
    for name, value in sorted(pairs(cib.root, "rsc_defaults/meta_attributes").items()):
        yield f"resource default {name} = {value}"
    addresses = [find_addresses(cib, database) for database in cib.databases]
    devices = {device.attrib["id"]: device for device in fencing.find_devices(cib)}
    known = [
        *devices.values(),
        *(vip for of_instance in addresses for vip in (*of_instance.primary, *of_instance.standby)),
    ]
    for name, primitive in cib.primitives.items():
        if primitive not in known and primitive.get("type") not in AGENTS:
            yield f"resource {name} has the agent {agent_of(primitive)}"
    for rule in cib.root.iterfind("constraints/rsc_location"):
        if rule.get("rsc") not in devices:
            yield f"location constraint {rule.get('id')}"
    for level in cib.root.iter("fencing-level"):
        yield f"fencing level {level.get('index')} of {level.get('target', 'some nodes')}: {level.get('devices')}"


def failover_rules(instance: Instance) -> list[EventRule]:
    """Return the patterns of the journal lines that mark a failover's phases, for this instance and any lost node."""
    vip = instance.primary_vip
    names = {
        "INSTANCE": re.escape(instance.resource),
        "VIP-vip": re.escape(vip.resource or f"{vip.name}-vip"),
        "TARGET": r"\S+",
    }
    # Whichever node coordinates tells of the fencing.
    rules = (rule._replace(of="any") if "TARGET" in rule.message else rule for rule in EVENT_RULES)
    return fill_names((rule for rule in rules if rule.point and rule.of != "hit"), names)
