"""Finds what keeps a single server from becoming a cluster, and what its owner should know first. Pure."""

import re
import shlex
from collections.abc import Iterator, Mapping

from tuchanka.base.errors import Problem
from tuchanka.base.sizes import size
from tuchanka.cluster.contract.single_server import handover_of
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.machines.systems import system_of
from tuchanka.manage.apply.planning.compare import mask_secrets
from tuchanka.manage.apply.planning.server import AT_LEAST
from tuchanka.postgres.config import list_secret_settings
from tuchanka.postgres.effective import weaknesses
from tuchanka.postgres.hba import find_hidden_rules
from tuchanka.postgres.known import amount
from tuchanka.postgres.privileged_logins import list_cluster_logins
from tuchanka.postgres.single_server import SingleServer, Slot, read_rules
from tuchanka.postgres.sizing import SLOT_BOUND
from tuchanka.postgres.standalone import has_former_certificate
from tuchanka.postgres.tls import listens_everywhere
from tuchanka.stacks.common.own_objects import list_own_roles
from tuchanka.topology.inheritance import list_own_settings, split_list
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Topology

EVERYWHERE = frozenset({"*", "0.0.0.0"})  # noqa: S104 - compared, not opened
AWAITED_SLOTS = "synchronized_standby_slots"
READS_FILE = re.compile(r"include|[^#]*[\s,]@")
"""A rule of pg_hba.conf or pg_ident.conf that reads another file."""
Finding = tuple[str, str]
"""What is wrong, and what to do."""
NodeFacts = Mapping[str, str]


def find_server_obstacles(topology: Topology, instance: Instance, server: SingleServer) -> Iterator[Problem]:
    """Yield what the server or the topology must change before the server's data can be taken over."""
    findings = (
        *_check_identity(topology, instance, server),
        *_check_layout(instance, server),
        *_check_names(topology, instance, server),
        *_check_replication(instance, server),
        *_check_settings(topology, instance, server),
    )
    yield from (Problem(str(instance.data_from), *finding) for finding in findings)


def _check_identity(topology: Topology, instance: Instance, server: SingleServer) -> Iterator[Finding]:
    if server.in_recovery:
        yield f"the server on port {instance.port} is a standby", "set data_from to its primary's node"
    if server.version != instance.postgresql:
        yield f"the server runs PostgreSQL {server.version}", f"set postgresql = {server.version}; upgrade afterwards"
    yield from _check_registration(topology, instance, server)


def _check_registration(topology: Topology, instance: Instance, server: SingleServer) -> Iterator[Finding]:
    if not server.name:
        what = f"the system's PostgreSQL service doesn't manage the server of {server.running['config_file']}"
        yield what, system_of(topology).unmanaged_server
    elif server.name == instance.name:
        yield f"the instance's files would replace those of {server.version}/{server.name}", "rename the instance"


def _check_layout(instance: Instance, server: SingleServer) -> Iterator[Finding]:
    paths = instance.paths
    if server.is_fixed:
        what = f"a restore could not rename {server.data}: it is a link, a mount point or in root's directory"
        yield what, "move the data one level down, into a directory that postgres owns; that takes a restart"
    elif server.data != paths.data:
        yield f"the data directory is {server.data}, not {paths.data}", f'set data_directory = "{server.data}"'
    if server.wal != paths.wal:
        hint = f'set wal_directory = "{server.wal}"' if server.wal else "remove wal_directory"
        yield f"the WAL is in {server.wal or 'the data directory'}", hint
    for location in server.tablespaces:
        if f"{location}/".startswith(f"{server.data}/"):
            yield f"the tablespace {location} is inside the data directory", "move its tables to another tablespace"


def _check_names(topology: Topology, instance: Instance, server: SingleServer) -> Iterator[Finding]:
    for role in list_own_roles(topology.cluster_with_instance(instance.name)):
        if role in server.roles:
            yield f"the role {role} exists, and the cluster needs that name", "rename the role"
    if (database := instance.paths.heartbeat) in server.databases:
        yield f"the database {database} exists, and the cluster needs that name", "rename the database"


