"""Every file that Pacemaker's clusters have on a machine: corosync, sbd, helpers, commands, monitoring. Pure."""

import math
import shlex
from dataclasses import replace
from functools import partial

from tuchanka.base.files import File
from tuchanka.base.instance_paths import FOLLOWING
from tuchanka.base.sections import limited, side_by_side
from tuchanka.base.system_paths import locate_environment
from tuchanka.cluster.deployment.late_address import LATE_ADDRESS, wait_for_address
from tuchanka.cluster.deployment.machine_checks import render_service_checks
from tuchanka.machines.providers import registry as providers
from tuchanka.node.archive.paths import SETTINGS
from tuchanka.node.common.files import ON_BOOT
from tuchanka.node.pair.settings import PairFiles
from tuchanka.node.postgres.psql import AS_POSTGRES, command
from tuchanka.node.restore import node_state
from tuchanka.node.restore.node_state import KeptInstance, NodeSettings, write_settings
from tuchanka.postgres.config import Timeouts, instance_files
from tuchanka.postgres.jobs import QUERY
from tuchanka.services.archive import service
from tuchanka.services.extensions import CRON
from tuchanka.services.links import derive_link_settings, render_link_files
from tuchanka.services.monitor import has_monitor
from tuchanka.services.node_package import render_program
from tuchanka.services.recorder import render_recorder_files
from tuchanka.services.replicas import render_watch
from tuchanka.services.zabbix.names import jobs_section
from tuchanka.services.zabbix.service import LOOK_PROGRAM, ZabbixAgents
from tuchanka.stacks.common.daemons import render_daemons_files
from tuchanka.stacks.common.monitor_files import JOBS_S, render_monitor_files
from tuchanka.stacks.common.slot_guard import guard_files
from tuchanka.stacks.common.storage import storage_files
from tuchanka.stacks.pacemaker.observe import readiness
from tuchanka.stacks.pacemaker.observe.event_rules import EVENT_RULES
from tuchanka.stacks.pacemaker.observe.nodes import report_script, report_sections
from tuchanka.stacks.pacemaker.render.fencing import fencing_files
from tuchanka.stacks.pacemaker.render.helpers import (
    STANDBYS,
    UNITS,
    fill_template,
    is_told_primary,
    list_poolers,
    needs_failover_quorum,
    render_helper_files,
    slot_name,
)
from tuchanka.stacks.pacemaker.render.pairs import render_pair_files
from tuchanka.stacks.pacemaker.render.rejoin import count_needed_standbys, render_rejoin_files
from tuchanka.stacks.pacemaker.render.role_checks import render_role_check_files
from tuchanka.stacks.pacemaker.render.start_guard import render_start_guard
from tuchanka.stacks.pacemaker.render.withdrawal import render_withdrawal_files
from tuchanka.stacks.pacemaker.timing import qdevice
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.stacks.pacemaker.timing.timeouts import Timing
from tuchanka.topology.links import has_two_networks, list_addresses
from tuchanka.topology.types import Cluster, Topology

COROSYNC_KEY = "/etc/corosync/authkey"
COROSYNC_STATE = "/run/corosync"
DIED = f"{UNITS}/corosync.service.d/died.conf"
QDEVICE_PRIORITY = f"{UNITS}/corosync-qdevice.service.d/realtime.conf"
QNETD_PRIORITY = f"{UNITS}/corosync-qnetd.service.d/realtime.conf"
QNETD_RESTART = f"{UNITS}/corosync-qnetd.service.d/restart.conf"
ALWAYS_RESTART = """\
# The package's unit stays stopped after an error or a plain kill.
[Unit]
StartLimitIntervalSec=0

[Service]
Restart=always
RestartSec=0.5
"""
LINK_MODE = "/etc/corosync/link-mode"
ACTIVE_SINCE_START = "# Corosync has started with link_mode: active. A reload does not change that mode.\n"
WATCHDOG = "/dev/watchdog"
AROUND_POSTGRESQL = """\
# PAF's own agent leaves PostgreSQL inside this unit. A backend that the kernel kills for lack of memory must not stop
# Pacemaker, and journald must not drop the server's lines, nor Pacemaker's with them.
[Service]
OOMPolicy=continue
# systemd takes 0 for "not set", and then applies the limit of journald.conf.
LogRateLimitIntervalSec=1s
LogRateLimitBurst=1000000
"""


