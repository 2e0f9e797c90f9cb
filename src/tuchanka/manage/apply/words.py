"""Describes a plan, and the downtime of its steps, for the user. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from tuchanka.cluster.contract.configuration import Consequence, configuration_of
from tuchanka.cluster.deployment.revision import REVISION, Stamp, own_stamp
from tuchanka.manage.apply.planning.model import (
    Difference,
    FormerOwner,
    Origin,
    Plan,
    Takeover,
    find_gravest_consequence,
)
from tuchanka.manage.apply.planning.server import AT_LEAST
from tuchanka.manage.apply.steps.base import Downtime, ShownStep
from tuchanka.postgres.sizing import Sizing
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster, Topology

ORIGINS: Mapping[Origin, str] = {
    "topology": "the topology has changed",
    "version": "written by another version of tuchanka",
    "pending": "only in the running server",
    "first aid": "raised to match the primary",
    "hand": "changed by hand",
    "given": "changed by hand, or in the file that the topology names",
    "unknown": "changed by hand, or by an earlier version",
    "required": "is missing, or not as the topology requires",
    "lost": "lost",
    "removed": "is no longer in the topology",
    "adopted": "differs from the topology",
}
CONSEQUENCES: Mapping[Consequence, str] = {
    "nothing": "needs no restart",
    "reload": "needs a reload",
    "vip": "starts or stops a VIP",
    "service": "needs a reload or restart of its service",
    "qdevice": "needs a restart of the quorum device",
    "maintenance": "needs maintenance mode, which suspends failover",
    "restart": "needs a restart of PostgreSQL",
    "stack": "needs a restart of the stack",
}
RESTARTS: frozenset[Consequence] = frozenset({"restart", "stack"})
PRIMARY_RESTARTS = "write downtime while the primary restarts"


def describe_plan(plan: Plan, topology: Topology) -> Iterator[str]:
    """Yield the lines of a plan; a difference that several machines share is shown once."""
    yield from _describe_versions(plan)
    if plan.keys:
        yield from (topology.source, *(f"    {line}" for line in plan.keys), "")
    for default in plan.new_defaults:
        yield from (f"{default.key}: a new default", f"  {default.consequence}")
        yield from (f"  to keep the old behaviour, set {default.old_line} in {'.'.join(default.path[:-1])}", "")
    if plan.bare:
        whose = "of the cluster " if plan.takeovers or plan.former_owners else ""
        yield from (f"{', '.join(plan.bare)}: nothing {whose}is installed", "")
    yield from (line for owner in plan.former_owners for line in _describe_former_owner(owner))
    yield from (line for takeover in plan.takeovers for line in _describe_takeover(takeover))
    for obstacle in plan.obstacles:
        yield from (f"{obstacle.where}: {obstacle.what}", f"  {obstacle.hint}", "")
    for warning in plan.warnings:
        yield from (f"warning: {warning.where}: {warning.what}", f"  {warning.hint}", "")
    yield from (line for sizing in plan.sizings for line in _describe_sizings(sizing))
    if topology.archive and (plan.new or any(key.startswith("archive") for key in plan.keys)):
        yield from (topology.archive.describe_space(), "")
    for cluster, migration in plan.migrations:
        yield from (f"{cluster}: {migration.title}", f"  a new default; {migration.consequence}", "")
    if plan.unfinished:
        yield from (f"{', '.join(plan.unfinished)}: the update to this version of tuchanka is unfinished", "")
    alike: dict[tuple[str, str, tuple[str, ...]], list[str]] = {}
    for difference in _join_shared_keys(plan.differences, topology):
        of = f" of {difference.instance}" if difference.kind == "setting" else ""
        why = f"{ORIGINS[difference.origin]}; {CONSEQUENCES[difference.consequence]}"
        if difference.kind == "secret" and difference.outdated:
            why = "is new in this version of tuchanka"
        alike.setdefault((difference.subject + of, why, difference.lines), []).append(difference.where)
    for (subject, why, lines), places in alike.items():
        yield from (f"{', '.join(places)}: {subject}", f"  {why}", *(f"    {line}" for line in lines), "")


def _describe_former_owner(owner: FormerOwner) -> Iterator[str]:
    yield f"{owner.machine}: is taken over from another deployment"
    yield f"  {owner.doubt or 'the servers of this topology have replaced all its nodes'}"
    yield "  its services are stopped, and its files are moved aside"
    if owner.archive:
        yield f"  its backups and WAL in {owner.archive} stay as they are"
    yield ""


def _describe_takeover(takeover: Takeover) -> Iterator[str]:
    yield f"{takeover.instance}: takes over the server {takeover.server} on {takeover.node}"
    yield from ("  what stays", *(f"    {line}" for line in takeover.kept))
    yield from ("  what changes with the restart", *(f"    {line}" for line in takeover.changed), "")


def _describe_sizings(sizing: Sizing) -> Iterator[str]:
    if sizing.is_applied:
        yield f"{sizing.instance}: settings for {sizing.basis}"
        yield "  to override a value, add it to the instance's settings"
    else:
        yield f"{sizing.instance}: suggestions for {sizing.basis}"
        yield "  apply does not change these settings; to use a value, add it to the instance's settings"
    for name, value in sizing.settings.items():
        yield f'    {name} = "{value}"' + (f"  # now {sizing.current[name]}" if name in sizing.current else "")
    yield ""


def _describe_versions(plan: Plan) -> Iterator[str]:
    alike: dict[Stamp, list[str]] = {}
    for machine, stamp in plan.stamps.items():
        alike.setdefault(stamp, []).append(machine)
    yield from (f"{', '.join(machines)}: tuchanka {stamp.description}" for stamp, machines in alike.items())
    if any(stamp.revision != REVISION for stamp in alike):
        yield f"  this computer has {own_stamp().description}"
    if alike:
        yield ""


def _join_shared_keys(differences: Sequence[Difference], topology: Topology) -> Iterator[Difference]:
    """Yield the differences, with a cluster's CIB or DCS keys of the same origin merged into one."""
    shared: dict[tuple[str, Origin], list[Difference]] = {}
    for difference in differences:
        if difference.kind == "shared":
            shared.setdefault((difference.where, difference.origin), []).append(difference)
        else:
            yield difference
    for (cluster, _), keys in shared.items():
        yield replace(
            keys[0],
            subject=configuration_of(topology.cluster(cluster)).shared_name,
            consequence=find_gravest_consequence(key.consequence for key in keys),
            lines=tuple(line for key in keys for line in key.lines),
        )


