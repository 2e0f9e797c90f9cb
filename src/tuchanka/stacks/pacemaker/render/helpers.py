"""The files that the helpers of a node are made of: the programs of ``node/agent``, and the settings that they read.

The programs are put on a node as they are; what differs between clusters is in ``/etc/tuchanka/helpers.conf``.
"""

from collections.abc import Iterator, Mapping
from importlib import resources

from tuchanka.base.files import File
from tuchanka.base.instance_paths import RUN_SERVER
from tuchanka.services.templating import fill
from tuchanka.stacks.pacemaker.timing.timeouts import Timing
from tuchanka.topology.endpoint import can_follow_vip
from tuchanka.topology.failover import Helpers
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

OCF_ROOT = "/usr/lib/ocf"
FOLDER = f"{OCF_ROOT}/resource.d/tuchanka"
AGENT = f"{FOLDER}/pgsqlms"
PARTS = (
    *("Common.pm", "metadata.xml", "validation.pl", "identity.pl", "server.pl", "postmaster.pl", "supervision.pl"),
    *("scores.pl", "election.pl", "switchover.pl", "last_record.pl", "own_unit.pl", "follow_primary.pl"),
    *("first_aid.pl", "storage_progress.pl", "read_wal.pl", "wal_slots.pl", "received_wal.pl", "collation.pl"),
    "failover_quorum.pl",
)
"""The files beside the agent, which it loads."""
STANDBYS = "/run/tuchanka-{}.standbys.conf"
"""The file in which failover_quorum.pl lists the standbys that may confirm an instance's commits."""
CAUGHT_UP = f"{FOLDER}/caught-up"
SETTINGS = "/etc/tuchanka/helpers.conf"
WATCH = "/usr/local/sbin/pacemaker-watch"
POSTGRES_WATCH = "/usr/local/sbin/postgres-watch"
RULES = "/etc/tuchanka/vips.nft"
UNITS = "/etc/systemd/system"
INSTANCE_UNIT = f"{UNITS}/postgres-instance@.service"
SBIN = "/usr/sbin"
"""Where Pacemaker looks for fence agents."""
# A walreceiver that works ends by itself after wal_receiver_timeout without a word from the primary.
SILENT_SLACK_S = 3
MET_JOINING_S = 0.3
"""Nodes that start by themselves are members already, so a new controller waits only for the other daemons."""
SERVICES = ("pacemaker-watch.service", "postgres-watch.service", "vips-elsewhere.service")
# One whose file has gone is stopped while systemd still knows how; without its settings none runs a command for that.
IN_FORCE = f"""\
for unit in {" ".join(SERVICES)}; do
    test -e {UNITS}/$unit || ! systemctl is-active --quiet $unit || systemctl stop $unit
    ! systemctl is-failed --quiet $unit || systemctl reset-failed $unit
done
test -e {RULES} || nft 'table inet vips-elsewhere; delete table inet vips-elsewhere'
systemctl daemon-reload
for unit in {" ".join(SERVICES)}; do
    test ! -e {UNITS}/$unit || ! systemctl is-active --quiet pacemaker || systemctl reload-or-restart $unit
done"""
"""The script that puts changed files of the helpers in force while Pacemaker runs."""


def fill_template(template: str, **values: object) -> str:
    """Return the text of one of this package's templates."""
    return fill("tuchanka.stacks.pacemaker.render", template, **values)


def name_agent(helpers: Helpers) -> str:
    """Return the instances' OCF resource agent: plain PAF if ``helpers.stock``, else tuchanka's own agent."""
    return "ocf:heartbeat:pgsqlms" if helpers.stock else "ocf:tuchanka:pgsqlms"


def at_once(fence_agent: str) -> str:
    """Return the name of the wrapper that lets the wait for the watchdog begin when ``fence_agent`` is called."""
    return f"{fence_agent}_at_once"


def slot_name(node: str) -> str:
    """Return the name that wal_slots.pl gives the replication slot for a node."""
    return f"copy_on_{node.replace('-', '_')}"[:63]


def is_told_primary(cluster: Cluster, instance: Instance) -> bool:
    """Say whether the resource agent gives the standbys the primary's address: they have no VIP and several peers."""
    return not can_follow_vip(cluster, instance) and len(instance.nodes) > 2


def needs_failover_quorum(instance: Instance) -> bool:
    """Say whether a failover must count the missing copies: commits wait for some of several standbys."""
    return instance.synchronous is not None and len(instance.nodes) > 2


