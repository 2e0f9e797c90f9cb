"""PostgreSQL's servers of several versions in a small container, for what only they can answer about a move.

It has the lab's image, and mounts, processes and a network of its own, but neither a cluster nor systemd. All of it
ends with its first process, which ends with the one that asked for it, however that ends.
"""

import asyncio
import contextlib
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any, cast

from tests.fake_machines import replace_stack
from tests.topologies import add_weak_keys
from tests.users_psql import psql
from tuchanka.base.instance_paths import InstancePaths
from tuchanka.base.processes import start_with_pipes
from tuchanka.base.runner import ENVIRONMENT
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.folder import StateFolder
from tuchanka.cluster.deployment.model import Lab
from tuchanka.cluster.deployment.secrets import authority_files, certificate_files
from tuchanka.machines.base import Provider
from tuchanka.machines.providers.machine import Executor, not_ended
from tuchanka.machines.providers.provider import LabProvider
from tuchanka.machines.providers.registry import make
from tuchanka.node.postgres import pg_ctl
from tuchanka.node.postgres.psql import AS_POSTGRES
from tuchanka.stacks.common.instance import initdb, replicator_sql
from tuchanka.topology.instance import Instance
from tuchanka.topology.load import parse
from tuchanka.topology.types import Cluster, Topology

NODE = "one"
HEAD = """
name = "servers"
[network]
subnet = "192.168.99.0/24"
host = "192.168.99.254"
[sites.here]
[witness]
name = "witness"
address = "192.168.99.251"
site = "here"
[clusters.all]
witness = true
[clusters.all.nodes]
one = { address = "192.168.99.11", site = "here" }
two = { address = "192.168.99.12", site = "here" }
"""
INSTANCE = """
[clusters.all.instances.v{version}]
postgresql = {version}
port = {port}
home = "one"
primary_vip = {{ name = "v{version}", address = "192.168.99.{version}" }}
"""
# Arguments: a folder on the host, and the image. What is written stays in memory, the data too. The shell takes leave
# of servers that ended, as an init would, while it waits for the end of its input: for ours.
FIRST = """\
set -e
mount --make-rprivate /
mount -t tmpfs tmpfs "$1"
mkdir "$1/upper" "$1/work" "$1/root"
mount -t overlay -o "lowerdir=$2,upperdir=$1/upper,workdir=$1/work" overlay "$1/root"
mount --rbind /dev "$1/root/dev"
mount -t proc proc "$1/root/proc"
mount -t tmpfs tmpfs "$1/root/run"
ip link set lo up
ip address add 192.168.99.11/24 dev lo
exec chroot "$1/root" sh -c 'echo ready; cat; exit'
"""
# What a server logs is read when a test fails.
LOG = "/var/log/postgresql/{}.log"


class Container(Executor):
    """A ``Node`` whose commands run in the container."""

    name = NODE

    def __init__(self, first: int) -> None:
        self.first = first

    async def command(self, argv: Sequence[str]) -> list[str]:
        return ["nsenter", f"--target={self.first}", "--mount", "--net", "--pid", "--root", "--wd", "--", *argv]

    async def execute(
        self, argv: Sequence[str], stdin: bytes, user: str | None, timeout: float
    ) -> tuple[int, bytes, bytes]:
        whole = await self.command([*(AS_POSTGRES.split() if user else []), *argv])
        process = await start_with_pipes(whole, ENVIRONMENT)
        try:
            async with asyncio.timeout(timeout):
                out, err = await process.communicate(stdin)
        except TimeoutError as error:
            raise not_ended(self.name, argv, timeout) from error
        finally:
            if process.returncode is None:
                process.kill()
                await process.wait()
        return process.returncode or 0, out, err

    async def wait_ready(self) -> None:
        """It always is."""


@contextmanager
def container(image: Path) -> Iterator[Container]:
    """Give a container of the image; everything in it ends with the block."""
    with tempfile.TemporaryDirectory(prefix="tuchanka-servers-") as folder:
        spaces = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child=KILL"]
        argv = [*spaces, "sh", "-c", FIRST, "sh", folder, str(image)]
        process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "ready\n"
            (first,) = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
            yield Container(int(first))
        finally:
            process.kill()
            process.communicate()


