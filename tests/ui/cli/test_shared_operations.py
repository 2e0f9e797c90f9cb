"""A trial tests what people run: an operation that is broken in one place breaks its command and its fault."""

import ast
from pathlib import Path
from pkgutil import resolve_name

import pytest

from tests.ui.cli.conftest import Tuchanka
from tuchanka.trials import faults

ARCHIVE = Path(__file__).parents[3] / "examples" / "archive.toml"
C, A, B = "tuchanka2", "tuchanka2a", "tuchanka2b"
# Operation, its command, its fault, and the answers of what only real servers could do on the way there.
SHARED = [
    ("switchover.switch_over", "switchover krogan2", f"switchover {C}", {}),
    ("standby.put_in_standby", f"standby {A}", f"standby {A}", {}),
    ("standby.set_maintenance", f"maintenance on {C}", f"maintenance {C}", {}),
    ("up.stop_cluster", f"cluster stop {C}", f"cluster-stop-start {C}", {}),
    ("up.start_cluster", f"cluster start {C}", f"cluster-stop-start {C}", {"manage.operations.up.plan_start": None}),
    ("update.update_cluster", f"update {C}", f"update {C}", {"manage.operations.update.plan_update": {A: ()}}),
    ("upgrade.upgrade_online", "--json upgrade krogan2 --to 17", f"upgrade {C}", {}),
    (
        "restore.plan_restore",
        f"restore {B}",
        f"primary-during-restore {C}",
        {"trials.faults.double.lose_standby": (B, A)},
    ),
    (
        "move.start_move",
        "move start krogan2.shop --to second",
        f"cut-refused {C}",
        {"trials.faults.moves.create_database": ("krogan2.shop", "second")},
    ),
    (
        "archive.restore_aside",
        f"archive restore krogan2 --latest --aside {B}:5499",
        f"accident {B}",
        {
            f"trials.faults.services.accident.{name}": [1e9]
            for name in ("wait_for_backup", "primary_machine", "ask", "_times")
        },
    ),
]
SECOND = """
[clusters.tuchanka2.instances.second]
port = 5433
home = "tuchanka2b"
primary_vip = { name = "second", address = "192.168.94.120" }
"""


async def fail(*_: object, **__: object) -> None:
    raise OSError(0, "broken on purpose")


@pytest.mark.usefixtures("fake")
@pytest.mark.parametrize(("operation", "command", "fault", "answers"), SHARED, ids=[row[0] for row in SHARED])
def test_both_notice(
    tuchanka: Tuchanka,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    operation: str,
    command: str,
    fault: str,
    answers: dict[str, object],
):
    topology = tmp_path / "topology.toml"
    topology.write_text(f"postgresql = 15\n{ARCHIVE.read_text()}{SECOND}")
    assert tuchanka("--topology", topology, "create", C).err.count("error") == 0
    for name, result in answers.items():

        async def answer(*_: object, result: object = result, **__: object) -> object:
            return result

        monkeypatch.setattr(f"tuchanka.{name}", answer)
    # The function itself, by whichever name it is imported.
    monkeypatch.setattr(resolve_name(f"tuchanka.manage.operations.{operation}"), "__code__", fail.__code__)
    assert "broken on purpose" in tuchanka(*command.split()).err
    assert "broken on purpose" in tuchanka("fault", "inject", *fault.split()).err


def test_faults_only_look_at_stacks_and_moves():
    used = {
        node.attr
        for file in Path(faults.__file__).parent.rglob("*.py")
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Attribute)
        and (
            (owner := ast.unparse(node.value)) in {"stack", "engine", "logical", "in_place", "link"}
            or "stack_of" in owner
        )
    }
    assert used == {"read_roles", "is_lost", "standing", "compare_served"}
