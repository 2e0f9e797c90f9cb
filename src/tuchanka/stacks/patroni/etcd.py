"""What an etcd needs that takes no writes any more: room in its store, or a majority of its members.

Sources: etcd, "Maintenance" (space quota, defragmentation), "Disaster recovery", and its option --force-new-cluster.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any

from tuchanka.base.errors import DeploymentError
from tuchanka.base.sizes import size
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.progress import Note
from tuchanka.machines.base import Node
from tuchanka.stacks.patroni.names import AS_ETCD_CLIENT, ETCD_CONFIG, ETCD_DATA, ETCDCTL, endpoints, members
from tuchanka.stacks.patroni.reports import FILLING, QUOTA, QUOTA_OF, read_statuses
from tuchanka.topology.types import Cluster

START_S = 90.0
DEFRAG_S = 600.0
MOST = 8 << 30
"""etcd warns of a larger quota."""
COMPACT = """
revision=$(etcdctl endpoint status --write-out=fields | sed -n 's/^"Revision" : //p')
etcdctl compact --physical "$revision" 2>&1 || true
"""
GROW = """
sed -i '/^ETCD_QUOTA_BACKEND_BYTES=/d' "$1"
echo "ETCD_QUOTA_BACKEND_BYTES=\\"$2\\"" >> "$1"
exec systemctl restart etcd
"""
# A unit of its own, which no crash starts again: each start in this way removes all other members.
ALONE = """
systemctl stop etcd etcd-alone 2>/dev/null || true
systemctl reset-failed etcd etcd-alone 2>/dev/null || true
systemd-run --quiet --collect --unit=etcd-alone --uid=etcd --property=Type=notify \\
    --property=EnvironmentFile="$1" --setenv=ETCD_DATA_DIR="$2" /usr/bin/etcd --force-new-cluster
systemctl stop etcd-alone
"""


async def make_room(deployment: Deployment, cluster: Cluster, by: Node, note: Note) -> None:
    """Drop old revisions, give free pages back, let the store grow where that isn't enough, and end the alarm.

    Raises:
        DeploymentError: it is full of another program's keys.
    """
    every = endpoints(deployment.topology, cluster)
    note("compacting and defragmenting etcd")
    await by.run(["sh", "-ec", AS_ETCD_CLIENT + COMPACT, "compact"], timeout=DEFRAG_S)
    seen = await _status(by, every)
    for endpoint, successor in in_turn(seen):
        # While a store is rewritten its member does not answer, so the leader hands over before.
        if successor:
            await by.run([*ETCDCTL, f"--endpoints={every}", "move-leader", successor])
        defrag = [*ETCDCTL, f"--endpoints={endpoint}", f"--command-timeout={DEFRAG_S:.0f}s", "defrag"]
        await by.run(defrag, timeout=DEFRAG_S)
    used = max(status.size for status in read_statuses(json.dumps(await _status(by, every))).values())
    here = {one["Endpoint"].rpartition(":")[0] for one in seen}
    for one in members(deployment.topology, cluster):
        if str(one.address) in here:
            await _grow(deployment.machine(one.name), used)
    await by.run([*ETCDCTL, "alarm", "disarm"])


async def _grow(node: Node, used: int) -> None:
    """Let a member's store become twice as large as what is in use, where it may not."""
    quota = int((await node.run(["sh", "-c", QUOTA_OF])).stdout.strip() or QUOTA)
    wanted = min(MOST, max(QUOTA, 2 * used))
    if used > FILLING * wanted:
        what = f"etcd has {size(used)} of keys, far more than Patroni writes"
        raise DeploymentError(
            what,
            where=node.name,
            hint="list the keys with 'etcdctl get / --prefix --keys-only', and delete the keys of other programs",
        )
    if 2 * used > quota and wanted > quota:
        await node.run(["sh", "-ec", GROW, "grow", ETCD_CONFIG, str(wanted)], timeout=START_S)


async def _status(by: Node, every: str) -> list[dict[str, Any]]:
    """Return what the members say that answer."""
    asked = [*ETCDCTL, f"--endpoints={every}", "--write-out=json", "endpoint", "status"]
    found: list[dict[str, Any]] = json.loads((await by.run(asked, check=False)).stdout or "[]")
    if not found:
        raise DeploymentError("etcd does not answer", where=by.name, hint="run 'tuchanka status' for details")
    return found


def in_turn(seen: Sequence[Mapping[str, Any]]) -> list[tuple[str, str]]:
    """Return the endpoints, the leader's at last, with the member that leads meanwhile, if any can. Pure."""
    by_id = {one["Status"]["header"]["member_id"]: one["Endpoint"] for one in seen}
    leader = next((one["Status"].get("leader") for one in seen), None)
    others = [known for known in by_id if known != leader]
    turns = [(by_id[known], "") for known in others]
    return [*turns, *([(by_id[leader], f"{others[0]:x}" if others else "")] if leader in by_id else [])]


async def go_on_alone(survivors: Sequence[Node]) -> Node:
    """Make a cluster of the one member that has most of what is left, and return it; the others have to join anew.

    Nothing else helps an etcd that has lost more than half of its members for good.
    """
    kept = [await _revision(one) for one in survivors] if len(survivors) > 1 else [0]
    best = survivors[kept.index(max(kept))]
    await best.run(["sh", "-ec", ALONE, "alone", ETCD_CONFIG, ETCD_DATA], timeout=2 * START_S)
    return best


async def _revision(node: Node) -> int:
    """Return how much a member has that is stopped for it."""
    await node.run(["systemctl", "stop", "etcd"], timeout=START_S)
    asked = ["etcdutl", "--write-out=json", "snapshot", "status", f"{ETCD_DATA}/member/snap/db"]
    return int(json.loads((await node.run(asked)).stdout)["revision"])
