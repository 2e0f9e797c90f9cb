"""All nodes present the snakeoil certificate of a server that was taken over, and a renewal names what it skips."""

import asyncio
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace
from typing import cast

import pytest

from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.providers.machine import Executor
from tuchanka.manage.apply.rotation import note_unrenewed_certificates
from tuchanka.manage.install.snakeoil import has_different_snakeoils
from tuchanka.manage.install.supplies import supply_joining_node
from tuchanka.manage.procedure.owed import collect_owed
from tuchanka.topology.inheritance import with_inheritance
from tuchanka.topology.load import load
from tuchanka.topology.single_server import Inheritance
from tuchanka.topology.types import Topology

A, B = "tuchanka2a", "tuchanka2b"


@dataclass
class FolderNode(Executor):
    """A node without a server, whose directory /etc/ssl is ``folder``."""

    name: str
    folder: Path

    async def command(self, argv: Sequence[str]) -> list[str]:
        return [word.replace("/etc/ssl", str(self.folder)) for word in argv]

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        del user, timeout
        if not {"cat", "replace"} & {*argv}:
            return 0, b"unread 0\n", b""
        words = await self.command(argv)
        done = await asyncio.to_thread(subprocess.run, words, input=stdin, capture_output=True, check=False)
        return done.returncode, done.stdout, done.stderr


def take_over(name: str) -> Topology:
    """Return a topology of one instance, which has inherited the certificate ``name``."""
    topology = load(None)
    cluster = topology.cluster_of(A)
    instance = replace(cluster.instances[0], data_from=A)
    settings = {"ssl": "on", "ssl_cert_file": f"/etc/ssl/{name}.pem", "ssl_key_file": f"/etc/ssl/{name}.key"}
    topology = replace(topology, clusters=(replace(cluster, instances=(instance,)),))
    return with_inheritance(topology, {instance.name: Inheritance("main", 17, settings)})


@pytest.mark.parametrize(("name", "owner"), [("ssl-cert-snakeoil", A), ("company", B)])
def test_only_a_snakeoil_certificate_is_replaced_by_the_servers(tmp_path: Path, name: str, owner: str):
    topology, nodes = take_over(name), {node: FolderNode(node, tmp_path / node) for node in (A, B)}
    instance = topology.clusters[0].instances[0]
    for node in nodes.values():
        node.folder.mkdir()
        (node.folder / f"{name}.pem").write_text(f"certificate of {node.name}\n")
        (node.folder / f"{name}.key").write_text(f"key of {node.name}\n")
        (node.folder / f"{name}.key").chmod(0o640)
    deployment = cast("Deployment", SimpleNamespace(topology=topology, machine=nodes.get))
    assert asyncio.run(has_different_snakeoils(deployment, instance)) == (owner == A)
    for _ in range(2):
        asyncio.run(supply_joining_node(deployment, instance, B, [A]))
    assert (tmp_path / B / f"{name}.pem").read_text() == f"certificate of {owner}\n"
    assert (tmp_path / B / f"{name}.key").read_text() == f"key of {owner}\n"
    assert {file.stat().st_mode & 0o777 for file in (tmp_path / B).glob("*.key*")} == {0o640}
    assert f"key of {B}\n" in {file.read_text() for file in (tmp_path / B).iterdir()}
    assert not asyncio.run(has_different_snakeoils(deployment, instance))


def test_a_renewal_names_the_certificate_that_it_does_not_replace():
    with collect_owed() as notes:
        note_unrenewed_certificates([*load(None).clusters, *take_over("company").clusters])
    (note,) = notes
    assert "/etc/ssl/company.pem" in note
