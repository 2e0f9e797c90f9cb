"""Leaves its settings to a monitor that ``apply`` has not updated yet.

An upgrade of PostgreSQL or a move rewrites those settings. Up to version 0.4.0, a monitor starts only with a file in
which each object names its class, under the key ``@``.
"""

from collections.abc import Mapping

from tuchanka.base.files import File
from tuchanka.machines.base import Node
from tuchanka.services.monitor import SETTINGS


async def omit_unreadable_settings(node: Node, files: Mapping[str, File]) -> dict[str, File]:
    """Return the files for a node, without the monitor's settings if the node's monitor could not read them."""
    if SETTINGS in files and (await node.run(["grep", "-s", "-m1", '^ "@":', SETTINGS], check=False)).stdout:
        return {path: file for path, file in files.items() if path != SETTINGS}
    return dict(files)
