"""What an etcd needs that takes no writes any more: room in its store, or a majority of its members.

Sources: etcd, "Maintenance" (space quota, defragmentation), "Disaster recovery", and its option --force-new-cluster.

The quota is 2 GiB or ``ETCD_QUOTA_BACKEND_BYTES``, and ``EtcdFull`` warns from 80 %. Patroni alone does not fill it,
because etcd compacts its history every hour. A cluster that is rebuilt from one member may lack Patroni's latest
updates, so all machines must run then, for the most advanced standby to be promoted.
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
    """Compact and defragment a full etcd from the node ``by``, raise its quota if needed, and disarm its alarm.

    Raises:
        DeploymentError: it is full of another program's keys.
    """
    every = endpoints(deployment.topology, cluster)
    note("compacting and defragmenting etcd")
    await by.run(["sh", "-ec", AS_ETCD_CLIENT + COMPACT, "compact"], timeout=DEFRAG_S)
    statuses = await _status(by, every)
    for endpoint, successor in in_turn(statuses):
        # While a store is rewritten its member does not answer, so the leader hands over before.
        if successor:
            await by.run([*ETCDCTL, f"--endpoints={every}", "move-leader", successor])
        defrag = [*ETCDCTL, f"--endpoints={endpoint}", f"--command-timeout={DEFRAG_S:.0f}s", "defrag"]
        await by.run(defrag, timeout=DEFRAG_S)
    used = max(status.size for status in read_statuses(json.dumps(await _status(by, every))).values())
    answering = {member["Endpoint"].rpartition(":")[0] for member in statuses}
    for member in members(deployment.topology, cluster):
        if str(member.address) in answering:
            await _grow(deployment.machine(member.name), used)
    await by.run([*ETCDCTL, "alarm", "disarm"])


async def _grow(node: Node, used: int) -> None:
    """Raise a member's quota to twice the ``used`` bytes if it is lower, which restarts the member.

    Raises ``DeploymentError`` if even the largest quota would be nearly full.
    """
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
    """Return ``etcdctl endpoint status`` of the endpoints ``every``, run on ``by``; raise if no member answers."""
    asked = [*ETCDCTL, f"--endpoints={every}", "--write-out=json", "endpoint", "status"]
    statuses: list[dict[str, Any]] = json.loads((await by.run(asked, check=False)).stdout or "[]")
    if not statuses:
        raise DeploymentError("etcd does not answer", where=by.name, hint="run 'tuchanka status' for details")
    return statuses


def in_turn(seen: Sequence[Mapping[str, Any]]) -> list[tuple[str, str]]:
    """Return (endpoint, successor) in the order of defragmentation, from etcd's member statuses ``seen``. Pure.

    The leader is last. Its successor is the hexadecimal ID of a member to take the lead first; all others are empty.
    """
    by_id = {status["Status"]["header"]["member_id"]: status["Endpoint"] for status in seen}
    leader = next((status["Status"].get("leader") for status in seen), None)
    others = [member_id for member_id in by_id if member_id != leader]
    turns = [(by_id[member_id], "") for member_id in others]
    return [*turns, *([(by_id[leader], f"{others[0]:x}" if others else "")] if leader in by_id else [])]


async def go_on_alone(survivors: Sequence[Node]) -> Node:
    """Force a new one-member etcd cluster from the survivor with the highest revision, and return that member.

    The others have to join anew. Nothing else helps an etcd that has lost more than half of its members for good.
    """
    revisions = [await _revision(member) for member in survivors] if len(survivors) > 1 else [0]
    best = survivors[revisions.index(max(revisions))]
    await best.run(["sh", "-ec", ALONE, "alone", ETCD_CONFIG, ETCD_DATA], timeout=2 * START_S)
    return best


async def _revision(node: Node) -> int:
    """Stop the node's etcd member, and return the revision of its store."""
    await node.run(["systemctl", "stop", "etcd"], timeout=START_S)
    command = ["etcdutl", "--write-out=json", "snapshot", "status", f"{ETCD_DATA}/member/snap/db"]
    return int(json.loads((await node.run(command)).stdout)["revision"])
