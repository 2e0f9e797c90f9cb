"""The topology that was applied last, read from the servers by an administrator who knows only one host."""

from pathlib import Path

from tuchanka.base.errors import DeploymentError
from tuchanka.cluster.deployment.servers import folder_of
from tuchanka.cluster.deployment.shared_state import fetch_state, node_names, read_files, server_of, show_version
from tuchanka.machines.servers import server
from tuchanka.migrations.topology import upgrade_topology
from tuchanka.topology.edit import set_key
from tuchanka.topology.load import KEPT, parse
from tuchanka.topology.types import Topology


def adapt_ssh(text: str, topology: Topology, config: str | None, host: str, addresses: list[str]) -> str:
    """Return the text with this administrator's ``config``, and ``host`` for the node with one of the addresses."""
    if topology.ssh.config or config:
        text = set_key(text, ("ssh", "config"), config)
    for node in (node for cluster in topology.clusters for node in cluster.nodes):
        if str(node.address) in addresses and topology.ssh.hosts.get(node.name, node.name) != host:
            text = set_key(text, ("ssh", "hosts", node.name), host)
    return text


async def download_topology(host: str, config: str | None) -> str:
    """Return the newest topology text on the nodes that answer; raise if ``host`` is unreachable or no node."""
    first = server(host, host, config)
    files = await read_files(first) if (await show_version(first)).stdout.strip() else {}
    if KEPT not in files:
        hint = (
            "specify a node, not the witness; for a cluster that tuchanka did not deploy, use 'tuchanka adopt HOST'"
        )
        raise DeploymentError("stores no deployment state", where=host, hint=hint, code="not-deployed")
    addresses = (await first.run(["hostname", "--all-ip-addresses"], check=False)).stdout.split()

    def adapt(text: str) -> str:
        return adapt_ssh(text, parse(text, host, Path(), existing=True), config, host, addresses)

    # The host may have missed the last change.
    topology = parse(adapt(upgrade_topology(files[KEPT][0].decode())), host, Path(), existing=True)
    nodes = [server_of(topology, name) for name in node_names(topology)]
    folder = await fetch_state(folder_of(topology), [first, *nodes])
    return adapt(folder.read_topology())
