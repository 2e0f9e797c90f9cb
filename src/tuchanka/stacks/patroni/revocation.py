"""Has etcd refuse the certificates of former nodes. Without etcd, Patroni starts no server.

etcd reads the list at each connection, but the list's path only at its start.
"""

from collections.abc import Iterable
from pathlib import Path

from tuchanka.base.files import File
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.base import Node
from tuchanka.machines.pki import make_revocation_list
from tuchanka.stacks.patroni.etcd_restart import restart_functions
from tuchanka.stacks.patroni.names import ETCD, members
from tuchanka.stacks.patroni.operate import START_S
from tuchanka.stacks.patroni.render import UNITS
from tuchanka.topology.types import Cluster

DROP_IN, LIST = (f"{UNITS}/etcd.service.d/revoked.{suffix}" for suffix in ("conf", "crl"))
WRITE_LIST = (
    f'install -D -m 644 /dev/stdin {LIST}.new; sync {LIST}.new; mv {LIST}.new {LIST}; sync "$(dirname {LIST})"'
)
RESTART_ONCE = f"""\
{restart_functions()}
grep -qsz ^ETCD_CLIENT_CRL_FILE= "/proc/$(systemctl show --value --property=MainPID {ETCD})/environ" ||
    {{ hand_over_lead; restart_etcd; }}
"""


def revoke_certificates(deployment: Deployment, cluster: Cluster, nodes: Iterable[str]) -> None:
    """Record the certificates of these nodes as revoked; a later node of the same name gets a new certificate."""
    for node in nodes:
        certificate = deployment.folder.secrets / f"patroni_{cluster.name}_for_{node}.pem"
        if certificate.exists():
            number = len(_list_revoked(deployment, cluster))
            certificate.rename(certificate.with_name(f"patroni_{cluster.name}.revoked.{number}"))


async def enforce_revocations(deployment: Deployment, cluster: Cluster) -> None:
    """Install the certificate revocation list on each etcd member in turn, restarting it for its first list."""
    for machine in (deployment.machine(voter.name) for voter in members(deployment.topology, cluster)):
        if await give_revocations(deployment, cluster, machine):
            await machine.run(["sh", "-ec", RESTART_ONCE, "etcd"], timeout=START_S)


async def give_revocations(deployment: Deployment, cluster: Cluster, machine: Node) -> bool:
    """Install etcd's certificate revocation list on a machine, without a restart; false if nothing is revoked."""
    if revoked := _list_revoked(deployment, cluster):
        content = make_revocation_list(deployment.folder.secrets / f"patroni_{cluster.name}.pem", revoked)
        await machine.run(["sh", "-ec", WRITE_LIST, "revoke"], stdin=content)
        await machine.put({DROP_IN: File(f"[Service]\nEnvironment=ETCD_CLIENT_CRL_FILE={LIST}\n")})
        await machine.run(["systemctl", "daemon-reload"])
    return bool(revoked)


def _list_revoked(deployment: Deployment, cluster: Cluster) -> list[Path]:
    return sorted(deployment.folder.secrets.glob(f"patroni_{cluster.name}.revoked.*"))