class Servers:
    """What a lab asks of its provider and its stack, for instances that are each one server in the container."""

    def __init__(self, node: Container) -> None:
        self.node = node

    def machine(self, name: str) -> Container:
        assert name == NODE
        return self.node

    async def read_roles(self, lab: Lab, cluster: Cluster, instance: Instance) -> Mapping[str, str]:
        answer = await psql(self.node, instance.port, "select pg_is_in_recovery();\n", check=False)
        return {NODE: {"f\n": "primary", "t\n": "standby"}.get(answer.stdout, "stopped")}


def topology(versions: Sequence[int]) -> Topology:
    """One node with an instance of each version, ``v15`` and so on, which has no standby."""
    text = HEAD + "".join(INSTANCE.format(version=version, port=5400 + version) for version in versions)
    whole = parse(add_weak_keys(text), "servers")
    (cluster,) = whole.clusters
    alone = tuple(replace(one, nodes=(NODE,), standby_vips=()) for one in cluster.instances)
    return replace(whole, clusters=(replace(cluster, nodes=cluster.nodes[:1], instances=alone),))


def image(folder: Path, wanted: Topology) -> Path:
    """Return the image that a lab of the topology has; it is built where it isn't there."""
    provider = make(folder, wanted, watchdog_s=1.0)
    assert isinstance(provider, LabProvider)
    asyncio.run(provider.make_image(lambda _: None))
    return provider.image_of(NODE)


@contextmanager
def servers(folder: Path, versions: Sequence[int]) -> Iterator[Lab]:
    """Give a lab whose only machine is a container, with a server of each version; see ``topology``."""
    wanted = topology(versions)
    with container(image(folder, wanted)) as node:
        known: Any = Servers(node)
        lab = Lab(StateFolder(folder), wanted, cast("Provider", known))
        for instance in instances(lab):
            asyncio.run(serve(lab, instance))
        with replace_stack(known):
            yield lab


def instances(lab: Lab) -> tuple[Instance, ...]:
    return lab.topology.clusters[0].instances


async def serve(lab: Lab, instance: Instance, *, settings: str = "") -> None:
    """Make the instance's server anew, with the configuration that it has in a lab, and start it."""
    node, paths = lab.machine(NODE), instance.paths
    files = machine_files(lab.topology, NODE)
    await node.put({path: file for path, file in files.items() if path.startswith(paths.config)})
    await node.put(certificate_files(lab.folder, lab.topology, lab.topology.machine(NODE)))
    await node.put(authority_files(lab.folder, lab.topology))
    for path in (paths.config, paths.data):
        await node.run(["install", "--directory", "--owner=postgres", "--group=postgres", str(Path(path).parent)])
    await node.run(["install", "--directory", "--owner=postgres", "--group=postgres", "/run/postgresql"])
    await node.run(["rm", "-rf", paths.data])
    await initdb(node, paths, "C.UTF-8")
    await start(lab, instance, settings=settings)
    await psql(node, instance.port, replicator_sql(lab.secrets().replication))


async def start(lab: Lab, instance: Instance, *, settings: str = "") -> None:
    """Start the instance's server; no commit waits for the disk."""
    said = f"-c log_destination=stderr -c fsync=off -c archive_mode=off -c shared_preload_libraries= {settings}"
    paths: InstancePaths = instance.paths
    command = [f"{paths.programs}/pg_ctl", "start", "-D", paths.config, "-w", "-s", "-l", LOG.format(instance.name)]
    await lab.machine(NODE).run([*command, "-o", said], user="postgres")


async def stop(lab: Lab, instance: Instance) -> None:
    """Stop the instance's server, if it runs."""
    with contextlib.suppress(AssertionError):
        await pg_ctl.stop(lab.machine(NODE), instance.paths, check=False)


async def ask(lab: Lab, name: str, statements: str, database: str = "shop") -> list[str]:
    """Return the lines that the statements give on the server of an instance."""
    instance = lab.topology.clusters[0].instance(name)
    return (await psql(lab.machine(NODE), instance.port, statements, database=database)).stdout.splitlines()


async def errors(lab: Lab, instance: Instance) -> str:
    """Return the last errors that the server has logged."""
    found = ["grep", "-A3", "-E", "ERROR: |FATAL: |PANIC: ", LOG.format(instance.name)]
    return "\n".join((await lab.machine(NODE).run(found, check=False)).stdout.splitlines()[-40:])
