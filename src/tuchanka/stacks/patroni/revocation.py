"""Has etcd refuse the certificates of former nodes. Without etcd, Patroni starts no server.

etcd reads the list at each connection, but the list's path only at its start.
"""

import tempfile
from collections.abc import Iterable
from pathlib import Path

from tuchanka.base.files import File
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.deployment.secrets import AUTHORITY_DAYS, OPENSSL_S, SIGNING
from tuchanka.machines import programs
from tuchanka.machines.base import Node
from tuchanka.stacks.patroni.etcd_tls import restart_functions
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
    """Put the list in force on one member of etcd after the other."""
    for machine in (deployment.machine(voter.name) for voter in members(deployment.topology, cluster)):
        if await give_revocations(deployment, cluster, machine):
            await machine.run(["sh", "-ec", RESTART_ONCE, "etcd"], timeout=START_S)


async def give_revocations(deployment: Deployment, cluster: Cluster, machine: Node) -> bool:
    """Give a machine the list for the next start of etcd, and say whether there is a list."""
    if revoked := _list_revoked(deployment, cluster):
        content = make_revocation_list(deployment.folder.secrets / f"patroni_{cluster.name}.pem", revoked)
        await machine.run(["sh", "-ec", WRITE_LIST, "revoke"], stdin=content)
        await machine.put({DROP_IN: File(f"[Service]\nEnvironment=ETCD_CLIENT_CRL_FILE={LIST}\n")})
        await machine.run(["systemctl", "daemon-reload"])
    return bool(revoked)


def _list_revoked(deployment: Deployment, cluster: Cluster) -> list[Path]:
    return sorted(deployment.folder.secrets.glob(f"patroni_{cluster.name}.revoked.*"))


def make_revocation_list(authority: Path, certificates: Iterable[Path]) -> bytes:
    """Return a list of version 2 in DER, the form that every release of etcd reads."""
    with tempfile.TemporaryDirectory(prefix="tuchanka-") as folder:
        work = Path(folder)
        (work / "index").touch()
        (work / "number").write_text("01\n")
        own = f"[signer]\ncrlnumber = {folder}/number\nunique_subject = no\n"
        (work / "config").write_text(SIGNING.format(folder=folder, extensions="").replace("[signer]\n", own))
        sign = ["openssl", "ca", "-config", f"{work}/config", "-cert", str(authority)]
        sign += ["-keyfile", str(authority.with_suffix(".key"))]
        for command in (
            *([*sign, "-revoke", str(certificate)] for certificate in certificates),
            [*sign, "-gencrl", "-crldays", str(AUTHORITY_DAYS), "-out", f"{work}/pem"],
            ["openssl", "crl", "-in", f"{work}/pem", "-outform", "DER", "-out", f"{work}/der"],
        ):
            programs.run_now(command, seconds=OPENSSL_S, env={"OPENSSL_CONF": "/dev/null"}, where=str(authority))
        return (work / "der").read_bytes()