def services(cluster: Cluster) -> list[str]:
    """Return the systemd services in the order of their start; sbd comes with corosync."""
    return ["corosync", *(["corosync-qdevice"] if cluster.witness else []), "pacemaker"]


def archive_files(topology: Topology, cluster: Cluster, node: str, timing: Timing) -> dict[str, File]:
    """Return path → the settings file of a node's WAL archiving programs; empty if nothing is archived there.

    With ``gives_permits``, only a primary that tuchanka's resource agent has promoted may archive.
    """
    if topology.archive is None or not service.archived_here(cluster, node):
        return {}
    text = service.programs_conf(
        topology.archive,
        push_s=timing.archive_push_timeout_s,
        fetch_s=timing.archive_fetch_timeout_s,
        gives_permits=not topology.helpers.stock,
    )
    return {SETTINGS: File(text)}


COMMANDS = "/usr/local/bin"
PROGRAM = "/usr/lib/tuchanka/restore"


def has_boot_unit(cluster: Cluster) -> bool:
    """Say whether the nodes need a unit that runs ``restore --on-boot``; an automatic rejoin replaces it."""
    return cluster.start_on_boot and not cluster.heals_itself


def command_files(cluster: Cluster, name: str) -> dict[str, File]:
    """Return path → file of a node's commands ``mon`` and ``restore``, with the latter's program and settings."""
    mon = fill_template("node_mon.sh.j2", cluster=cluster)
    restore = fill_template("node_restore.sh.j2", cluster=cluster, node=cluster.node(name), program=PROGRAM)
    starts = fill_template("on_boot.service.j2", commands=COMMANDS) if has_boot_unit(cluster) else ""
    return {
        **({f"{UNITS}/{ON_BOOT}": File(starts)} if starts else {}),
        f"{COMMANDS}/mon": File(mon, mode=0o755),
        f"{COMMANDS}/restore": File(restore, mode=0o755),
        node_state.SETTINGS: File(write_settings(node_settings(cluster, name))),
    } | render_program("restore")


def node_settings(cluster: Cluster, name: str) -> NodeSettings:
    """Return the settings of the ``restore`` program on the node ``name``: its services, instances and peers."""
    return NodeSettings(
        node=name,
        cluster=cluster.name,
        witness=cluster.witness,
        services=tuple(services(cluster)),
        instances=tuple(
            KeptInstance(
                instance.name,
                instance.postgresql,
                instance.port,
                {other: str(cluster.node(other).address) for other in instance.nodes if other != name},
                instance.home,
                dict(instance.paths.found),
            )
            for instance in cluster.instances
            if name in instance.nodes
        ),
    )


def add_rejoin_settings(settings: NodeSettings, topology: Topology, cluster: Cluster, timing: Timing) -> NodeSettings:
    """Return the ``restore`` settings extended by what a node needs to start at boot, or rejoin automatically.

    ``commit_fence`` fences a lost primary by blocking its commits, so the watchdog's timeout is not waited for.
    """
    instances = tuple(
        replace(
            instance,
            is_archived=topology.archive is not None and cluster.instance(instance.name).archive,
            needed_standbys=count_needed_standbys(cluster.instance(instance.name)) if cluster.heals_itself else None,
            accepts_loss=cluster.instance(instance.name).accept_loss,
        )
        for instance in settings.instances
    )
    if not cluster.heals_itself:
        return replace(settings, instances=instances)
    fenced_ms = noticed_ms(timing) - timing.stonith_watchdog_timeout_ms * cluster.fencing.commit_fence
    return replace(
        settings,
        instances=instances,
        rejoins=True,
        nodes=len(cluster.nodes),
        fenced_s=fenced_ms / 1000,
        has_commit_fence=cluster.fencing.commit_fence,
    )