def _check_replication(instance: Instance, server: SingleServer) -> Iterator[Finding]:
    """Yield a problem and hint for each setting that keeps a standalone server from getting standbys online."""
    standbys, running = len(instance.nodes) - 1, server.running
    if running["wal_level"] == "minimal":
        yield "wal_level = minimal permits no copy of a running server", "set it to replica, and restart the server"
    needed = {
        "max_wal_senders": server.senders + 2 * standbys,
        "max_replication_slots": len(server.slots) + standbys + 1,
    }
    for name, least in needed.items():
        if int(running[name]) < least:
            yield f"{name} = {running[name]} is too low for the copy", f"set it to {least}, and restart the server"
    for name in sorted(AT_LEAST):
        if name in instance.settings and amount(instance.settings[name], "", whole=True) < int(running[name]):
            what = f"a standby can't run with a lower {name} than the server's {running[name]}"
            yield what, "keep that value until the hand-over, and lower it with a second apply"
    if not listens_everywhere(instance):
        for address in sorted(EVERYWHERE.intersection(split_list(running["listen_addresses"]))):
            what = f"the server listens on {address}, and clients may use any of its addresses"
            yield what, "remove listen_addresses, and set it with a second apply"


def _check_settings(topology: Topology, instance: Instance, server: SingleServer) -> Iterator[Finding]:
    """Yield a problem and hint for each setting, rule or release of a standalone server that a cluster can't use."""
    handover = handover_of(topology.cluster_with_instance(instance.name))
    if handover.is_release_too_old(instance, int(server.running["server_version_num"])):
        what = f"PostgreSQL {server.running['server_version']} is too old for a synchronous pair"
        yield what, "install the current minor release, and restart the server"
    for place in server.errors:
        yield f"{place} has an error", "correct the line, and reload the server"
    for name, value in (("default_transaction_isolation", "serializable"), ("default_transaction_read_only", "on")):
        if server.running[name] == value and name in server.configured:
            hint = "set it with ALTER DATABASE or ALTER ROLE instead"
            yield f"{name} = {value} would make the cluster's own queries fail", hint
    if any(READS_FILE.match(rule) for rule in (*server.hba, *server.ident)):
        yield "pg_hba.conf or pg_ident.conf reads another file", "put the content of that file in its place"
    if topology.archive and instance.archive and server.running["archive_mode"] != "off":
        yield "[archive] would replace the server's own archiving", "set archive = false for the instance"
    for weakness in weaknesses(instance):
        name = weakness.parameter
        if weakness.guarantees and name not in list_own_settings(instance):
            hint = f'set {name} in the instance\'s settings: to a safe value, or with accept = ["{name}"]'
            yield f"{name} = {weakness.value}: {weakness.consequence}", hint


def find_slot_obstacles(node: str, server: SingleServer, rendered: Mapping[str, str]) -> Iterator[Problem]:
    """Yield an obstacle for each slot that the ``rendered`` max_slot_wal_keep_size would invalidate at once."""
    limit = amount(rendered[SLOT_BOUND], "MB", whole=True) * 2**20
    for slot in server.slots:
        if 0 <= limit < slot.kept_bytes:
            what = f"the slot {slot.name} keeps more WAL than {SLOT_BOUND} = {rendered[SLOT_BOUND]}"
            yield Problem(node, what, f"let its client catch up, drop the slot, or raise settings.{SLOT_BOUND}")


def list_kept_slots(instance: Instance, server: SingleServer) -> list[Slot]:
    """Return the standalone server's slots that stay: all but those of its replicas that become cluster nodes."""
    replicas = instance.inherited.replicas.values() if instance.inherited else ()
    return [slot for slot in server.slots if all(slot.name != replica.slot for replica in replicas)]


