"""What a replaced node gets from the other nodes."""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, replace
from types import SimpleNamespace
from typing import cast

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.providers.machine import Executor
from tuchanka.manage.install.supplies import supply_joining_node
from tuchanka.topology.load import load
from tuchanka.topology.single_server import Inheritance

A, B = "tuchanka2a", "tuchanka2b"


@dataclass
class StoppedNode(Executor):
    """A node with some files that no package has brought, and without a running server."""

    name: str
    files: dict[str, bytes]

    async def command(self, argv: Sequence[str]) -> list[str]:
        return list(argv)

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        del user, timeout
        paths = [word for word in argv if word.startswith("/etc/ssl/")]
        if "cat" in argv:
            return 0, self.files[paths[0]], b""
        if "write" in argv:
            self.files[paths[0]] = stdin
        if "find" in argv:
            lines = "".join(f"file {path}\n" for path in paths if path not in self.files)
            return 0, f"{lines}unread 0\n".encode(), b""
        return 0, b"\n" * len(paths), b""


def test_the_single_servers_own_node_gets_its_certificate_back():
    topology, files = load(None), {"/etc/ssl/db.crt": b"certificate", "/etc/ssl/db.key": b"key"}
    settings = {"ssl_cert_file": "/etc/ssl/db.crt", "ssl_key_file": "/etc/ssl/db.key", "ssl_ca_file": "root.crt"}
    instance = replace(topology.cluster_of(A).instances[0], data_from=A, inherited=Inheritance("main", 17, settings))
    nodes = {A: StoppedNode(A, {}), B: StoppedNode(B, files)}
    deployment = cast("Deployment", SimpleNamespace(topology=topology, machine=nodes.get))
    unknown = asyncio.run(supply_joining_node(deployment, instance, A, [B]))
    assert nodes[A].files == files
    assert "could not be read" in unknown
