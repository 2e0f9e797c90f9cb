"""Setting up, starting and stopping a cluster, and waiting until it is healthy.

Patroni and etcd are enabled on boot as their packages have it, from the first start on: a node that comes back joins
by itself. A cluster that is stopped stays so.
"""

import re
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Literal

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, DeploymentError, MachineError
from tuchanka.base.runner import Completed
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.archive.copies import abandon_recoveries
from tuchanka.cluster.deployment.asking import collect_reports, reread_reports, run_probes, why_silent
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.progress import Note, Progress
from tuchanka.cluster.deployment.servers import Bare
from tuchanka.cluster.health import list_problems
from tuchanka.machines.base import Node, Power, make_ready
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.trial_start import NOT_THE_DATA
from tuchanka.node.postgres.work_state import Measurement
from tuchanka.stacks.common import copies
from tuchanka.stacks.common import instance as instances
from tuchanka.stacks.common.server_progress import wait_for_state
from tuchanka.stacks.patroni.etcd import go_on_alone, make_room
from tuchanka.stacks.patroni.names import (
    AS_ETCD_CLIENT,
    ETCD,
    ETCD_CONFIG,
    ETCD_DATA,
    PEER_PORT,
    SECRETS,
    InstanceNames,
    instances_on,
    members,
    peers,
    units,
)
from tuchanka.stacks.patroni.reports import NodeReport, find_incomplete, join_reports, read_report, report_script
from tuchanka.stacks.patroni.state import PatroniState
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_client_address
from tuchanka.topology.types import Cluster

REPORT_S = 8.0
START_S = 90.0
STOP_S = 300.0
HEALTHY_S = 120.0
COMMAND_S = 180.0
FOLLOWS = frozenset({"startup", "catchup", "streaming", "backup"})
"""What pg_stat_replication says of a standby that gets its WAL."""
CURED = frozenset({"not-streaming", "stopped", "data"})
NOT_CURED = frozenset({"configuration", "library", "room", "file", "settings"})
"""The codes of the findings that a new copy takes away, and those that it doesn't."""
REFUSED = re.compile(r"^(?:Failed: |\w+ failed, details: (?:\d+, )?)(.*)", re.MULTILINE)
# The passwords are the service's; what changes something needs the one for the REST API.
PATRONICTL = f'set -a; . {SECRETS}; config=$1; shift; exec patronictl -c "$config" "$@"'
# An adopted Patroni may have its passwords in its environment, and patronictl beside itself.
# The first argument is its unit.
ADOPTED_PATRONICTL = r"""
pid=$(systemctl show --property=MainPID "$1" | cut -d= -f2); config=$2; shift 2
while IFS= read -rd '' word; do case $word in PATRONI_*) export "$word";; esac; done < "/proc/$pid/environ"
while IFS= read -rd '' word; do case $word in */patroni) PATH=${word%/*}:$PATH;; esac; done < "/proc/$pid/cmdline"
exec patronictl -c "$config" "$@"
"""
# One that never started has no name yet: the last run was killed. The last line is whom the new member has to know;
# no member can be asked for that at the end, as etcd may have no quorum until it starts.
NEW_MEMBER = """
known=$(etcdctl member list)
old=$(echo "$known" | awk -F ', ' -v name="$1" -v peer="$2" \\
    '$2 != "unstarted" && ($3 == name || $4 == peer) { print $1 }')
for one in $old; do etcdctl member remove "$one"; done
echo "$known" | grep -qF "unstarted, , $2," || etcdctl member add "$1" --peer-urls="$2"
echo "$known" | awk -F ', ' -v name="$1" -v peer="$2" \\
    '$3 != name && $4 != peer { printf "%s=%s,", $3 ? $3 : $1, $4 } END { print name "=" peer }'
"""
# What a member without data goes by: "new" together with all others, "existing" as the new member of others. Once it
# has data it is "new" again: so an etcd that loses it doesn't come back as the member that it was, without its word.
BEGINS = """
sed -i -e "s|^ETCD_INITIAL_CLUSTER=.*|ETCD_INITIAL_CLUSTER=\\"$2\\"|" \
    -e "s|^ETCD_INITIAL_CLUSTER_STATE=.*|ETCD_INITIAL_CLUSTER_STATE=\\"$3\\"|" "$1"
"""
# Arguments: an address or a network of the node, and files of vip-manager.
CARD = """
card=$(ip -4 -oneline address show to "$1" | { read -r _ name _ && echo "$name"; })
shift
for file; do echo "VIP_INTERFACE=\\"$card\\"" >> "$file"; sync "$file"; done
"""
RELEASE = """
for address; do
    ip -4 -oneline address show to "$address" |
        while read -r _ card _ own _; do ip address del "$own" dev "$card"; done
done
"""


