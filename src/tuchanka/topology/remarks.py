"""The keys and the words that the lints of both stacks share."""

from collections import Counter
from collections.abc import Iterator

from tuchanka.base.errors import Problem
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster


def instance_key(cluster: Cluster, instance: Instance) -> str:
    """Return the dotted TOML key of the instance's table."""
    return f"clusters.{cluster.name}.instances.{instance.name}"


def counted(count: int, noun: str) -> str:
    """Return "1 standby" or "2 standbys"."""
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def describe_fallback(key: str, stack: str, *, standby_s: float, primary_s: float) -> Problem:
    """Return the lint warning that a synchronous pair blocks commits after a node's loss, and then runs alone."""
    what = (
        f"under {stack}, commits block for about {standby_s:.0f} s after the loss of the standby and "
        f"{primary_s:.0f} s after the loss of the primary; new commits are then on one node only"
    )
    return Problem(key, what, "accept that, or add a third node", "warning")


def advise_synchronous(instance: Instance) -> str:
    """Return the advice on how to make an instance synchronous; it differs for an adopted one (``found``)."""
    return "configure synchronous replication" if instance.found else "remove synchronous = false"


def warn_of_neighbours(cluster: Cluster, instance: Instance, hint: str) -> Iterator[Problem]:
    """Warn if an instance has several sites, but the standbys in the primary's site suffice to confirm a commit."""
    sites = Counter(cluster.node(node).site for node in instance.nodes)
    site, copies = sites.most_common(1)[0]
    if instance.synchronous and len(sites) > 1 and copies > instance.synchronous.count:
        what = f"commits can be confirmed within the site {site}, and are then lost with that site"
        yield Problem(f"{instance_key(cluster, instance)}.synchronous", what, hint, "warning")
