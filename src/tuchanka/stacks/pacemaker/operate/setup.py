"""The setup of a cluster: certificates, instances, and the cluster's configuration, written before its first start.

The configuration is made in a file by the same pcs scripts an administrator would run, and put on every node. So the
first election already knows the short ``dc-deadtime``, instead of waiting out Pacemaker's default of 20 s.

TLS between the quorum device's server on the witness and the nodes follows corosync-qnetd-certutil(8) and
corosync-qdevice-net-certutil(8), with their names and folders. But the nodes' certificate is made on the witness, and
the nodes get the database that it is in: the way by PKCS#12 files, which that manual describes, costs a minute of a
slow processor in protecting the key on its way.
"""

from collections.abc import Sequence
from pathlib import Path

from tuchanka.base.files import File
from tuchanka.base.quoting import with_variables
from tuchanka.base.waiting import together
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.servers import Bare
from tuchanka.cluster.deployment.system import ENABLE
from tuchanka.machines.base import Node, make_ready
from tuchanka.node.crm import CIB
from tuchanka.node.postgres.identity import RECORDS
from tuchanka.stacks.common import instance as instances
from tuchanka.stacks.pacemaker.render import pcs_scripts
from tuchanka.stacks.pacemaker.render.pcs import scripts
from tuchanka.topology.types import Cluster

SERVER = "/etc/corosync/qnetd/nssdb"
CLIENT = "/etc/corosync/qdevice/net"
CERTUTIL_S = 60.0
# The daemon runs as a user of its own, which must be able to read its keys.
INSTALL = f"""\
test -s {SERVER}/qnetd-cacert.crt || {{ rm -rf {SERVER}; corosync-qnetd-certutil -i; }}
chown -R coroqnetd:coroqnetd /etc/corosync/qnetd
{ENABLE} corosync-qnetd
systemctl start corosync-qnetd
"""
MAKE = with_variables(Path(__file__).with_name("qdevice_certificate.sh").read_text(encoding="utf-8"), server=SERVER)
AUTHORITY = "certutil -L -a -n 'QNet CA' -d \"$1\""
HAS_CERTIFICATES = f"cd {SERVER}; test -s qnetd-cacert.crt; test -s key4.db; certutil -L -n 'QNetd Cert' -d ."
TAKE = f"""\
rm -rf {CLIENT}/new
mkdir -p {CLIENT}/new
cd {CLIENT}
base64 --decode | tar --extract --directory=new
sync new/nssdb/* new/nssdb
[ ! -e nssdb ] || mv nssdb new/old
mv new/nssdb nssdb
sync .
rm -rf new
"""
# The running server reads the trust of a certificate at each new connection.
REVOKE = f"""\
cd {SERVER}
for file in "cluster-$1.crt".*; do
    [ ! -e "$file" ] || certutil -A -d . -f pwdfile.txt -n "Revoked $1" -t p,p,p -i "$file"
done
sync ./*.db
"""


def find_witness(deployment: Deployment, cluster: Cluster) -> Node | None:
    """Return the machine of the cluster's quorum device, if it has one."""
    witness = deployment.topology.witness
    return deployment.machine(witness.name) if cluster.witness and witness else None


async def install_qnetd(witness: Node, *, anew: bool) -> None:
    """Have the server run, and start on boot; it keeps no cluster's data.

    ``anew``: with another certificate authority than it has, for that of an image is every lab's.
    """
    if anew:
        await witness.run(["rm", "-rf", SERVER])
    await witness.run(["sh", "-ec", INSTALL], timeout=CERTUTIL_S)


async def has_certificates(witness: Node) -> bool:
    """Say whether the quorum server could start again; a running server does not miss its files."""
    return not (await witness.run(["sh", "-ec", HAS_CERTIFICATES], check=False)).status


async def enroll_strangers(witness: Node, nodes: Sequence[Node], cluster: Cluster) -> None:
    """Enroll the nodes that don't know the witness's certificate authority."""
    if strangers := await find_strangers(witness, nodes):
        await enroll_nodes(witness, strangers, cluster)


async def find_strangers(witness: Node, nodes: Sequence[Node]) -> list[Node]:
    """Return the nodes that don't know the witness's certificate authority."""
    authority = await witness.run(["sh", "-c", AUTHORITY, "certutil", SERVER])
    known = await together(
        *(node.run(["sh", "-c", AUTHORITY, "certutil", f"{CLIENT}/nssdb"], check=False) for node in nodes)
    )
    return [node for node, own in zip(nodes, known, strict=True) if own.stdout != authority.stdout]


async def enroll_nodes(witness: Node, nodes: Sequence[Node], cluster: Cluster) -> None:
    """Give the nodes of a cluster the certificate with which they may ask the server."""
    made = await witness.run(["sh", "-ec", MAKE, "make", cluster.name], timeout=CERTUTIL_S)
    await together(*(node.run(["sh", "-ec", TAKE], stdin=made.stdout.encode()) for node in nodes))


async def revoke_earlier_certificates(witness: Node, cluster: Cluster) -> None:
    """Have the server accept only the cluster's latest certificate; other clusters are not affected."""
    await witness.run(["sh", "-ec", REVOKE, "revoke", cluster.name], timeout=CERTUTIL_S)


SCRIPT_S = 120.0
WORK = "/root/pcs"


async def set_up_cluster(deployment: Lab | Bare, cluster: Cluster) -> None:
    """Make the cluster ready to be started."""
    nodes = deployment.nodes(cluster)
    witness = find_witness(deployment, cluster)
    machines = (*nodes, witness) if witness else nodes
    await together(*map(make_ready, machines))
    certificates = [enroll_nodes(witness, nodes, cluster)] if witness else []
    await together(
        write_configuration(deployment, cluster, nodes),
        *certificates,
        *(instances.setup(deployment, instance) for instance in cluster.instances),
    )


async def write_configuration(deployment: Lab | Bare, cluster: Cluster, nodes: Sequence[Node]) -> None:
    """Run the pcs scripts on a file on one node, and make that file every node's configuration."""
    by = nodes[-1]  # the first ones are making databases meanwhile
    rendered = scripts(deployment.topology, cluster)
    runner = f"{WORK}/pcs_scripts.py"
    await by.put(
        {
            runner: File(Path(pcs_scripts.__file__).read_text(encoding="utf-8")),
            **{f"{WORK}/{name}": File(text, mode=0o755) for name, text in rendered.items()},
        }
    )
    file = f"{WORK}/cib.xml"
    await by.run(["sh", "-c", 'cibadmin --empty > "$1"', "sh", file])
    command = ["env", f"CIB={file}", "python3", runner, *(f"{WORK}/{name}" for name in rendered)]
    await by.run(command, timeout=SCRIPT_S * len(rendered))
    text = (await by.get(file)).decode()
    for node in nodes:
        await node.run(["sh", "-c", f"rm -f /var/lib/pacemaker/cib/cib* {RECORDS}/*"])
        await node.put({CIB: File(text, mode=0o600, owner="hacluster", group="haclient")})
