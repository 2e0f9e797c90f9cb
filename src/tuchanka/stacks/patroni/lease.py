"""Changes the lease beside the watchdog's ``safety_margin``.

Patroni gives the watchdog ``ttl - safety_margin`` seconds. ``ttl`` is in the DCS, and the margin in each node's file.
A new margin beside the old ``ttl`` could leave too little, and reset a healthy primary. So a margin grows only after
every Patroni has the longer lease, and shrinks before the lease does.

``apply`` raises ``ttl`` before ``safety_margin``, and lowers it afterwards, so the watchdog's timeout is briefly
longer than both its old and its new value.
"""

import json
from collections.abc import Sequence

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import together, wait_until
from tuchanka.cluster.contract.configuration import PARTS, Part
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.stacks.patroni.settings import settings_of
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

CACHE = "patroni.dynamic.json"
"""Patroni writes the dynamic configuration that it has taken into this file of the data directory."""
TAKEN_S = 30.0


def order_parts(earlier: Sequence[Cluster], now: Cluster) -> tuple[Part, ...]:
    """Return the order for changing the DCS ("shared") and the files, from the ``earlier`` clusters to ``now``. Pure.

    The watchdog's timeout, ``ttl - safety_margin``, must never shrink on the way, so a margin grows after the
    ``ttl``.

    Raises:
        DeploymentError: an unfinished change leaves open whether the margin grows or shrinks.
    """
    margins, margin = [settings_of(cluster).safety_margin for cluster in earlier], settings_of(now).safety_margin
    if min(margins) < margin < max(margins):
        hint = "run apply again with the topology of that change, or with the previous topology"
        what = "a change of the watchdog's timeout has not ended"
        raise DeploymentError(what, where=now.name, hint=hint, code="change-unfinished")
    return ("shared", "nodes", "quorum") if margin > min(margins) else PARTS


async def wait_for_lease(deployment: Deployment, cluster: Cluster, instance: Instance) -> None:
    """Wait until each running Patroni of the instance has loaded the topology's ``ttl`` from the DCS.

    It waits only if the watchdogs fire late (``reset_factor`` > 1), since ``safety_margin`` then depends on ``ttl``.
    """
    settings = settings_of(cluster)
    show = ["sh", "-c", '! pgrep -x patroni > /dev/null || cat "$0"', f"{instance.paths.data}/{CACHE}"]

    async def has_lease(node: str) -> bool:
        cached = (await deployment.machine(node).run(show, check=False)).stdout
        return not cached or json.loads(cached).get("ttl") == settings.ttl

    async def all_have_lease() -> bool:
        return all(await together(*map(has_lease, instance.nodes)))

    if cluster.reset_factor > 1:
        what = f"the new ttl on all nodes of {instance.name}"
        await wait_until(all_have_lease, deadline_s=TAKEN_S + 2 * settings.loop_wait, interval_s=0.5, what=what)