def quorum_files(topology: Topology, cluster: Cluster, timing: Timing, node: str = "") -> dict[str, File]:
    """Return path → file of Corosync, its quorum device and sbd; with ``node``, also that node's specific files."""
    witness = topology.witness if cluster.witness else None
    connect_ms = qdevice.connect_timeout_ms(timing)
    facts = {"cluster": cluster, "witness": witness, "timing": timing, "connect_ms": connect_ms}
    facts["is_delayed"] = topology.network.has_distance
    facts["links"] = len(list_addresses(cluster.nodes[0]))
    preferred = PairFiles("*").preferred if any(instance.is_pair for instance in cluster.instances) else ""
    corosync = fill_template("corosync.j2", state=COROSYNC_STATE, preferred=preferred, **facts)
    files = {readiness.COROSYNC: File(corosync)}
    folder = f"[Service]\nRuntimeDirectory={COROSYNC_STATE.rpartition('/')[2]}\nRuntimeDirectoryPreserve=yes\n"
    files[f"{UNITS}/corosync.service.d/state.conf"] = File(folder)
    # Its own unit throws away what it says before it has a log, such as the name of a library that is missing.
    files[f"{UNITS}/corosync.service.d/stderr.conf"] = File("[Service]\nStandardError=journal\n")
    files[DIED] = render_died(timing)
    if node:
        files[f"{UNITS}/corosync.service.d/{LATE_ADDRESS}"] = wait_for_address(cluster.node(node).address)
    if node and has_two_networks(cluster):
        files[LINK_MODE] = File(ACTIVE_SINCE_START)
        vips = [str(vip.address) for instance in cluster.instances for vip in instance.vips]
        links = replace(derive_link_settings(topology, node, timing.token_ms / 1000), vips=vips)
        files |= render_link_files(links, ["corosync.service"])
    if topology.helpers.stock:
        files[f"{UNITS}/pacemaker.service.d/around-postgres.conf"] = File(AROUND_POSTGRESQL)
    if witness:
        bounds = {"least_ms": qdevice.HEARTBEAT_LEAST_MS, "most_ms": qdevice.longest_heartbeat_ms(timing)}
        bounds["has_heuristics"] = bool(preferred)
        files[locate_environment(topology.family, "corosync-qdevice")] = File(fill_template("qdevice.j2", **bounds))
        files[QDEVICE_PRIORITY] = File(fill_template("realtime.j2"))
    if cluster.fencing.watchdog:
        has_hardware = topology.environment.has_hardware
        sets = has_hardware or providers.kind(topology.provider).sets_watchdog
        sbd = fill_template(
            "sbd.j2", timing=timing, watchdog=WATCHDOG, sets_watchdog=sets, node=node if has_hardware else ""
        )
        files[locate_environment(topology.family, "sbd")] = File(sbd)
    return files


def render_died(timing: Timing) -> File:
    """Return the drop-in ``DIED``, for a node whose Corosync has died."""
    return File(fill_template("corosync_died.j2", seconds=math.ceil(noticed_ms(timing) / 1000)))


def noticed_ms(timing: Timing) -> int:
    """Return the time from the death of a node's Corosync until the other nodes consider that node fenced."""
    return timing.token_ms + timing.consensus_ms + timing.decision_ms + timing.stonith_watchdog_timeout_ms


def witness_files(topology: Topology) -> dict[str, File]:
    """Return path → file of the quorum device's server. In a lab it shares its processors with the nodes."""
    options = {"least_ms": qdevice.HEARTBEAT_LEAST_MS, "coefficient": qdevice.COEFFICIENT}
    files = {
        locate_environment(topology.family, "corosync-qnetd"): File(fill_template("qnetd.j2", **options)),
        QNETD_RESTART: File(ALWAYS_RESTART),
    }
    if topology.environment.owns_machines:
        files[QNETD_PRIORITY] = File(fill_template("realtime.j2"))
    return files


