"""Whether writes work and commits are protected, according to the nodes that answer."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from tuchanka.cluster.incidents.news import CopyNews, News
from tuchanka.topology.instance import Instance


@dataclass(frozen=True, slots=True)
class Service:
    """``is_whole``: writes work and every standby streams; ``None`` if only a standby vouches for the primary."""

    summary: str
    has_writes: bool = False
    is_whole: bool | None = False


def judge_service(
    instances: Iterable[Instance], node: str, news: Mapping[str, News], *, may_be_busy: bool = True
) -> Service:
    """Return whether all instances accept writes and have all standbys, with their summaries, the worst first.

    ``news`` maps each node that answers ``node`` to its monitor's status. With ``may_be_busy``, a streaming standby
    counts as evidence that a silent primary works.
    """
    services = [
        _judge_instance(
            instance,
            node,
            {name: status.copies[instance.name] for name, status in news.items() if instance.name in status.copies},
            may_be_busy=may_be_busy,
        )
        for instance in instances
    ]
    services.sort(key=lambda service: (service.has_writes, service.is_whole is not False, bool(service.is_whole)))
    worst = services[0] if services else Service("", has_writes=True, is_whole=True)
    return Service("; ".join(service.summary for service in services), worst.has_writes, worst.is_whole)


def _judge_instance(instance: Instance, node: str, copies: Mapping[str, CopyNews], *, may_be_busy: bool) -> Service:
    """Return whether the instance accepts writes and has all standbys, with a summary, as seen from ``node``.

    ``copies`` maps each answering node to its server's status. With ``may_be_busy``, a streaming standby counts as
    evidence that a silent primary works.
    """
    writes = f"writes to {instance.name}"
    primaries = [name for name, copy in copies.items() if copy.role == "primary"]
    if len(primaries) > 1:
        return Service(f"{writes} go to TWO primaries, {' and '.join(primaries)}, so commits are NOT protected")
    if primaries:
        return _judge_primary(instance, primaries[0], copies)
    unknown = " and ".join(name for name in instance.nodes if name not in copies or copies[name].role == "unknown")
    if not unknown:
        return Service(f"{writes} are DOWN: no node has a primary")
    if may_be_busy and any(copy.streams for copy in copies.values()):
        summary = f"{writes} seem to work and a standby streams, but {unknown} does not report"
        return Service(summary, has_writes=True, is_whole=None)
    return Service(f"{writes} are DOWN as far as {node} can tell: it finds no primary, and {unknown} does not answer")


def _judge_primary(instance: Instance, node: str, copies: Mapping[str, CopyNews]) -> Service:
    """Return whether the only primary, on ``node``, accepts writes and has all standbys, with a summary.

    ``copies`` maps each answering node to its server's status.
    """
    writes, primary = f"writes to {instance.name}", copies[node]
    missing = [name for name in instance.nodes if name != node and name not in primary.standbys]
    if primary.is_blocked:
        return Service(f"{writes} are DOWN: commits on {node} wait for a synchronous standby")
    if not primary.has_clients:
        return Service(f"{writes} are DOWN: {node} has lost the client network")
    reached = [copy.reaches_vip for copy in copies.values() if copy.streams]
    if not primary.has_vip or (reached and not any(reached)):
        return Service(f"{writes} are DOWN: the VIP {instance.primary_vip.address} does not lead to {node}")
    lack = f" ({' and '.join(missing)} does not stream)" if missing else ""
    if primary.is_synchronous:
        protection = "and commits are protected"
    elif instance.synchronous or len(missing) == len(instance.nodes) - 1:
        protection = "but commits are NOT protected"
    else:
        protection = "and commits are replicated asynchronously"
    is_whole = not missing and (primary.is_synchronous or not instance.synchronous)
    return Service(f"{writes} work on {node}, {protection}{lack}", has_writes=True, is_whole=is_whole)


def list_lost_copies(instance: Instance, news: Mapping[str, News]) -> list[str]:
    """Return the nodes whose copy is neither a primary with its VIP nor a streaming standby.

    Without a primary, any running standby counts as working. ``news`` maps each answering node to its monitor's
    status.
    """
    copies = {node: status.copies[instance.name] for node, status in news.items() if instance.name in status.copies}
    primaries = {node: copy for node, copy in copies.items() if copy.role == "primary"}
    working = {node for node, copy in copies.items() if copy.streams or (copy.role == "standby" and not primaries)}
    working.update(node for node, copy in primaries.items() if copy.has_vip)
    working.update(node for copy in primaries.values() for node in copy.standbys if node not in primaries)
    return [node for node in instance.nodes if node not in working]