def predict_outages(plan: Plan, steps: Sequence[ShownStep], topology: Topology) -> dict[str, str]:
    """Return cluster → the expected write downtime, for each cluster with differences and a prediction."""
    outages = {}
    for cluster in topology.clusters:
        places = {cluster.name, *(node.name for node in cluster.nodes)}
        if differences := [difference for difference in plan.differences if difference.where in places]:
            cluster_steps = [step for step in steps if step.concerns(cluster)]
            outages[cluster.name] = _describe_outage(plan, differences, cluster_steps, topology, cluster)
    for takeover in plan.takeovers:
        outages[topology.cluster_with_instance(takeover.instance).name] = PRIMARY_RESTARTS
    return {name: outage for name, outage in outages.items() if outage}


def _describe_outage(
    plan: Plan, differences: Sequence[Difference], steps: Sequence[ShownStep], topology: Topology, cluster: Cluster
) -> str:
    """Describe what a cluster's steps, or without steps its differences, will cost its clients; empty if unknown."""
    if steps:
        causes = {cause for step in steps if (cause := step.predict_downtime(plan, cluster))}
    else:
        causes = {*_guess_downtime(plan, differences, cluster)}
    outages = [pause for step in steps for pause in step.list_pauses(cluster)]
    if Downtime.PRIMARY_RESTART in causes:
        switchover = " and for a switchover" if steps and len(causes) > 1 else ""
        return ", and ".join((*outages, PRIMARY_RESTARTS + switchover))
    if causes:
        seconds, twice = configuration_of(cluster).switchover_s(topology, cluster), ", twice" * (len(causes) > 1)
        outages.append(f"write downtime for a switchover (about {seconds} s without load){twice}")
    has_restarts = any(difference.consequence in RESTARTS for difference in differences)
    if has_restarts and any(map(_waits_for_every_standby, cluster.instances)):
        outages.append("commits wait while a synchronous standby restarts")
    if outages:
        return ", and ".join(outages)
    return "no write downtime" if steps or not plan.keys else ""


def _guess_downtime(plan: Plan, differences: Sequence[Difference], cluster: Cluster) -> Iterator[Downtime]:
    """Yield the causes of write downtime that fixing these differences would bring, for a plan that has no steps."""
    for difference in differences:
        is_on_primary = difference.where == plan.primaries.get(difference.instance)
        if is_on_primary and difference.subject in AT_LEAST and difference.direction < 0:
            yield Downtime.PRIMARY_RESTART
        if difference.consequence in RESTARTS and difference.where in {cluster.name, *plan.primaries.values()}:
            yield Downtime.SWITCHOVER


def _waits_for_every_standby(instance: Instance) -> bool:
    """Say whether commits wait while any standby is down. A pair's primary goes on alone."""
    if instance.is_pair or not instance.synchronous:
        return False
    return instance.synchronous.count >= len(instance.nodes) - 1
