"""Gives all nodes the snakeoil certificate of a single server that was taken over.

Debian generates this self-signed certificate on each machine, under the same path. Clients that verify the single
server trust only its certificate, so they would refuse every other node.
"""

from pathlib import PurePosixPath

from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.machines.providers.machine import Executor
from tuchanka.postgres.single_server import read_as_postgres
from tuchanka.topology.instance import Instance

NAME = "ssl-cert-snakeoil"
WRITE_S = 60.0
# Arguments: the key's file, the certificate's file, and the size of each. The input has the two contents.
# Only complete files are renamed, and the certificate is last, because it shows that the work is done.
REPLACE = """\
for file in "$1" "$2"; do
    [ -e "$file.before-tuchanka" ] || cp -p "$file" "$file.before-tuchanka"
    cp -p "$file" "$file.tuchanka-new"
done
dd bs=1 count="$3" status=none > "$1.tuchanka-new"; cat > "$2.tuchanka-new"
[ "$(stat --format=%s "$2.tuchanka-new")" = "$4" ]
sync "$1.tuchanka-new" "$2.tuchanka-new"
mv -T "$1.tuchanka-new" "$1"; mv -T "$2.tuchanka-new" "$2"; sync "${1%/*}" "${2%/*}"
"""


def locate_snakeoil(instance: Instance) -> tuple[str, str] | None:
    """Return the files of the key and the certificate, or ``None`` unless the instance has inherited them. Pure."""
    settings = instance.inherited.settings if instance.inherited else {}
    key, certificate = settings.get("ssl_key_file", ""), settings.get("ssl_cert_file", "")
    return (key, certificate) if PurePosixPath(key).stem == PurePosixPath(certificate).stem == NAME else None


async def has_different_snakeoils(deployment: Deployment, instance: Instance) -> bool:
    """Say whether the instance has inherited the snakeoil certificate, and its nodes have different ones."""
    if not (files := locate_snakeoil(instance)):
        return False
    reads = (deployment.machine(node).run(["cat", files[1]], check=False) for node in instance.nodes)
    return len({done.stdout for done in await together(*reads) if not done.status}) > 1


async def share_snakeoil(instance: Instance, source: Node, target: Node) -> None:
    """Replace the target's snakeoil certificate and key by the source's, if the instance has inherited them.

    The files keep their owners and modes, and their first versions stay beside them. Safe to repeat.
    """
    if not (files := locate_snakeoil(instance)):
        return
    assert isinstance(source, Executor)  # noqa: S101 - every machine is
    key, certificate = [(await read_as_postgres(source, path)).encode() for path in files]
    if (await target.run(["cat", files[1]])).stdout.encode() != certificate:
        argv = ["sh", "-ec", REPLACE, "replace", *files, str(len(key)), str(len(certificate))]
        await target.run(argv, stdin=key + certificate, timeout=WRITE_S)
