"""Whether each copy of an instance would take over now, or start again: what Pacemaker and its nodes add. Pure.

What is so with any stack is in ``stacks.common.readiness``. Here is the login at the other nodes, constraints that an
administrator has left behind, units of systemd's that start a server beside Pacemaker, and corosync's configuration.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, fields
from xml.etree import ElementTree

from tuchanka.base.advice import advise
from tuchanka.base.connections import format_environment
from tuchanka.base.findings import Code, Finding
from tuchanka.base.instance_paths import (
    ACCEPTED_COLLATION,
    HELPERS_RUN,
    OTHER_COLLATION,
    REPLICATOR,
    ROLE_PREFIX,
    SPARE_PGPASS,
    locate_pgpass,
)
from tuchanka.base.sections import knock, limited
from tuchanka.base.waiting import paced
from tuchanka.cluster.state import Copy, InstanceState
from tuchanka.machines.systems.port_claims import find_starting_units
from tuchanka.node.crm import CIB, COMMIT_AGENT
from tuchanka.node.pair.firewall import COROSYNC_PORT
from tuchanka.node.postgres.psql import AS_POSTGRES
from tuchanka.node.postgres.replicator import trust_file, verifying, why_not_in
from tuchanka.stacks.common import readiness
from tuchanka.stacks.common.readiness import places, read_places
from tuchanka.stacks.pacemaker.observe.state import Constraint, PacemakerCopy
from tuchanka.topology.found import FoundInstance
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import has_two_networks
from tuchanka.topology.types import Cluster

COROSYNC = "/etc/corosync/corosync.conf"
LAST_RECORDS = "/var/lib/tuchanka/last-record"
"""Has a file for each instance whose promotion the agent has refused (``last_record.pl``)."""
DAMAGE_NOTE = re.compile(r"^\d+(-\d+){3}$", re.MULTILINE)
"""The text of such a file if the copy cannot replay WAL that it has confirmed."""
ANYWAY = 100_000
"""The score by which an administrator overrides that refusal, and ``max_lag``."""
# The resource agent looks for the server where these say.
WHERE = frozenset({"port", "unix_socket_directories"})
WRITTEN, FILLED = ("/run", "/var/lib/pacemaker/cib"), ("/dev/shm", "/run", "/")  # noqa: S108 - asked about
# The watch over Pacemaker has given /dev/shm more room, and leaves this mark until that needs no more.
FULL = f"{HELPERS_RUN}/shm.full"
# logind spares the users up to this number (systemd, "Users, Groups, UIDs and GIDs").
LAST_SYSTEM_USER = 999
LOGIND = "org.freedesktop.login1 /org/freedesktop/login1 org.freedesktop.login1.Manager RemoveIPC"
# A VIP comes to a node when its server already runs, so the server has to listen at every address.
EVERYWHERE = frozenset({"*", "0.0.0.0"})  # noqa: S104 - what is expected, not what is opened
# What keeps an old primary from coming back after a switchover.
NEVER_BACK = frozenset({"configuration", "library", "password", "refused", "network"})
FIND_PREFIX = f"grep -qs :{ROLE_PREFIX}{REPLICATOR}: {SPARE_PGPASS} && echo {ROLE_PREFIX}"
"""The node has to tell the prefix of its roles, because ``status`` works without the deployment's state."""
LOGIN: tuple[tuple[str, Code, str], ...] = (
    ("no password supplied", "password", "copy {file} from another node"),
    ("not permitted to log in", "password", "run 'alter role {role} login' on the primary"),
    (
        "password authentication failed|GSSAPI|does not exist|permission denied|must be",
        "password",
        "give the role '{role}' REPLICATION and the password from {file} on the nodes, or correct that file",
    ),
    ("pg_hba.conf", "refused", "correct pg_hba.conf on that server"),
    (
        "max_wal_senders",
        "refused",
        "disconnect WAL clients of that server (pg_stat_replication), or raise max_wal_senders",
    ),
)
"""What a refusal says, its kind, and what to do."""