async def name_card(deployment: Deployment, node: Node) -> None:
    """Append the interface with the node's client address to each vip-manager configuration on the node."""
    cluster = deployment.topology.cluster_of(node.name)
    files = [InstanceNames(instance).vip_config for instance in instances_on(cluster, node.name) if instance.has_vip]
    await node.run(["sh", "-ec", CARD, "card", str(find_client_address(cluster.node(node.name))), *files])


async def setup(deployment: Lab | Bare, cluster: Cluster) -> None:
    """Power the nodes on, and create all copies of all instances, ready for Patroni to take them over."""
    await together(*map(make_ready, deployment.nodes(cluster)))
    await together(*(instances.setup(deployment, instance) for instance in cluster.instances))


async def observe(deployment: Deployment, cluster: Cluster, *, thorough: bool = False) -> PatroniState:
    """Look at every node of the cluster at once and join what they show.

    ``thorough``: find out as well whether each copy would take over, which costs the nodes some time.
    """
    read = partial(_ask, deployment, cluster, thorough=thorough)
    judge = partial(find_incomplete, deployment.topology, cluster)
    reports = await collect_reports(deployment.nodes(cluster), read, judge, timeout=REPORT_S)
    overtaken = copies.find_overtaken_primaries({node: report.answers for node, report in reports.items()})
    reports |= await reread_reports(deployment.nodes(cluster), read, overtaken)
    return join_reports(deployment.topology, cluster, reports)


async def _ask(
    deployment: Deployment, cluster: Cluster, machine: Node, stretch: int, *, thorough: bool
) -> NodeReport:
    """Probe a node, and return its report, which may only say that it is off or does not answer.

    ``stretch`` multiplies the timeouts; ``thorough`` also checks whether its copies could take over.
    """
    try:
        power = await machine.power_state() if isinstance(machine, Power) else "on"
        if power == "off":
            return NodeReport(power)
        render = partial(report_script, deployment.topology, cluster, machine.name, thorough=thorough)
        done = await run_probes(machine, render, stretch, timeout=REPORT_S)
    except (MachineError, DeadlineExceeded) as error:
        return NodeReport("on", silent=True, why_silent=why_silent(machine, error))
    return read_report(done.stdout, power)


async def start(deployment: Deployment, cluster: Cluster, note: Note = lambda _: None) -> None:
    """Switch the machines on and start everything on all of them; safe to repeat."""
    await start_etcd(deployment, cluster, note)
    for node in cluster.nodes:
        await abandon_recoveries(deployment, cluster, node.name, note)
    await together(*(enable(node, _without_etcd(deployment, node.name)) for node in deployment.nodes(cluster)))


async def start_etcd(deployment: Deployment, cluster: Cluster, note: Note = lambda _: None) -> None:
    """Switch the machines on and start etcd, until it takes writes; members without their data are replaced.

    Raises:
        DeploymentError: too few members start for a quorum; nothing was replaced.
    """
    await together(*map(make_ready, deployment.machines_of((cluster,))))
    voters = [deployment.machine(member.name) for member in members(deployment.topology, cluster)]
    having, quorum = await _with_data(deployment, cluster, voters), len(voters) // 2 + 1
    if 0 < len(having) < quorum:
        note("etcd has lost most of its members: forcing a new cluster from one member")
        having, quorum = [await go_on_alone(having)], 1
    # etcd says that it is up when it has a quorum, so all members start at once.
    starting = having or voters
    outcomes = list(zip(starting, await together(*map(_start_member, starting)), strict=True))
    up = [member for member, outcome in outcomes if outcome == "running"]
    if len(up) < quorum:
        what = f"etcd starts on {' and '.join(member.name for member in up) or 'no machine'}, which is no quorum"
        hint = "run 'journalctl -u etcd' on the other members to find the cause"
        raise DeploymentError(what, where=cluster.name, hint=hint, code="no-etcd-quorum")
    for member, outcome in outcomes:
        _refuse_slow_member(member, outcome)
    for node in voters:
        if node not in up:
            await replace_member(deployment, cluster, up[0], node)
    await _free_etcd_space(deployment, cluster, up[0], note)


