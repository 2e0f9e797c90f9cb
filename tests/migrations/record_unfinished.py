"""Records the state folders that 0.4.0 leaves when it is killed in each task of each change.

Run this in a checkout of c7fb8796, and store its output as ``unfinished.json``:

    PYTHONPATH=. .venv/bin/python PATH/record_unfinished.py

The procedures, the writers and the readers of the records are those of 0.4.0. No server takes part, so each task
only makes the writes that ``list_writes`` has for it. A folder is recorded before a task, and after each write.
"""

import asyncio
import json
import sys
import tempfile
from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, patch

from tests.manage.procedure.operations import Samples
from tests.manage.procedure.test_every_operation import BUILDERS, Cluster
from tuchanka.base.errors import MachineError
from tuchanka.cluster.contract.operate import Switch
from tuchanka.cluster.deployment import leaving
from tuchanka.cluster.deployment.progress import Silent
from tuchanka.manage.apply import changes, pending
from tuchanka.manage.moves import record as moves
from tuchanka.manage.moves.global_objects import Known
from tuchanka.manage.operations import update
from tuchanka.manage.procedure.tasks import carry_out
from tuchanka.manage.upgrade import link
from tuchanka.stacks.pacemaker.operate import switchover

RECORDS = "changes/**/*", "moves/*", "update-*", "upgrade-*", "switchover-*"
MOVE = moves.Move("shop", "shop", "second", ("shop",), "shop", limits={"shop": -1}, known=Known({"clerk": 16384}))
Write = Callable[[], object]


def list_writes(lab, builder: str) -> dict[str, list[Write]]:
    """Return task → the writes of its body; "" has those that precede the procedure."""
    folder, cluster = lab.path, lab.topology.clusters[0]
    node_file, link_file = update._memory(lab, cluster), link._memory(lab, cluster.instances[0])
    note, begin = partial(changes.record_note, folder), partial(changes.begin_change, folder, ["a key"])

    def write_move(state: str) -> Write:
        return partial(moves.write, folder, replace(MOVE, state=state))

    def finish_apply() -> None:
        changes.record_outcome(folder, changes.read_changes(folder)[-1], changes.DONE)

    return {
        "describe_apply": {
            "": [
                lambda: changes.record_outcome(folder, begin("# applied"), changes.DONE),
                lambda: changes.record_outcome(folder, begin("# failed"), "failed: pg1: it broke"),
                partial(begin, "# killed"),
                partial(pending.record_pending, folder, {"pg1": ["/etc/a"], "pg2": ["/etc/a"]}),
            ],
            "prepare": [partial(note, "machine", "pg2", changes.BEGUN), partial(note, "copy", "shop.pg2", "/data")],
            "restart stack prod": [
                partial(changes.record_absent_node, folder, "pg2"),
                partial(pending.mark_done, folder, "pg2", ["/etc/a"]),
                partial(changes.record_absent_node, folder, ""),
                partial(note, "replaced", "pg3", "# with pg3"),
                partial(note, "machine", "pg2", ""),
            ],
            "record": [
                finish_apply,
                partial(changes.drop_notes, folder),
                partial(pending.record_pending, folder, {}),
            ],
        },
        "describe_hand_back": {"": [partial(begin, "# handed back")], "stop": [partial(note, "cluster", "prod", "")]},
        "describe_update": {"update pg1": [partial(node_file.write_text, json.dumps("pg1")), node_file.unlink]},
        "describe_link": {
            "convert": [partial(link._remember, lab, link.Upgrade("shop", "pg1", 17, 18))],
            "clean": [link_file.unlink],
        },
        "describe_departure": {
            "stop": [partial(leaving.record_leaving, folder, leaving.Leaving({"shop": "pg1"}, 7))]
        },
        "describe_start": {"": [write_move("copying")], "copy": [write_move("following")]},
        "describe_cutover": {"": [write_move("following")], "cutover": [write_move("handing over")]},
        "describe_online": {"rehearse": [write_move("copying")], "cutover": [write_move("swapping")]},
        "describe_finish": {"": [write_move("following")], "finish": [partial(moves.forget, folder, MOVE)]},
    }.get(builder, {})


