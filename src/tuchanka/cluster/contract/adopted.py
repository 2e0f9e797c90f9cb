"""How ``apply`` brings a managed adopted cluster to the timeouts and helpers of its topology.

Each stack has a function ``compare`` in ``stacks/NAME/adopt/adjust.py``. Nothing is recorded between two runs: each
comparison reads the servers, so a run that was killed goes on from whatever is in force.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from importlib import import_module
from typing import Literal

from tuchanka.cluster.contract.configuration import Consequence
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.topology.types import Cluster, Topology

REPLACED = "/var/lib/tuchanka/replaced"
"""On each node, a directory for each run of ``apply``, with the files that the run has replaced."""


@dataclass(frozen=True, slots=True)
class Adjustment:
    """One difference on a node or in a cluster, and the step that ends it while the cluster serves.

    ``action`` is the step's name in the progress, and ``summary`` its description in the plan. ``lines`` say what
    differs in ``subject``. ``run`` takes the directory in which the nodes keep what it replaces.
    """

    action: str
    where: str
    subject: str
    consequence: Consequence
    lines: tuple[str, ...]
    run: Callable[[str], Awaitable[None]] = field(compare=False)
    summary: str
    kind: Literal["file", "setting", "shared"] = "file"
    instance: str = ""


@dataclass(frozen=True, slots=True)
class Comparison:
    """The adjustments in a safe order, and each reason to refuse them: what is wrong, and what to do."""

    adjustments: tuple[Adjustment, ...]
    refusals: tuple[tuple[str, str], ...] = ()


Compare = Callable[[Deployment, Cluster, Topology], Awaitable[Comparison]]
"""Compares all nodes with the deployment, and changes nothing; the topology is what ``adopt`` would write now."""


def find_comparer(cluster: Cluster) -> Compare:
    """Return the function with which the cluster's stack compares an adopted cluster with its topology."""
    compare: Compare = import_module(f"tuchanka.stacks.{cluster.stack}.adopt.adjust").compare
    return compare


def describe_change(name: str, found: object, wanted: object) -> str:
    """Return a plan's line with the present and the wanted value of a setting; ``None`` is absent. Pure."""
    return f"{name}: is {'absent' if found is None else found}, wanted {wanted}"
