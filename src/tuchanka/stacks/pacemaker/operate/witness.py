"""Moves the quorum device of a running cluster to another witness.

Two witnesses could each vote for another node. So every node first loses its trust in the old witness, and then its
connection, before any node learns the new address. That holds after an interruption or a reboot at any point.
"""

from collections.abc import Awaitable, Callable

from tuchanka.base.errors import DeploymentError
from tuchanka.base.waiting import apart, together, wait_until
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.stacks.pacemaker.operate.control import START_S
from tuchanka.stacks.pacemaker.operate.members import QDEVICE, RELOAD
from tuchanka.stacks.pacemaker.operate.setup import CLIENT, enroll_strangers, install_qnetd
from tuchanka.topology.types import Cluster

NEEDS_VOTE = 9
STOP = f"""\
corosync-quorumtool -s | awk '$1 == "Nodes:" {{ nodes = $2 }} $1 == "Quorum:" {{ quorum = $2 }}
    END {{ exit !(quorum && nodes >= quorum) }}' || exit {NEEDS_VOTE}
systemctl stop {QDEVICE}
"""
# The node may have started the device meanwhile, which fails at the old witness and uses up its attempts.
RESTART = f"systemctl reset-failed {QDEVICE} 2> /dev/null; systemctl restart {QDEVICE}"


def is_connected(status: str, address: str) -> bool:
    """Say whether the output of ``corosync-qdevice-tool -s`` shows a connection to this address. Pure."""
    fields = {name: value.strip() for name, _, value in (line.partition(":") for line in status.splitlines())}
    return fields.get("QNetd host", "").startswith(f"{address}:") and fields.get("State") == "Connected"


async def move_vote(
    deployment: Deployment, cluster: Cluster, witness: Node, write_voters: Callable[[], Awaitable[None]]
) -> None:
    """Move the quorum device of all nodes to ``witness``; ``write_voters`` writes the new corosync.conf."""
    nodes, address = deployment.nodes(cluster), str(deployment.topology.machine(witness.name).address)

    async def are_connected() -> bool:
        answers = await together(*(node.run(["corosync-qdevice-tool", "-s"], check=False) for node in nodes))
        return all(is_connected(answer.stdout, address) for answer in answers)

    await install_qnetd(witness, anew=False)
    await witness.run(["sync", "--file-system", "/etc"])
    await enroll_strangers(witness, nodes, cluster)
    await together(*(node.run(["sync", "--file-system", CLIENT]) for node in nodes))
    if await are_connected():
        await write_voters()
        return
    await together(*map(_stop_device, nodes))
    await write_voters()
    await nodes[0].run(RELOAD.split())
    _, failures = await apart(*(node.run(["sh", "-c", RESTART, QDEVICE], timeout=START_S) for node in nodes))
    if failures:
        raise failures[0]
    what, hint = f"the vote of {witness.name}", f"see 'journalctl -u {QDEVICE}' on the nodes, and run apply again"
    await wait_until(are_connected, deadline_s=START_S, interval_s=0.5, what=what, hint=hint)


async def _stop_device(node: Node) -> None:
    done = await node.run(["sh", "-ec", STOP, QDEVICE], timeout=START_S, check=False)
    if done.status:
        why = "the nodes would lose quorum" if done.status == NEEDS_VOTE else done.stderr.strip()
        hint = "run apply again when all nodes are online"
        raise DeploymentError(f"can't stop {QDEVICE}: {why}", where=node.name, hint=hint, code="node-unavailable")


async def dismiss_witness(deployment: Deployment, witness: Node) -> None:
    """Do nothing to a former witness: no node trusts its corosync-qnetd, which may serve other deployments."""
