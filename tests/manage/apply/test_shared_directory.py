"""The test of an archive's shared directory, by the real script; each node has mounts and a user ID of its own."""

import asyncio
import os
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from tests.refusals import raises_code
from tests.services.test_archive_places import IN_DIRECTORY, topology
from tuchanka.base.errors import DeploymentError
from tuchanka.base.runner import Completed
from tuchanka.manage.apply.planning.archive_place import prove_shared
from tuchanka.node.postgres.this_machine import ThisMachine
from tuchanka.services.archive.service import archive_of

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="mounts and other user IDs need root")
UID = 60123


@dataclass(frozen=True)
class Node:
    name: str
    export: Path
    uid: int = UID
    options: str = "rw"

    async def command(self, argv: Sequence[str]) -> list[str]:
        mount = 'mount --bind -o "$0" "$1" /mnt && shift && exec "$@"'
        user = ["setpriv", f"--reuid={self.uid}", f"--regid={self.uid}", "--clear-groups"]
        return ["unshare", "--mount", "sh", "-c", mount, self.options, str(self.export), *user, *argv]

    async def run(
        self,
        argv: Sequence[str],
        *,
        stdin: bytes = b"",
        user: str | None = None,
        timeout: float = 0,
        check: bool = True,
    ) -> Completed:
        del user, timeout
        return await ThisMachine(self.name).run(await self.command(argv), stdin=stdin, check=check)


@pytest.fixture
def exports() -> Iterator[tuple[Path, Path]]:
    with tempfile.TemporaryDirectory() as folder:
        both = Path(folder, "first"), Path(folder, "second")
        for export in both:
            (export / "prod").mkdir(parents=True, mode=0o750)
            os.chown(export / "prod", UID, UID)
        yield both
        assert not [*Path(folder).glob("*/prod/*")]


def prove(*nodes: Node) -> None:
    archive = replace(archive_of(topology(IN_DIRECTORY)), directory="/mnt", path="/mnt/prod")
    asyncio.run(prove_shared(nodes, archive))


def test_a_shared_directory_passes(exports: tuple[Path, Path]):
    prove(Node("a", exports[0]), Node("b", exports[0]))


def test_what_is_wrong_is_named_with_its_node(exports: tuple[Path, Path]):
    first = Node("a", exports[0])
    for second, says in (
        (Node("b", exports[1]), "b: /mnt is not shared"),
        (Node("b", exports[0], uid=UID + 1), f"b: .*belongs to user ID {UID}; give postgres the same user ID"),
        (Node("b", exports[0], options="ro"), "b: .*can't write .*read-write"),
    ):
        with raises_code(DeploymentError, "obstacle", says):
            prove(first, second)
    with raises_code(DeploymentError, "obstacle", r"a: .*can't write to /mnt/prod"):
        prove(replace(first, uid=UID + 1))