def capture(lab, builder: str, variant: int, moment: str) -> dict:
    """Return the folder's records, and what 0.4.0 reads from them."""
    folder, cluster = lab.path, lab.topology.clusters[0]
    files = sorted(file for pattern in RECORDS for file in folder.glob(pattern) if file.is_file())
    notes = (file.name.split(".", 1) for file in sorted((folder / changes.NOTES).glob("*")))
    upgrade, left = link._recall(lab, cluster.instances[0]), leaving.read_leaving(folder)
    read = {
        "log": [(change.number, change.topology, change.outcome) for change in changes.read_changes(folder)],
        "unfinished": [change.number for change in changes.read_unfinished_changes(folder)],
        "notes": [(kind, name, changes.read_note(folder, kind, name)) for kind, name in notes],
        "absent": changes.read_absent_node(folder),
        "pending": pending.read_pending(folder),
        "updated": update.read_unfinished_node(lab, cluster),
        "link": upgrade and (upgrade.node, upgrade.old, upgrade.new),
        "leaving": left and asdict(left),
        "moves": [(move.name, move.state, move.known.roles) for move in moves.read_all(folder)],
        "target": switchover._recall(lab, cluster.instances[0]),
    }
    return {
        "builder": builder,
        "variant": variant,
        "moment": moment,
        "files": {str(file.relative_to(folder)): file.read_text() for file in files},
        "read": {key: value for key, value in read.items() if value},
    }


def run_procedure(lab, builder: Callable, variant: int) -> list[dict]:
    """Take the procedure up to a failure at the end of its last task, and return the folder at each moment."""
    samples = Samples(lab, is_on=bool(variant), is_full=bool(variant))
    samples.known[moves.Move] = replace(MOVE, target="shop@18" if variant else "shop")
    procedure, writes, folders = samples.call(builder), list_writes(lab, builder.__name__), []

    async def take(name: str) -> None:
        for number, write in enumerate((lambda: None, *writes.get(name, ()))):
            write()
            folders.append(capture(lab, builder.__name__, variant, f"{name} {number}"))
        if name == procedure.tasks[-1].name:
            raise MachineError("it broke")

    for write in writes.get("", ()):
        write()
    tasks = [replace(task, act=partial(take, task.name), is_measured=False) for task in procedure.tasks]
    with suppress(MachineError):
        asyncio.run(carry_out(lab, replace(procedure, tasks=tasks, release=AsyncMock(return_value=False)), Silent()))
    return [*folders, capture(lab, builder.__name__, variant, "failed")]


def run_switchover(lab) -> list[dict]:
    cluster, folders = lab.topology.clusters[0], []

    async def set_score(*_: object) -> None:
        folders.append(capture(lab, "describe_switchover", 0, "switchover 1"))

    with patch.multiple(switchover, _shorten_shutdown=AsyncMock(), _set_score=set_score, _taken_over=AsyncMock()):
        asyncio.run(switchover.move(lab, cluster, Switch("shop", "pg1", "pg2", "0/0"), repr))
    return folders


def main() -> None:
    runs = [partial(run_procedure, builder=builder, variant=variant) for builder in BUILDERS for variant in (0, 3)]
    folders = []
    for run in (*runs, run_switchover):
        with (
            tempfile.TemporaryDirectory() as root,
            patch("getpass.getuser", lambda: "ann"),
            patch("platform.node", lambda: "laptop"),
        ):
            folders += run(Cluster(Path(root) / "lab").lab)
    sys.stdout.write("[\n" + ",\n".join(map(json.dumps, folders)) + "\n]\n")


if __name__ == "__main__":
    main()
