"""Reads a topology file with the defaults that its deployment still has, so that commands act on what is deployed."""

import asyncio
import json
from contextlib import suppress

from tuchanka.api.call import Call
from tuchanka.api.running import run
from tuchanka.base.errors import DeadlineExceeded, MachineError
from tuchanka.cluster.deployment.asking import SILENT_S
from tuchanka.cluster.deployment.folder import TOPOLOGY, StateFolder
from tuchanka.cluster.deployment.shared_state import STATE, node_names, server_of
from tuchanka.cluster.state_store.marker import MARKER
from tuchanka.migrations.changed_defaults import keep_old_defaults, list_new_defaults
from tuchanka.migrations.topology import upgrade_applied_topology
from tuchanka.topology.load import parse
from tuchanka.topology.types import Topology

SHOW_TOPOLOGY = f"tar -xOf {STATE} {MARKER.name} && printf '\\0' && tar -xOf {STATE} {TOPOLOGY.name}"
"""Prints two records of a node's state, and none of its secrets."""


def keep_applied_defaults(call: Call, topology: Topology, applied_text: str) -> Topology:
    """Return the file's topology, with the deployed values of omitted keys whose defaults have since changed.

    ``applied_text`` is the last applied topology. The new defaults cause one warning for each call.
    """
    text = keep_old_defaults(call.text or "", applied_text)
    if text == call.text:
        return topology
    if not call.knows_new_defaults:
        call.knows_new_defaults = True
        call.frontend.warn(f"{topology.source} has new defaults that aren't applied yet; see 'tuchanka plan'")
    return parse(text, topology.source, call.topology_folder, existing=True)


def keep_defaults_of_servers(call: Call, topology: Topology, copy: StateFolder) -> Topology:
    """Return the file's topology, with the servers' values of omitted keys whose defaults have since changed.

    The nodes are asked unless the local ``copy`` of their state agrees with the file: it may be absent or outdated.
    """
    applied_text = TOPOLOGY.read(copy.path)
    if applied_text is None or list_new_defaults(call.text or "", applied_text):
        applied_text = run(_read_applied_text(topology)) or applied_text
    return keep_applied_defaults(call, topology, applied_text) if applied_text else topology


async def _read_applied_text(topology: Topology) -> str | None:
    """Return the applied topology of the first node that shows one; ``None`` if no node does so in time."""

    async def read_records(node: str) -> str:
        with suppress(MachineError, DeadlineExceeded):  # the command itself reports a node that does not answer
            return (await server_of(topology, node).run(["sh", "-c", SHOW_TOPOLOGY], timeout=2 * SILENT_S)).stdout
        return ""

    questions = [asyncio.create_task(read_records(node)) for node in node_names(topology)]
    try:
        for answer in asyncio.as_completed(questions):
            marker, _, text = (await answer).partition("\0")
            with suppress(ValueError):  # another node may have an intact state
                return upgrade_applied_topology(text, json.loads(marker))
    finally:
        for question in questions:
            question.cancel()
        await asyncio.wait(questions)
    return None
