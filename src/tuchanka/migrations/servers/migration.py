"""The type of a migration of servers."""

from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Progress

WriteFiles = Callable[[str, Collection[str]], Awaitable[None]]
"""Gives the named machine these paths as the topology renders them, and records them as applied."""


@dataclass(frozen=True, slots=True)
class Migration:
    """A change that a running cluster can only make in an order of its own, such as TLS for etcd.

    The plan shows ``title`` and ``consequence``. ``run`` is safe to repeat, and moves no primary. It puts ``paths``
    in force itself, so the update of the nodes, which follows it, leaves them out.
    """

    title: str
    consequence: str
    paths: frozenset[str]
    run: Callable[[Deployment, WriteFiles, Progress], Awaitable[None]] = field(compare=False)