def render_helper_files(
    cluster: Cluster, timing: Timing, *, is_adopted: bool = False, poolers: Mapping[str, str] | None = None
) -> dict[str, File]:
    """Return path → file of tuchanka's resource agent, its watch daemons and their settings; empty with plain PAF.

    The files are the same on every node. An adopted cluster gets no agent for a failback, and keeps its fence agents.
    ``poolers`` is the result of ``list_poolers``.
    """
    if timing.helpers.stock:
        return {}
    files = {AGENT: _program("pgsqlms.pl"), RUN_SERVER: _program("run_server.pl")}
    files |= _as_they_are(*(f"{FOLDER}/{name}" for name in PARTS), INSTANCE_UNIT)
    files[POSTGRES_WATCH] = _program("postgres_watch.pl")
    files |= _unit("postgres-watch.service", drop_in="postgres-watch.conf")
    if not is_adopted:
        files[CAUGHT_UP] = _program("caught_up.py")
    files[WATCH] = _program("pacemaker_watch.pl")
    files |= _unit("pacemaker-watch.service", drop_in="tuchanka.conf", service="RestartSec=10ms\n")
    if any(instance.vips for instance in cluster.instances):
        files[RULES] = File(text("vips.nft"))
        files |= _unit("vips-elsewhere.service", drop_in="vips.conf")
    if timing.counts_at_once and not is_adopted:
        for agent in sorted({device.agent for device in cluster.fencing.devices}):
            files[f"{SBIN}/{at_once(agent)}"] = _program("fence_at_once.pl")
    lines = [*_format_settings(cluster, timing, is_adopted=is_adopted)]
    lines += (f"POOLERS_{instance}={addresses}" for instance, addresses in sorted((poolers or {}).items()))
    files[SETTINGS] = File("".join(f"{line}\n" for line in lines))
    return files


def list_poolers(topology: Topology, cluster: Cluster) -> dict[str, str]:
    """Return name → the comma-separated addresses of the proxies, for each instance with PgBouncer."""
    return {
        instance.name: ",".join(str(topology.machine(name).address) for name in instance.proxy.machines)
        for instance in cluster.instances
        if instance.proxy and instance.proxy.is_pooled
    }


def _format_settings(cluster: Cluster, timing: Timing, *, is_adopted: bool) -> Iterator[str]:
    """Yield the lines of helpers.conf, the settings of tuchanka's resource agent and watch daemons.

    node/agent/README.md describes them. The agent of an adopted cluster is told of no instance: it would then keep
    replication slots, rewrite ``primary_conninfo``, and wait for a cold start by tuchanka, which such a cluster
    lacks.
    """
    instances = () if is_adopted else cluster.instances
    by_name = sorted(instances, key=lambda instance: instance.name)
    yield "# Settings of the helpers on this node, NAME=value: see node/agent/README.md of tuchanka."
    yield from (f"MAX_LAG_{instance.name}={instance.max_lag_bytes}" for instance in by_name if instance.max_lag_bytes)
    yield f"FIRST_AID_HANG_S={timing.hang_timeout_s}"
    yield f"FIRST_AID_STORAGE_S={timing.storage_timeout_s}"
    yield f"FIRST_AID_SILENT_S={timing.wal_receiver_timeout_ms // 1000 + SILENT_SLACK_S}"
    yield f"FIRST_AID_AGAIN_S={timing.first_aid_again_s}"
    yield from (f"NO_VIP_{instance.name}=yes" for instance in by_name if not can_follow_vip(cluster, instance))
    yield f"PROMOTE_STILL_S={timing.promote_timeout_s}"
    yield f"DEMOTE_STILL_S={timing.demote_timeout_s}"
    for instance in by_name:
        copies = (f"{node.number}:{node.name}" for node in cluster.nodes if node.name in instance.nodes)
        yield f"COPIES_{instance.name}={','.join(copies)}"
    for instance in by_name:
        yield f"SLOTS_{instance.name}={','.join(f'{node}:{cluster.node(node).address}' for node in instance.nodes)}"
    for instance in filter(needs_failover_quorum, by_name):
        if instance.synchronous and instance.synchronous.other_site_first and instance.synchronous.method == "FIRST":
            yield f"SITES_{instance.name}={','.join(f'{node}:{cluster.node(node).site}' for node in instance.nodes)}"
    yield f"WATCH_STOPPED_S={timing.stopped_patience_s:.2f}"
    if pairs := [
        pair.name for pair in instances if pair.is_pair and pair.synchronous and pair.synchronous.crash_failover
    ]:
        yield f"CRASH_FAILOVER={','.join(pairs)}"
    for instance in by_name:
        if instance.has_vip:
            yield f"PRIMARY_ADDRESS_{instance.name}={instance.primary_vip.address}"
    yield f"WATCH_PATIENCE_S={timing.watch_patience_s:.2f}"
    if cluster.heals_itself and cluster.fencing.commit_fence and not is_adopted:
        yield f"WATCH_JOINING_S={MET_JOINING_S}"
    if vips := [str(vip.address) for instance in cluster.instances for vip in instance.vips]:
        yield f"FLOATING_ADDRESSES={','.join(vips)}"


def text(name: str) -> str:
    """Return the text of a file in the package ``tuchanka.node.agent``."""
    return resources.files("tuchanka.node.agent").joinpath(name).read_text(encoding="utf-8")


def _as_they_are(*paths: str) -> dict[str, File]:
    return {path: File(text(path.rpartition("/")[2])) for path in paths}


def _program(name: str) -> File:
    return File(text(name), mode=0o755)


def _unit(name: str, *, drop_in: str, service: str = "") -> dict[str, File]:
    """Return path → file of the unit ``name``, and of a drop-in by which pacemaker.service starts but never stops it.

    ``service`` are lines for the drop-in's ``[Service]``, such as a shorter ``RestartSec``: by default systemd waits
    a second before it restarts pacemakerd, and sbd doesn't wait as long.
    """
    drop_in_text = f"[Unit]\nWants={name}\n" + (f"\n[Service]\n{service}" if service else "")
    return {
        f"{UNITS}/{name}": File(text(name)),
        f"{UNITS}/pacemaker.service.d/{drop_in}": File(drop_in_text),
    }