def look_files(topology: Topology, machine: str) -> dict[str, File]:
    """Return path → the script by which Zabbix's agent reports a machine's state; empty without Zabbix."""
    if not ZabbixAgents().used(topology):
        return {}
    sections = render_service_checks(topology, machine)
    if topology.is_node(machine):
        cluster = topology.cluster_of(machine)
        sections |= report_sections(cluster, machine) | readiness.sections(cluster, machine) | _jobs(cluster, machine)
    return {LOOK_PROGRAM: File(f"#!/bin/sh\n{side_by_side(sections)}\n", mode=0o755)}


def _jobs(cluster: Cluster, node: str) -> dict[str, str]:
    return {
        jobs_section(instance.name): limited(
            JOBS_S, f"{AS_POSTGRES} {shlex.join(argv)} <<'END' || echo unread{QUERY}END"
        )
        for instance in cluster.instances
        if CRON in instance.extensions and node in instance.nodes
        for argv in [command(instance.port, programs=instance.paths.programs)]
    }


def files_of(topology: Topology, machine: str) -> dict[str, File]:
    """Return path → file that Pacemaker's stack needs on a machine, without secrets and the files of all machines.

    The helpers are tuchanka's resource agent and watch daemons; ``helpers.stock`` means plain PAF without them.
    """
    files = look_files(topology, machine)
    if topology.witness is not None and machine == topology.witness.name:
        return files | witness_files(topology)
    if not topology.is_node(machine):
        return files
    cluster = topology.cluster_of(machine)
    if cluster.stack != "pacemaker":
        return files
    timing = timing_of(topology, cluster)
    files |= quorum_files(topology, cluster, timing, machine)
    files |= render_helper_files(cluster, timing, poolers=list_poolers(topology, cluster))
    files |= (
        command_files(cluster, machine)
        | fencing_files(cluster, machine)
        | render_withdrawal_files(cluster, topology.family, timing.watchdog_s)
    )
    files |= archive_files(topology, cluster, machine, timing) | render_pair_files(cluster, machine, timing)
    files |= render_role_check_files(cluster, machine) | render_rejoin_files(cluster, machine)
    files |= render_watch(topology, machine, {"pacemaker.service": "pacemaker.service"})
    if cluster.heals_itself or cluster.start_on_boot:
        settings = add_rejoin_settings(node_settings(cluster, machine), topology, cluster, timing)
        files[node_state.SETTINGS] = File(write_settings(settings))
    files |= render_recorder_files(cluster, machine, EVENT_RULES) | render_start_guard(cluster)
    if has_monitor(topology, machine):
        script = partial(report_script, cluster, machine, thorough=True)
        files |= render_monitor_files(
            topology, machine, "tuchanka.stacks.pacemaker.monitor", script, ["corosync.service"]
        )
    has_helpers = not topology.helpers.stock
    if has_helpers or cluster.replicas or any(instance.failover_slots for instance in cluster.instances):
        sender_timeout_ms = timing.wal_sender_timeout_ms if has_helpers else None
        files |= guard_files(cluster, machine, "pacemaker.service", slot_name, sender_timeout_ms)
    timeouts = Timeouts(
        timing.stop_timeout_s,
        timing.tcp_user_timeout_ms,
        timing.wal_retrieve_retry_interval_ms,
        timing.wal_sender_timeout_ms,
        timing.wal_receiver_timeout_ms,
    )
    for instance in cluster.instances:
        if machine in instance.nodes:
            overrides = PairFiles(instance.name).names if instance.is_pair else ""
            if has_helpers and needs_failover_quorum(instance):
                overrides = STANDBYS.format(instance.name)
            following = FOLLOWING.format(instance.name) if is_told_primary(cluster, instance) else ""
            files |= instance_files(
                *(topology, cluster, instance, machine, timeouts),
                overrides=overrides,
                following=following,
                # With the stock agent, a hung consumer with a long timeout would make a stop fail.
                spares_consumers=has_helpers,
            )
            units = ["pacemaker.service", *([ON_BOOT] if has_boot_unit(cluster) else [])]
            files |= storage_files(topology, instance, units)
    if not has_helpers:
        return files
    device = ["corosync-qdevice.service"] if cluster.witness else []
    return files | render_daemons_files(topology, machine, "pacemaker.service", files, [*device, "sbd.service"])
