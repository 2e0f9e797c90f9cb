"""Reads from the nodes the secret files that the topology names and this administrator doesn't have.

The content stays in memory. Only a file that the applied topology names is borrowed, so a misspelled path is still an
error, and a local file always has precedence.
"""

import base64
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

from tuchanka.base.waiting import apart
from tuchanka.cluster.contract.blueprint import blueprint_of
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.machines.providers.machine import GET_S, Executor
from tuchanka.manage.install import own_files
from tuchanka.node.archive.paths import SECRETS, STORE_CA
from tuchanka.node.roles.settings import DIRECTORY_PASSWORD
from tuchanka.services import monitor
from tuchanka.services.accounts.nodes import SERVER_KEYTAB
from tuchanka.services.base import DIRECTORY_CA
from tuchanka.services.proxy.service import locate_tls_file
from tuchanka.topology.endpoint import list_proxied
from tuchanka.topology.types import Topology

# Arguments: paths. For each that exists it prints the path, the time of its last change, and its content.
READ = 'for file; do [ ! -f "$file" ] || echo "$file $(stat --format=%Y "$file") $(base64 --wrap=0 "$file")"; done'


@dataclass(frozen=True, slots=True)
class Source:
    """The ``local`` file is installed on nodes as ``remote``: as a whole, or as the values of these ``options``."""

    local: str
    remote: str
    options: tuple[str, ...] = ()

    def extract(self, installed: bytes) -> bytes:
        """Return the content of the local file, given that of the remote file."""
        if not self.options:
            return installed
        lines = (re.search(rb"^%b=(.*)$" % option.encode(), installed, re.MULTILINE) for option in self.options)
        return b"".join(line[1] + b"\n" for line in lines if line)


def sources_of(topology: Topology) -> Iterator[Source]:
    """Yield where the nodes have each file that the topology names. Pure."""
    for cluster in topology.clusters:
        # Each password is replaced by the path of its local file, which shows where the stack installs it.
        paths = {device.node: device.password_file or "" for device in cluster.fencing.devices}
        for node in cluster.nodes:
            for remote, file in blueprint_of(cluster.stack).fencing_files(cluster, node.name, paths).items():
                if (local := file.content.removesuffix("\n")) in filter(None, paths.values()):
                    yield Source(local, remote)
        for instance in cluster.instances:
            named = instance.proxy.tls_files if instance.proxy else {}
            yield from (Source(local, locate_tls_file(instance, key)) for key, local in named.items())
    directory, realm, archive = topology.accounts.directory, topology.accounts.realm, topology.archive
    others = (
        (directory and directory.password_file, DIRECTORY_PASSWORD, ()),
        (directory and directory.ca_file, DIRECTORY_CA, ()),
        (realm and realm.keytab_file, SERVER_KEYTAB, ()),
        *((local, remote, ()) for _, local, remote in monitor.list_secret_files(topology)),
    )
    yield from (Source(local, remote, options) for local, remote, options in others if local)
    for repository, place in archive.repositories.items() if archive else ():
        own = (
            (place.key_file, SECRETS, ("repo1-s3-key", "repo1-s3-key-secret")),
            (place.passphrase_file, SECRETS, ("repo1-cipher-pass",)),
            (place.ca_file, STORE_CA, ()),
        )
        yield from (Source(local, repository.locate(remote), options) for local, remote, options in own if local)


async def borrow_missing(deployment: Deployment, retired_variables: Iterable[str] = ()) -> None:
    """Make each missing file of the deployment's topology readable by ``own_files``, if a node that answers has it.

    Where the nodes differ, the newest content counts: a colleague may have begun to replace it. A variable is
    borrowed only as one of the ``retired_variables``, which the user's file no longer names.
    """
    missing = own_files.missing_files(deployment.topology) | {*retired_variables}
    if not (sources := {source for source in sources_of(deployment.topology) if source.local in missing}):
        return

    async def read(node: Node) -> list[str]:
        # Not by ``run``, which writes the output into the log.
        assert isinstance(node, Executor)  # noqa: S101 - every server is
        argv = ["sh", "-c", READ, "read-secrets", *sorted({source.remote for source in sources})]
        return (await node.execute(argv, b"", None, GET_S))[1].decode().splitlines()

    topology = deployment.topology
    names = (machine.name for machine in topology.machines)
    holders = (name for name in names if topology.is_node(name) or list_proxied(topology, name))
    answers, _ = await apart(*(read(deployment.machine(name)) for name in holders))
    found = [line.split(" ") for lines in answers for line in lines]
    for remote, _, content in sorted(found, key=lambda words: int(words[1])):
        for source in sources:
            if source.remote == remote:
                own_files.lend(Path(source.local), source.extract(base64.b64decode(content)))
