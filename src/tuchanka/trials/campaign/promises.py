"""What a topology promises of a trial: the checks to be made, each with the promise in words. Pure."""

from collections.abc import Collection, Mapping
from types import MappingProxyType

from tuchanka.measure.analysis.checks.catalogue import EXAMINERS
from tuchanka.postgres.config import standbys_in_order
from tuchanka.postgres.effective import Guarantee, given_up
from tuchanka.topology.instance import Instance
from tuchanka.topology.traits import NAMES, traits_of
from tuchanka.topology.types import Cluster
from tuchanka.trials.faults.fault import Fault

NONE: Mapping[str, str] = MappingProxyType({})
BY_NAME = {one.name: one.promise for one in EXAMINERS}
CHECKED_BY: Mapping[Guarantee, tuple[str, ...]] = MappingProxyType(
    {
        "durable": ("commits", "one history", "retries", "commits in place", "reads stay"),
        "replicated": ("commits", "one history", "retries"),
        "undamaged": ("rows", "checksums"),
    }
)
"""Guarantee → the checks that can't be promised without it."""
OF_ONE_STACK = frozenset(check for name in NAMES for check in traits_of(name).own_checks)
OF_STOPPED_PRIMARY = frozenset({"one primary", "margin", "fencing"})
"""These check that the old primary stops before its successor starts, which the commit fence does not promise."""
OF_CLUSTER = frozenset(one.name for one in EXAMINERS if one.about == "cluster")


def promises(
    cluster: Cluster,
    instance: Instance,
    fault: Fault,
    *,
    broken: Collection[str],
    primary: str | None,
    services: Mapping[str, str] = NONE,
) -> dict[str, str]:
    """Return check name → the guarantee, as a sentence, that a trial of this fault on the instance must verify.

    ``broken`` are the machines that the fault hits, and ``primary`` is the primary's node. ``services`` are further
    checks, such as the archive's. Checks that the fault exempts are left out, as are those that the instance's
    settings make impossible, whether or not the user has accepted that.
    """
    checks = {check.name: check.promise for check in EXAMINERS if check.always} | {"alarms": BY_NAME["alarms"]}
    if not cluster.fencing.watchdog:
        checks.pop("watchdog", None)  # devices alone: no watchdog is asked for
    foreign = OF_ONE_STACK.difference(cluster.traits.own_checks)
    checks = {name: promise for name, promise in checks.items() if name not in foreign}
    if len(instance.nodes) < 3:
        checks.pop("most advanced", None)  # one standby is no choice
    if why := keeps_commits(cluster, instance, fault, broken=broken, primary=primary):
        checks["commits"] = f"no acknowledged commit is lost: {why}"
        if instance.is_pair and primary and "commits" not in fault.exempt:
            checks["one history"] = BY_NAME["one history"]
        if instance.synchronous and "commits" not in fault.exempt:
            checks["retries"] = BY_NAME["retries"]
    replaces_data = fault.name == "upgrade" or bool({"point in time", "lost log"}.intersection(fault.promises))
    if instance.failover_slots and not replaces_data:
        checks["changes"] = BY_NAME["changes"]
    if cluster.fencing.commit_fence:
        checks = {name: promise for name, promise in checks.items() if name not in OF_STOPPED_PRIMARY}
    if not all(can_check_vips(cluster, sibling) for sibling in cluster.instances):
        checks.pop("VIPs", None)
    if instance.standby_vips:
        checks["reads in order"] = BY_NAME["reads in order"]
        if why := keeps_reads(instance, fault, broken=broken, primary=primary):
            checks["reads stay"] = f"{BY_NAME['reads stay']}: {why}"
    if fault.scope == "service":
        checks["unhindered"] = BY_NAME["unhindered"]
    unattended = ("unattended",) if must_heal_itself(cluster, fault) else ()
    checks |= {name: BY_NAME[name] for name in (*fault.promises, *unattended)}
    checks |= services
    waived = not_promised(cluster, instance).union(fault.exempt)
    return {
        name: checks[name] for name in dict.fromkeys((*BY_NAME, *services)) if name in checks and name not in waived
    }