async def _free_etcd_space(deployment: Deployment, cluster: Cluster, by: Node, note: Note) -> None:
    """If etcd is at or near its quota, free space through the member ``by``, and wait until it has enough."""

    async def has_room() -> bool:
        return not (await observe(deployment, cluster)).full

    if not await has_room():
        await make_room(deployment, cluster, by, note)
        hint = "run 'tuchanka status' for details"
        await wait_until(has_room, deadline_s=START_S, what="free space in etcd", hint=hint)


async def _start_member(node: Node) -> Literal["running", "failed", "slow"]:
    """Start an etcd member; return "failed" if it exits, as with corrupt data, or "slow" after a timeout."""
    try:
        await enable(node, [ETCD])
    except DeadlineExceeded:
        return "slow"
    except CommandFailed:
        result = await node.run(["systemctl", "show", "--value", "--property=Result", ETCD])
        return "slow" if result.stdout.strip() == "timeout" else "failed"
    return "running"


def _refuse_slow_member(node: Node, outcome: str) -> None:
    """Raise ``DeploymentError`` for a member whose start has timed out, which is no reason to delete its data."""
    if outcome == "slow":
        hint = "run 'journalctl -u etcd' there to find the cause, then repeat the command"
        raise DeploymentError("etcd did not start in time", where=node.name, hint=hint)


async def enable(node: Node, names: Iterable[str]) -> None:
    """Start units that still don't run, also those that have failed, and have them start on boot."""
    script = 'systemctl reset-failed "$@" 2>/dev/null; exec systemctl enable --quiet --now "$@"'
    await node.run(["env", "SYSTEMCTL_SKIP_SYSV=1", "sh", "-c", script, "start", *names], timeout=START_S)


def _without_etcd(deployment: Deployment, name: str) -> list[str]:
    return [unit for unit in units(deployment.topology, name) if unit != ETCD]


async def replace_member(deployment: Deployment, cluster: Cluster, by: Node, node: Node) -> None:
    """Delete the data of the node's etcd member, and add it to etcd as a new member, through the member ``by``.

    Source: etcd, "Runtime reconfiguration": replace a failed machine.
    """
    url = f"{await _peer_scheme(node)}://{deployment.topology.machine(node.name).address}:{PEER_PORT}"
    await node.run(["systemctl", "stop", ETCD], timeout=STOP_S)
    await node.run(["rm", "-rf", f"{ETCD_DATA}/member"])
    # A new disk belongs to root.
    await node.run(["install", "-d", "-m", "700", "-o", "etcd", "-g", "etcd", str(Path(ETCD_DATA).parent), ETCD_DATA])
    add = ["sh", "-ec", AS_ETCD_CLIENT + NEW_MEMBER, "member", node.name, url]
    added = await change_members(by, add, "etcdctl member add")
    await node.run(["sh", "-ec", BEGINS, "begins", ETCD_CONFIG, added.stdout.splitlines()[-1], "existing"])
    await enable(node, [ETCD])
    await _begin_together(deployment, cluster, node)


async def change_members(by: Node, argv: Sequence[str], what: str) -> Completed:
    """Run an etcdctl membership command on ``by``, retrying while etcd refuses it as "unhealthy cluster"."""

    async def accepted() -> Completed | None:
        done = await by.run(argv, timeout=START_S, check=False)
        if done.status and "unhealthy cluster" not in done.stderr:
            raise CommandFailed(by.name, what, done.status, done.stderr)
        return None if done.status else done

    return await wait_until(accepted, deadline_s=START_S, interval_s=1, what=what)