@dataclass(frozen=True, slots=True)
class Inspected(readiness.Inspected):
    """What a thorough look at one copy found.

    ``logins`` maps another node to why the replication user got no connection there. ``unseen`` are the nodes whose
    data may be newer than that of a copy which started without them. ``corosync`` is the node's corosync.conf, below
    the time of its change. ``unit`` is one of systemd's that starts the server when the node boots. ``places`` is
    what is wrong where else a takeover writes. ``removes``: logind removes the server's shared memory. ``strange``
    are floating addresses in whose network the node is not. ``lacks_last``: the agent has refused to promote the
    copy without the last WAL of a primary that was stopped cleanly, or because it ``has_damaged_wal``. It has
    refused without the ``awaited`` nodes, because they may have the only copies of acknowledged commits.
    """

    logins: Mapping[str, str] = field(default_factory=dict)
    role_prefix: str = ""
    unseen: str = ""
    corosync: str = ""
    unit: str = ""
    places: tuple[Finding, ...] = ()
    removes: bool = False
    strange: tuple[str, ...] = ()
    lacks_last: bool = False
    has_damaged_wal: bool = False
    awaited: tuple[str, ...] = ()


def sections(cluster: Cluster, node: str) -> dict[str, str]:
    """Return section → shell command, for the thorough checks of a node and of its copies."""
    commands = {
        # Pacemaker writes every change there; to ask it takes ten times as long.
        "constraints": f"sed -n '/<constraints>/,/<.constraints>/p' {CIB}",
        "corosync": f"stat --format=%Y {COROSYNC} && cat {COROSYNC}",
        "places": f"{places(WRITTEN, FILLED)}; [ ! -e {FULL} ] || echo 0 /dev/shm",
        "removes": f"[ $(id -u postgres) -le {LAST_SYSTEM_USER} ] || {limited(2, f'busctl get-property {LOGIND}')}",
    }
    if cluster.fencing.commit_fence:
        names = ",".join(instance.name for instance in cluster.instances)
        commands["unprotected"] = f"printf '%s\\n' action=unprotected instances={names} | {COMMIT_AGENT}"
    for instance in cluster.instances:
        if node in instance.nodes:
            commands |= _list_instance_sections(cluster, instance, node)
    return commands


def _list_instance_sections(cluster: Cluster, instance: Instance, node: str) -> dict[str, str]:
    # It connects, and asks nothing: what a standby asks is written to the server's log.
    login = f"port={instance.port} dbname=replication replication=true connect_timeout={paced(2):.0f}"
    user = f'" user=${{prefix}}{REPLICATOR} passfile={locate_pgpass("${prefix}")}"'
    ask = f"{AS_POSTGRES} env '{format_environment()}' {instance.paths.programs}/psql -XAtqw -c '\\q'"
    tls = f'"$([ ! -e {trust_file(instance.name)} ] || echo "{verifying(instance.name)}")"'
    alone, awaited = (f"{HELPERS_RUN}/{instance.name}.{mark}" for mark in ("alone", "awaited"))

    def render_login_probe(address: str) -> str:
        """Return the shell command that tries a replication login at a peer, or only its port if adopted."""
        # How others' standbys log in isn't known, and a wrong try may lock an account.
        if instance.found:
            return knock(address, instance.port)
        attempt = limited(4, f"{ask} -d 'host={address} {login}'{user}{tls} 2>&1")
        return f'prefix=$({FIND_PREFIX}); echo "prefix=$prefix"; {attempt}'

    return {
        **readiness.sections(
            instance, [COROSYNC_PORT, COROSYNC_PORT + 1] if has_two_networks(cluster) else [COROSYNC_PORT]
        ),
        **{
            f"login {instance.name} {name}": render_login_probe(str(cluster.node(name).address))
            for name in instance.nodes
            if name != node
        },
        f"unit {instance.name}": find_starting_units(instance.paths),
        # IPaddr2 looks for the interface through which the address is reached without a router.
        f"vips {instance.name}": f"for one in {' '.join(str(vip.address) for vip in instance.vips)}; do "
        'ip -oneline route get "$one" 2>&1 | grep -qE " via |unreachable" && echo "$one"; done',
        f"lacks {instance.name}": f"ls {LAST_RECORDS}/{instance.name} && cat {LAST_RECORDS}/{instance.name}",
        f"unseen {instance.name}": f"test ! -e {alone} || cat {alone}",
        f"awaited {instance.name}": f"test ! -e {awaited} || cat {awaited}",
    }