def list_warnings(topology: Topology, instance: Instance, server: SingleServer) -> Iterator[Problem]:
    """Yield what works on the server's own node, but needs its owner's attention before a failover."""
    node, cluster = str(instance.data_from), topology.cluster_with_instance(instance.name)
    findings = [*_check_slots(instance, server)]
    if server.running["archive_mode"] != "off":
        findings.append(("the server's own archiving runs on whichever node is primary", "test it on every node"))
    if has_former_certificate(server.running):
        what = "a certificate from the new deployment's CA replaces that of the former cluster"
        findings.append((what, "give the new CA to the clients that verify the server"))
    elif server.running["ssl"] == "on":
        what = f"clients that verify the host name need {instance.primary_vip.name} in the certificate"
        findings.append((what, f"check {server.running['ssl_cert_file']}"))
    if server.environment:
        what = f"the cluster does not set these environment variables: {', '.join(server.environment)}"
        findings.append((what, "make sure that the server and its commands work without them"))
    findings += (*_check_dependents(server), *_check_logins(topology, instance, server))
    if instance.client_networks:
        what = f"every role with a password will be able to log in from {', '.join(instance.client_networks)}"
        findings.append((what, "set client_networks = [] to allow only what pg_hba.conf allows now"))
    if not cluster.starts_itself:
        findings.append(("PostgreSQL will no longer start at boot", 'set rejoin = "automatic" for the cluster'))
    yield from (Problem(node, *finding) for finding in findings)


def _check_slots(instance: Instance, server: SingleServer) -> Iterator[Finding]:
    lost = [slot for slot in list_kept_slots(instance, server) if not (slot.failover and instance.failover_slots)]
    hint = "plan to set up their clients again"
    if any(slot.plugin for slot in lost):
        hint += ", or see docs/applications.md#change-data-capture"
    if lost:
        yield f"a failover does not move these slots: {', '.join(slot.name for slot in lost)}", hint


def _check_dependents(server: SingleServer) -> Iterator[Finding]:
    for dependent in server.dependents:
        what = f"{dependent} will fail, because the system will no longer know {server.version}/{server.name}"
        yield what, "replace it with a job that connects by host and port, or with [archive] for backups"


def _check_logins(topology: Topology, instance: Instance, server: SingleServer) -> Iterator[Finding]:
    hidden: dict[str, str] = {}
    for node in instance.nodes:
        text = machine_files(topology, node)[f"{instance.paths.config}/pg_hba.conf"].content
        text = re.sub(r"# A proxy hides(.+\n)+", "", text)  # these rules follow from the inherited rules
        hidden.update(find_hidden_rules(read_rules(text), server.hba, list_cluster_logins(instance)))
    for rule, first in hidden.items():
        what = f"in pg_hba.conf, '{_format_rule(first)}' will hide '{_format_rule(rule)}' where both match"
        yield what, "make sure that those clients can log in by the first rule, or give them another role"
    if secrets := ", ".join(list_secret_settings(instance.settings)):
        what = f"only postgres will read postgresql.conf, because of {secrets}; psql of other users then needs a host"
        yield what, f"move the secret into a file, or set PGHOST={instance.paths.sockets} and PGPORT for those users"


def _format_rule(line: str) -> str:
    return mask_secrets(" ".join(line.split()))


# --- A hand-made replica on another node


def find_replica_obstacles(
    topology: Topology, instance: Instance, server: SingleServer, node: str, replica: SingleServer
) -> Iterator[Problem]:
    """Yield what keeps the server that runs on another node from becoming that node's standby."""
    if not replica.in_recovery or replica.system != server.system:
        what = f"the server on port {instance.port} is no replica of {instance.data_from}"
        yield Problem(node, what, "stop that server, and move its data away")
        return
    findings = [*_check_registration(topology, instance, replica)]
    if not replica.is_streaming:
        findings.append(("the replica is not streaming", "repair it, or stop it and move its data away"))
    if replica.running["recovery_min_apply_delay"] != "0":
        findings.append(("the replica is delayed", "keep it outside the topology, or reset recovery_min_apply_delay"))
    places = [(compared.data, compared.wal, *compared.tablespaces) for compared in (replica, server)]
    if replica.is_fixed or places[0] != places[1]:
        what = f"the replica needs the server's paths, as plain directories: {', '.join(filter(None, places[1]))}"
        findings.append((what, "stop the replica, move its directories there, and start it again"))
    if (slot := replica.running["primary_slot_name"]) in split_list(instance.settings.get(AWAITED_SLOTS, "")):
        what = f"logical consumers would wait for the replica's slot {slot}, which the cluster drops"
        findings.append((what, f"set failover_slots = true, or remove the slot from {AWAITED_SLOTS}"))
    awaited = {*re.findall(r"[\w*-]+", server.running["synchronous_standby_names"].lower())}
    if awaited and not awaited & {node, "*"}:
        what = f"commits may wait for the replica, which will connect under the name {node}"
        findings.append((what, f'add "{node}" to synchronous_standby_names on {instance.data_from}, and reload'))
    yield from (Problem(node, *finding) for finding in findings)