async def _peer_scheme(node: Node) -> str:
    plain = await node.run(["grep", "-q", "^ETCD_LISTEN_PEER_URLS=.http:", ETCD_CONFIG], check=False)
    return "https" if plain.status else "http"


async def _begin_together(deployment: Deployment, cluster: Cluster, node: Node) -> None:
    """Reset a member's ``ETCD_INITIAL_CLUSTER`` to all configured members, and its initial state to "new"."""
    every = peers(members(deployment.topology, cluster), await _peer_scheme(node))
    await node.run(["sh", "-ec", BEGINS, "begins", ETCD_CONFIG, every, "new"])


async def _with_data(deployment: Deployment, cluster: Cluster, voters: Sequence[Node]) -> list[Node]:
    """Return the etcd members that have data, after resetting the bootstrap settings of all ``voters``.

    If no node has data, because all were recreated or rolled back, the witness's data is deleted too, and none is
    returned.
    """
    node_names = {node.name for node in cluster.nodes}
    with_data = [member for member, has in zip(voters, await together(*map(_has_data, voters)), strict=True) if has]
    await together(*(_begin_together(deployment, cluster, member) for member in voters))
    if any(member.name in node_names for member in with_data):
        return with_data
    for member in voters:
        await member.run(["systemctl", "stop", "etcd"], timeout=STOP_S)
        await member.run(["rm", "-rf", ETCD_DATA])
    return []


async def _has_data(node: Node) -> bool:
    """Say whether an etcd member has WAL files; a refused start leaves a store without them."""
    return (await node.run(["sh", "-c", f"ls {ETCD_DATA}/member/wal/*.wal"], check=False)).status == 0


async def start_on(deployment: Deployment, node: str) -> None:
    """Enable and start all units of the stack on one node, which must be powered on."""
    await enable(deployment.machine(node), units(deployment.topology, node))


async def stop(deployment: Deployment, cluster: Cluster, on: Sequence[Node], *, etcd: bool = True) -> None:
    """Stop and disable the instances on the nodes ``on``; with ``etcd``, then also their etcd members."""
    await stop_instances(deployment, cluster, cluster.instances, on)
    voters = {member.name for member in members(deployment.topology, cluster)} if etcd else set()
    await together(*(_disable(node, [ETCD]) for node in on if node.name in voters))


async def stop_instances(
    deployment: Deployment, cluster: Cluster, instances: Sequence[Instance], on: Sequence[Node]
) -> None:
    """Stop instances, the standbys first: none of them may take over from a primary that stops."""
    state = await observe(deployment, cluster)

    def is_primary(instance: Instance, node: Node) -> bool:
        copy = state.instance(instance.name).copy(node.name)
        return copy is not None and (copy.role == "primary" or copy.may_be_primary)

    async def on_machine(node: Node, *, primaries: bool) -> None:
        here = [instance for instance in instances if node.name in instance.nodes]
        await stop_copies(node, [instance for instance in here if is_primary(instance, node) == primaries])

    for primaries in (False, True):
        await together(*(on_machine(node, primaries=primaries) for node in on))


async def stop_copies(node: Node, chosen: Sequence[Instance]) -> None:
    """Stop and disable these instances' Patroni and vip-manager on a node, stop their servers, and drop the VIPs."""
    if not chosen:
        return
    await _disable(node, [unit for name in map(InstanceNames, chosen) for unit in (name.patroni, *name.vip_units)])
    for instance in chosen:
        if await pg_ctl.port(node, instance.paths) is not None:  # it has outlived a Patroni that was killed
            await pg_ctl.stop(node, instance.paths)
    # vip-manager leaves it where it is.
    await node.run(
        ["sh", "-ec", RELEASE, "release", *(str(vip.address) for stopped in chosen for vip in stopped.vips)]
    )


