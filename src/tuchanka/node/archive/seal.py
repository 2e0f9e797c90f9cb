"""Proves that a verified copy is still as its recovery has left it, so that the copy need not be recovered again."""

import json

from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.runner import Runner
from tuchanka.node.archive.lineage import read_lineage
from tuchanka.node.archive.restore import Recovered, has_unarchived_wal
from tuchanka.node.archive.target import RecoveryPoint
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.long_work import psql_long

SEAL = "tuchanka.sealed"
# Every change of rows or of the schema takes a transaction ID. Arguments: the programs, and the data directory.
DESCRIBE = """
cd "$1"
LC_ALL=C "$0/pg_controldata" -D . | sed -n 's/^.*NextXID: *//p; s/^Database cluster state: *//p'
ls pg_twophase pg_replslot
"""
WRITE = 'cat > "$0.new"; sync "$0.new"; mv "$0.new" "$0"'


async def _describe_data(machine: Runner, paths: InstancePaths) -> str:
    return (await machine.run(["sh", "-ec", DESCRIBE, paths.programs, paths.data], user="postgres")).stdout


def _describe_point(point: RecoveryPoint) -> list[object]:
    return [point.identifier, point.repositories[0].path, point.timeline, point.position]


async def seal_copy(machine: Runner, paths: InstancePaths, recovered: Recovered) -> None:
    """Record the state of a stopped copy."""
    seal = {
        "point": _describe_point(recovered.point),
        "data": await _describe_data(machine, paths),
        "timeline": recovered.way.timeline,
        "warnings": recovered.warnings,
        "tablespaces": recovered.tablespaces,
    }
    await machine.run(["sh", "-ec", WRITE, f"{paths.data}/{SEAL}"], stdin=json.dumps(seal).encode(), user="postgres")


async def read_sealed(machine: Runner, paths: InstancePaths, point: RecoveryPoint) -> Recovered | None:
    """Return the copy's result if the copy is at the point, unchanged, and on a timeline that is still unused.

    Queries write WAL, too, so the copy must also have all WAL of that timeline.
    """
    text = (await machine.run(["cat", f"{paths.data}/{SEAL}"], user="postgres", check=False)).stdout
    seal = json.loads(text) if text.endswith("}") else {}
    if seal.get("point") != _describe_point(point) or seal["timeline"] <= point.newest_timeline:
        return None
    if port := await pg_ctl.port(machine, paths):
        await psql_long(machine, port, "checkpoint", what="the checkpoint")
    expected = seal["data"].replace("shut down", "in production") if port else seal["data"]
    if await _describe_data(machine, paths) != expected:
        return None
    history = await machine.run(["cat", f"{paths.data}/pg_wal/{seal['timeline']:08X}.history"], user="postgres")
    way = read_lineage(seal["timeline"], history.stdout)
    recovered = Recovered(point, (*seal["warnings"],), way, seal["tablespaces"])
    return recovered if await has_unarchived_wal(machine, paths, recovered) else None