def read_inspected(shown: Mapping[str, str]) -> dict[str, Inspected]:
    """Parse the output of ``sections``: return instance → its inspection, for each instance that was inspected."""
    is_prefixed = any(text.startswith(f"prefix={ROLE_PREFIX}") for text in shown.values())
    return {
        name: Inspected(
            **{member.name: getattr(inspection, member.name) for member in fields(readiness.Inspected)},
            logins=_read_login_errors(shown, name),
            role_prefix=ROLE_PREFIX if is_prefixed else "",
            unseen=shown.get(f"unseen {name}", "").strip(),
            awaited=tuple(shown.get(f"awaited {name}", "").split()),
            lacks_last=bool(shown.get(f"lacks {name}")),
            has_damaged_wal=bool(DAMAGE_NOTE.search(shown.get(f"lacks {name}", ""))),
            corosync=shown.get("corosync", ""),
            unit=shown.get(f"unit {name}", "").rpartition("/")[2],
            places=tuple(read_places(shown.get("places", ""))),
            removes=shown.get("removes", "").endswith("true"),
            strange=tuple(shown.get(f"vips {name}", "").split()),
        )
        for name, inspection in readiness.read_inspected(shown).items()
    }


def _read_login_errors(shown: Mapping[str, str], instance: str) -> dict[str, str]:
    """Return peer → the error of a replication login there, except for servers that are starting or stopping."""
    prefix = f"login {instance} "
    errors = {
        heading.removeprefix(prefix): why_not_in(text)
        for heading, text in shown.items()
        if heading.startswith(prefix)
    }
    return {node: error for node, error in errors.items() if error and not error.startswith("the database system is")}


def read_constraints(text: str) -> tuple[Constraint, ...]:
    """Read what ``pcs resource ban``, ``move`` and ``crm_resource`` have left in Pacemaker's configuration."""
    try:
        root = ElementTree.fromstring(text)  # noqa: S314 - of our own nodes
    except ElementTree.ParseError:
        return ()
    constraints = []
    for location in root.iter("rsc_location"):
        name = location.get("id", "")
        if name.startswith(("cli-ban-", "cli-prefer-", "cli-standby-")):
            node = location.get("node") or next(
                (rule.get("value", "") for rule in location.iter("expression") if rule.get("attribute") == "#uname"),
                "",
            )
            constraints.append(
                Constraint(name, location.get("rsc", ""), node, forbids=not name.startswith("cli-prefer-"))
            )
    return tuple(constraints)


def _explain_withheld_promotion(instance: InstanceState, copy: Copy, inspection: Inspected) -> Iterator[Finding]:
    """Yield why a standby is not promoted although its instance has no primary."""
    if instance.is_primary_unknown:
        return
    if copy.role != "standby" or not isinstance(copy, PacemakerCopy) or (copy.score or 0) >= 0:
        return
    if inspection.awaited:
        nodes = " and ".join(inspection.awaited)
        template = "bring those nodes back, or run {} to see what is lost without them"
        says = f"is not promoted: acknowledged commits may exist only on {nodes}"
        yield Finding("awaits-nodes", says, *advise(template, "tuchanka", "restore", "CLUSTER"))
        return
    if inspection.facts and inspection.facts.sorts and not (inspection.lacks_last or inspection.has_damaged_wal):
        hint = f"bring the primary's node back, or rename DATA{OTHER_COLLATION} to DATA{ACCEPTED_COLLATION}"
        yield Finding("behind", "is not promoted: it has another version of ICU or glibc", hint)
        return
    why = "it lacks the last WAL of the primary, which was shut down cleanly"
    if not inspection.lacks_last:
        why = "it was more than max_lag behind the primary, or not connected to it"
        if instance.pair:
            why = "it may lack commits that the primary has acknowledged alone"
    force_command = f"crm_attribute --node {copy.node} --name master-{instance.name} --update {ANYWAY}"
    back = "bring the primary's node back ('tuchanka up', or 'tuchanka unstandby NODE' if it is in standby)"
    if inspection.has_damaged_wal:
        why = "WAL that it has confirmed to the primary is damaged"
        if instance.pair:  # it has become the sole copy
            back = "start the primary's node, and run 'tuchanka restore NODE --standalone' for that node"
    elif instance.pair:  # its keeper refuses a promotion by score
        force_command = f"tuchanka restore {copy.node} --force"
    hint = f"{back}, or accept the loss with '{force_command}'"
    yield Finding("behind", f"is not promoted: {why}", hint)