async def _disable(node: Node, names: Iterable[str]) -> None:
    await node.run(
        ["env", "SYSTEMCTL_SKIP_SYSV=1", "systemctl", "disable", "--quiet", "--now", *names], timeout=STOP_S
    )


async def bring_up(deployment: Deployment, cluster: Cluster, progress: Progress) -> None:
    """Switch everything on, start what doesn't run, and wait until Patroni has repaired the rest."""
    if not list_problems(await observe(deployment, cluster), cluster):
        return
    with progress.step("start", cluster.name) as note:
        await start(deployment, cluster, note)
    with progress.step("healthy", cluster.name) as note:
        await repair(deployment, cluster, note)


async def restore(deployment: Deployment, cluster: Cluster, node: str, progress: Progress) -> None:
    """Power a node on, start its units, and wait until its copies stream, or raise ``DeadlineExceeded``."""
    machine = deployment.machine(node)
    with progress.step("start", node) as note:
        await make_ready(machine)
        await _rejoin_etcd(deployment, cluster, machine, note)
        await abandon_recoveries(deployment, cluster, node, note)
        await start_on(deployment, node)
    with progress.step("restore", node) as note:
        await repair(deployment, cluster, note, node)


async def _rejoin_etcd(deployment: Deployment, cluster: Cluster, node: Node, note: Note) -> None:
    """Start the node's etcd (as a new member if its data is bad), or all of etcd if it has no quorum, or raise."""
    voters = [deployment.machine(member.name) for member in members(deployment.topology, cluster)]
    state = await observe(deployment, cluster)
    away = [member.name for member in voters if isinstance(member, Power) and await member.power_state() == "off"]
    if 2 * len(away) >= len(voters):
        what = f"etcd has no quorum without {' and '.join(away)}, so Patroni could not start a primary"
        hint = f"run 'tuchanka up {cluster.name}' to start those machines"
        raise DeploymentError(what, where=cluster.name, hint=hint, code="no-etcd-quorum")
    if not state.quorum.quorate and not away:
        await start_etcd(deployment, cluster, note)
        return
    others = [member for member in voters if member.name not in {node.name, *state.absent, *away}]
    if node.name in {member.name for member in voters}:
        outcome = await _start_member(node) if await _has_data(node) else "failed"
        _refuse_slow_member(node, outcome)
        if outcome == "failed" and state.quorum.quorate and 2 * len(others) > len(voters):
            await replace_member(deployment, cluster, others[0], node)
    # A new member's database may be larger than the others', and exceed etcd's quota.
    if state.quorum.quorate and others:
        await _free_etcd_space(deployment, cluster, others[0], note)


async def repair(deployment: Deployment, cluster: Cluster, note: Note, node: str | None = None) -> PatroniState:
    """Return the state once the cluster, or only ``node``, is healthy; keep waiting while a standby makes progress.

    vip-manager is restarted where it wrongly holds a VIP. Standbys that only a new base backup can repair are
    reinitialized, once; a further timeout raises ``DeadlineExceeded``.
    """
    before, copied = await observe(deployment, cluster), False
    await _give_up_addresses(deployment, cluster, before)
    while True:
        try:
            return await wait_healthy(deployment, cluster, note=note, node=node)
        except DeadlineExceeded:
            after = await observe(deployment, cluster, thorough=True)
            if not nearer(before, after):
                if copied or not await _copy_anew(deployment, cluster, after, note, node):
                    raise
                copied = True
            before = after


async def _give_up_addresses(deployment: Deployment, cluster: Cluster, state: PatroniState) -> None:
    """Restart vip-manager on each node that holds a VIP without the primary: it may have missed the change."""
    for vip in state.vips:
        primary = state.instance(vip.instance).primary
        unit = InstanceNames(cluster.instance(vip.instance)).vip_manager
        for name in vip.nodes if primary else ():
            if name != primary:
                await deployment.machine(name).run(["systemctl", "try-restart", unit], timeout=STOP_S)


