"""Keeps the settings of a pair readable for a keeper that ``apply`` has not updated yet.

An upgrade of PostgreSQL or a move rewrites those settings. Before revision 71, a keeper does not start with the key
``lease_ms``.
"""

import json
from collections.abc import Mapping

from tuchanka.base.files import File
from tuchanka.cluster.deployment.edits import record_line, replace_file
from tuchanka.machines.base import Node
from tuchanka.node.pair.settings import SETTINGS


def keep_known_keys(rendered: str, present: str) -> str:
    """Return the rendered settings without the keys that the present settings lack. Pure."""
    known = json.loads(present)
    return json.dumps({key: value for key, value in json.loads(rendered).items() if key in known}, indent=2) + "\n"


async def put_pair_settings(node: Node, files: Mapping[str, File]) -> dict[str, File]:
    """Write the pair-keeper settings among ``files`` without keys that the node's file lacks; return the rest.

    An outdated pair-keeper does not start with a key that it does not know.
    """
    others = dict(files)
    for path in (path for path in files if path.startswith(f"{SETTINGS}/")):
        if present := (await node.run(["sh", "-c", '[ ! -e "$0" ] || cat "$0"', path])).stdout:
            text = keep_known_keys(others.pop(path).content, present)
            await replace_file(node, path, File(text), record_line(path, text))
    return others