def list_replica_warnings(server: SingleServer, node: str, replica: SingleServer) -> Iterator[Problem]:
    """Yield what the clients of a replica lose when it gets the cluster's configuration."""
    server_rules = {tuple(line.split()) for line in (*server.hba, *server.ident)}
    for line in (*replica.hba, *replica.ident):
        if tuple(line.split()) not in server_rules:
            what = f"the replica will lose the rule '{_format_rule(line)}'"
            yield Problem(node, what, "add the rule on the primary if clients need it")
    yield from (Problem(node, *finding) for finding in _check_dependents(replica))


# --- The other nodes


def list_node_checks(topology: Topology, instance: Instance, server: SingleServer) -> dict[str, str]:
    """Return the name of each fact of a node → the shell command that shows it."""
    package = system_of(topology).packages.server.format(server.version)
    places = shlex.join((server.data, *server.tablespaces))
    return {
        "architecture": "uname -m",
        "glibc": "getconf GNU_LIBC_VERSION | cut -d ' ' -f 2",
        "ICU": f"set -- {package}; {system_of(topology).commands.find_icu}",
        "occupied": f"for path in {shlex.join(server.tablespaces)}; do "
        f'! ls -d "$path"/PG_{instance.postgresql}_* > /dev/null || echo "$path"; done',
        "disks": f'for path in {places}; do until [ -e "$path" ]; do path=$(dirname "$path"); done; '
        'df --block-size=1 --output=avail,target "$path" | tail -n 1; done',
    }


def compare_nodes(server: SingleServer, source: NodeFacts, node: str, facts: NodeFacts) -> Iterator[Problem]:
    """Yield the differences between the systems that would make a copy of the data unusable."""
    sorts_by_glibc = any(_normalize(name) != "c.utf8" for name in server.locales)
    for name, matters in (("architecture", True), ("glibc", sorts_by_glibc), ("ICU", server.has_icu)):
        if matters and facts[name] and source[name] and facts[name] != source[name]:
            harm = (
                "the data files would be unreadable" if name == "architecture" else "indexes on text could be wrong"
            )
            what = f"has {name} {facts[name]}, but the server has {source[name]}, so {harm}"
            yield Problem(node, what, "install the same system release as on the server")


def check_room(node: str, facts: NodeFacts, sizes: list[int]) -> Iterator[Problem]:
    """Yield what keeps a node from taking a copy; ``sizes`` are the bytes of the data and of each tablespace."""
    for path in facts["occupied"].splitlines():
        yield Problem(node, f"{path} has a tablespace of another server", "move that tablespace away")
    needed, free = dict[str, int](), dict[str, int]()
    for line, used in zip(facts["disks"].splitlines(), sizes, strict=False):
        available, mount = line.split(maxsplit=1)
        needed[mount], free[mount] = needed.get(mount, 0) + used, int(available)
    for mount, used in needed.items():
        if used > free[mount]:
            what = f"the copy needs {size(used)} on {mount}, which has {size(free[mount])} free"
            yield Problem(node, what, "free disk space, or mount a larger disk")


def _normalize(locale: str) -> str:
    """Return a locale name in a form for comparison, so that ``C.UTF-8`` equals ``C.utf8``."""
    return locale.lower().replace("-", "")