def findings(
    instance: InstanceState,
    copy: Copy,
    inspected: Mapping[str, Inspected],
    constraints: tuple[Constraint, ...],
    found: FoundInstance | None = None,
    wanted_listens: str = "*",
) -> Iterator[Finding]:
    """Yield what would keep one copy from being promoted or restarted; ``inspected`` maps nodes to probe results.

    ``found`` describes an adopted instance, and ``wanted_listens`` is the intended ``listen_addresses``.
    """
    inspection = inspected.get(copy.node, Inspected())
    resources = {instance.name, f"{instance.name}-clone", *((found.resource, found.clone) if found else ())}
    for constraint in constraints:
        if constraint.forbids and constraint.node == copy.node and constraint.resource in resources:
            yield Finding(
                "constraint",
                f"can't take over: the constraint {constraint.name} forbids it",
                *advise("run {} on a node", "pcs", "resource", "clear", constraint.resource),
            )
    if inspection.unseen and instance.primary is None:
        yield Finding(
            "alone",
            f"is not promoted: it started without {inspection.unseen}, which may have newer data",
            *advise("run {} to see what may be missing", "tuchanka", "restore", copy.node),
        )
    if instance.primary is None and not found:
        yield from _explain_withheld_promotion(instance, copy, inspection)
    yield from readiness.check_server(
        copy, inspection.facts, inspected.get(instance.primary or "", Inspected()).facts
    )
    if moved := ", ".join(sorted(WHERE.intersection(inspection.facts.pending if inspection.facts else ()))):
        yield Finding(
            "configuration",
            f"would restart where the cluster can't find it: {moved} was changed",
            "revert the change, then run 'select pg_reload_conf()' on that server",
        )
    listens = (inspection.facts.files or {}).get("listens") if inspection.facts else None
    if (
        listens is not None
        and listens != wanted_listens
        and not EVERYWHERE.intersection(listens.replace(" ", "").split(","))
    ):
        yield Finding(
            "configuration",
            f"would be unreachable for clients after a restart: listen_addresses = '{listens}'",
            f"set it to '{wanted_listens}' on that server",
        )
    if inspection.unit:
        why = f"is started by {inspection.unit} at boot, when Pacemaker may already run another primary"
        yield Finding("boot", why, *advise("run {} on that node", "systemctl", "disable", inspection.unit))
    yield from inspection.places
    if inspection.strange:
        yield Finding(
            "address",
            f"can't hold the address {inspection.strange[0]}: its node has no interface in that network",
            "compare 'ip address' and 'ip route' on that node and on the others",
        )
    if inspection.removes:
        yield Finding(
            "memory",
            (
                "will lose its shared memory and refuse connections when a job or login session of the user "
                "postgres ends"
            ),
            *advise(
                "set 'RemoveIPC=no' in /etc/systemd/logind.conf on that node, then run {}",
                *("systemctl", "restart", "systemd-logind"),
            ),
        )
    yield from readiness.check_machine(inspection, copy.node)
    yield from readiness.check_dependencies(copy.node, instance.primary, inspected)
    yield from _check_replication_logins(inspection, inspected)
    yield from _compare_corosync_files(inspection, inspected)
    yield from readiness.quote_last_error(copy, inspection, instance.primary)


def _check_replication_logins(inspection: Inspected, inspected: Mapping[str, Inspected]) -> Iterator[Finding]:
    for peer, error in inspection.logins.items():
        cause = next(((code, hint) for pattern, code, hint in LOGIN if re.search(pattern, error)), None)
        if cause:
            code, template = cause
            if not inspection.gone:
                hint = template.format(
                    role=inspection.role_prefix + REPLICATOR, file=locate_pgpass(inspection.role_prefix)
                )
                yield Finding(code, f"could not stream from {peer}: {error}", hint)
        elif inspected.get(peer, Inspected()).facts:
            # A firewall that drops packets and a busy node look alike.
            first = "repeat the command; if there is still no answer, " if "timeout" in error else ""
            yield Finding(
                "network",
                f"could not stream from {peer}, although a server is running there: {error}",
                f"{first}check the firewall between the two nodes, and listen_addresses",
            )


def _compare_corosync_files(inspection: Inspected, inspected: Mapping[str, Inspected]) -> Iterator[Finding]:
    """Yield a finding if a node's corosync.conf differs from the oldest such file, which no one has edited since."""
    # A reinstalled node has no data, and the package's example, which is older than any file of ours.
    files = {node: peer.corosync.splitlines() for node, peer in inspected.items() if peer.corosync and not peer.gone}
    oldest = min(files, key=lambda node: int(files[node][0]), default=None)
    if oldest is None or not inspection.corosync:
        return
    reference, lines = files[oldest][1:], inspection.corosync.splitlines()[1:]
    if reference != lines:
        changed = next((line.strip() for line in lines if line not in reference), "lines are missing")
        yield Finding(
            "boot",
            f"may not rejoin after a reboot: its corosync.conf differs from that of {oldest} ({changed})",
            *advise("make that file identical on all nodes, then run {} on one node", "corosync-cfgtool", "-R"),
        )