def nearer(before: PatroniState, now: PatroniState) -> bool:
    """Say whether a standby that isn't streaming has made progress between two states, by lag or WAL. Pure."""
    return any(
        max(copy.lag_bytes, 0) < (old_copy.lag_bytes or 0)
        if copy.lag_bytes is not None and old_copy.lag_bytes is not None
        else copy.received not in {None, old_copy.received}
        for old_instance, instance in zip(before.instances, now.instances, strict=True)
        for old_copy, copy in zip(old_instance.copies, instance.copies, strict=True)
        if copy.role != "primary" and copy.state != "streaming"
    )


def hopeless(state: PatroniState, node: str | None) -> list[tuple[str, str]]:
    """Return (instance, node) of each standby, on ``node`` if given, that only a new base backup can repair. Pure.

    Its findings (``found``) show bad data, or WAL that the primary has deleted. A standby that a setting keeps from
    starting is left out, since a base backup would not help.
    """
    return [
        (instance.name, copy.node)
        for instance in state.instances
        for copy in instance.copies
        if instance.primary not in {None, copy.node}
        and node in {None, copy.node}
        and state.node(copy.node).online
        and copy.state not in FOLLOWS
        and not instance.is_streaming_unknown(copy)
        and (instance.name, copy.node) not in state.copying
        and any(reason.code in CURED for reason in copy.found)
        and not any(reason.code in NOT_CURED or NOT_THE_DATA.search(reason.quote) for reason in copy.found)
    ]


async def _copy_anew(
    deployment: Deployment, cluster: Cluster, state: PatroniState, note: Note, node: str | None
) -> bool:
    standbys = hopeless(state, node)
    for name, where in standbys:
        note(f"reinitializing {name} on {where}")
        await patronictl(deployment.machine(where), cluster.instance(name), "reinit", where, "--force")
    return bool(standbys)


async def patronictl(by: Node, instance: Instance, command: str, *words: str, timeout: float = COMMAND_S) -> str:
    """Run ``patronictl COMMAND SCOPE WORDS`` for the instance on the node ``by``, and return its output.

    patronictl exits with 0 even if Patroni refuses, so the output is checked: a refusal raises ``DeploymentError``
    with Patroni's reason. Any other failure raises ``CommandFailed``.
    """
    names = InstanceNames(instance)
    shell = ["sh", "-c", PATRONICTL, "patronictl"]
    if instance.found:
        shell = ["bash", "-c", ADOPTED_PATRONICTL, "patronictl", names.patroni]
    argv = [*shell, names.config, command, names.scope, *words]
    output = (await by.run(argv, user="postgres" if instance.found else None, timeout=timeout)).stdout
    if refused := REFUSED.search(output):
        what = f"Patroni refused the {command}: {refused[1]}"
        hint = f"run 'tuchanka logs {by.name}' to find the cause"
        raise DeploymentError(what, where=instance.name, hint=hint, code="patroni-refused")
    return output


async def wait_healthy(
    deployment: Deployment, cluster: Cluster, note: Note = lambda _: None, *, node: str | None = None
) -> PatroniState:
    """Return the state once the cluster, or just ``node``, is healthy; ``note`` is told what is still missing."""

    def list_missing(state: PatroniState) -> Sequence[str]:
        lacks = [problem.text for problem in list_problems(state, cluster)] if node is None else missing(state, node)
        work = [work for observed in state.nodes if node in {None, observed.name} for work in observed.work]
        note(Measurement(work[0]) if work else lacks[0] if lacks else "")
        return lacks

    what = f"a healthy {cluster.name}" if node is None else f"the return of {node}"
    return await wait_for_state(
        deployment, cluster, observe, list_missing, what=what, deadline_s=HEALTHY_S, interval_s=0.5
    )


def missing(state: PatroniState, node: str) -> tuple[str, ...]:
    """Return why a node is not healthy yet: it is offline, or a standby on it doesn't stream; else empty. Pure."""
    if not state.node(node).online:
        return (f"{node} is not online",)
    return tuple(
        f"{instance.name} " + (copy.stopped if copy.role == "stopped" else f"is {copy.state or 'not streaming'}")
        for instance in state.instances
        for copy in instance.copies
        if copy.node == node and copy.role != "primary" and (copy.role == "stopped" or copy.state != "streaming")
    )