def can_check_vips(cluster: Cluster, instance: Instance) -> bool:
    """Say whether the heartbeat watches all VIPs of the instance, and none may answer on two nodes.

    It does not watch the primary's VIP beside proxies. The commit fence protects only the proxies' VIP.
    """
    if cluster.fencing.commit_fence and instance.server_vips:
        return False
    if instance.proxy:
        return instance.proxy_vip is not None and not instance.has_vip
    return instance.has_vip


def must_heal_itself(cluster: Cluster, fault: Fault) -> bool:
    """Say whether the cluster must recover from the fault without a repair command.

    Under Pacemaker, a node with asynchronous commits doesn't rejoin by itself, unless their loss is accepted.
    """
    if not cluster.heals_itself or fault.needs_command:
        return False
    may_discard = all(instance.synchronous or instance.accept_loss for instance in cluster.instances)
    return may_discard or cluster.traits.always_starts_on_boot


def not_promised(cluster: Cluster, instance: Instance) -> frozenset[str]:
    """Return the names of the checks that a fault test skips, because PostgreSQL settings forfeit their guarantee.

    A check that covers the whole cluster is skipped if any instance of the cluster forfeits it.
    """
    others = (_without(sibling) & OF_CLUSTER for sibling in cluster.instances if sibling.name != instance.name)
    return _without(instance).union(*others)


def _without(instance: Instance) -> frozenset[str]:
    """Return the names of the checks whose guarantee, such as durability, the instance's own settings forfeit."""
    guarantees = given_up(instance)
    if instance.synchronous is None:
        guarantees -= {"replicated"}  # nothing was promised of it
    return frozenset(check for guarantee in guarantees for check in CHECKED_BY[guarantee])


def keeps_commits(
    cluster: Cluster, instance: Instance, fault: Fault, *, broken: Collection[str], primary: str | None
) -> str:
    """Return why every acknowledged commit must outlive the fault; empty where it need not.

    ``broken`` are the machines that the fault hits. ``fault.gives_up`` says which copies are lost: those on its
    "target", the side that loses the quorum, a standby and the primary "in turn", or any in a planned operation ("in
    order").
    """
    nodes = set(instance.nodes)
    if instance.synchronous is None or primary is None:
        if fault.gives_up == "in order":
            return "a planned operation waits until the standbys have received all WAL"
        if primary is not None and primary not in broken and fault.gives_up == "target":
            return "the fault does not affect the primary"
        return ""
    if instance.is_pair:
        return "commits wait for the standby as long as that standby can be promoted"
    if nodes <= set(broken) or primary not in broken:
        return "commits are synchronous, and a node that has these commits survives"
    others = [node.name for node in standbys_in_order(cluster, instance, primary)]
    count = instance.synchronous.count
    if fault.gives_up == "in turn":
        # One after the other: by then the next standby in the list has been asked.
        safe = any(node not in broken for node in others)
    elif instance.synchronous.method == "FIRST":
        safe = any(node not in broken for node in others[:count])
    else:
        safe = sum(1 for node in others if node in broken) < count
    return f"commits are synchronous, and wait for {count} of {', '.join(others)}" if safe else ""


def keeps_reads(instance: Instance, fault: Fault, *, broken: Collection[str], primary: str | None) -> str:
    """Return why every row that was read through a standby VIP must outlive the fault; empty where it need not.

    A standby shows what it has replayed, whether or not the commit was acknowledged: also where commits are
    synchronous, because another standby confirms. So the row stays where the primary that wrote it does, or where
    all of its standbys survive the primary, of which the most advanced is promoted.
    """
    if fault.gives_up in {"by vote", "in turn"}:
        return ""  # it is the votes that decide who goes on, or there is a second blow
    if fault.gives_up == "in order":
        return "a planned operation waits until the standbys have received all WAL"
    if primary is None:
        return ""
    hit = set(instance.nodes).intersection(broken)
    if primary not in hit:
        return "the fault does not affect the primary"
    return "its standbys survive, and the most advanced is promoted" if hit == {primary} else ""
