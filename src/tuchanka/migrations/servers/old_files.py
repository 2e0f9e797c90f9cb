"""Files that earlier versions have written differently, or have left without a record."""

from dataclasses import replace
from pathlib import Path

from tuchanka.base.files import File
from tuchanka.base.quoting import with_variables
from tuchanka.cluster.deployment.record import REPLACED
from tuchanka.machines.base import Node
from tuchanka.node.main import PROGRAMS
from tuchanka.services.node_package import HOME
from tuchanka.topology.types import Cluster, Topology

FORMER_RIGHTS = {"postgresql.conf": "640 postgres:postgres"}
"""The mode and owner that a file of this name had before revision 24."""
OLD_BUNDLES = tuple(f"{HOME}/{name}/tuchanka/" for name in PROGRAMS)
"""Before revision 13, each program had its own modules. They stay for as long as the program runs."""
REMOVE_BUNDLES = Path(__file__).with_name("remove_bundles.sh").read_text(encoding="utf-8")
REMOVE_PATCHED_PAF = """\
cd /etc/systemd/system
rm -f pacemaker.service.d/patch-paf.conf
[ ! -e patch-paf.service ] || { rm patch-paf.service; systemctl daemon-reload; }
for name in patch_paf paf_shortcuts paf; do rm -f "/usr/lib/ocf/resource.d/tuchanka/$name.pl"; done
"""
"""Before revision 53, each node generated its resource agent from PAF."""


def name_ports(pgpass: File, ports: set[int]) -> File:
    """Return a .pgpass file in its old form: a line for each port, in place of the wildcard port. Pure."""
    lines = (pgpass.content.replace("*:*:", f"*:{port}:", 1) for port in sorted(ports))
    return replace(pgpass, content="".join(lines))


def render_source_removal(cluster: Cluster) -> str:
    """Return the script that deletes a leftover pgBackRest setting which points a node at a foreign archive. Pure."""
    paths = (f"/etc/pgbackrest/conf.d/source-{instance.name}.conf" for instance in cluster.instances)
    return "".join(f"[ ! -e {path} ] || {{ rm {path}; sync /etc/pgbackrest/conf.d; }}\n" for path in paths)


async def remove_old_files(topology: Topology, machine: Node) -> None:
    """Delete the obsolete programs and settings of earlier versions from a machine that was just updated."""
    script = REMOVE_PATCHED_PAF + REMOVE_BUNDLES
    if topology.archive and topology.is_node(machine.name):
        script = render_source_removal(topology.cluster_of(machine.name)) + script
    await machine.run(["sh", "-e"], stdin=with_variables(script, home=HOME, replaced=REPLACED).encode())
