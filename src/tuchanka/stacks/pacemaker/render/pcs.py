"""The pcs scripts: what an administrator could run by hand, once for the cluster and once for each instance.

Each works on the live cluster or, with ``CIB=file`` in the environment, on a configuration in a file, which is how
the setup stage uses them.

Of ``failback = "automatic"``: a preference for the preferred node alone would do too early, since PAF gives a standby
a score as soon as it is connected, however far behind it is, and keeps scores across restarts. So the preference
holds only where a transient node attribute says that the copy has caught up; Pacemaker forgets such an attribute with
its node.
"""

from tuchanka.base.instance_paths import PG_SOCKETS
from tuchanka.node.links.settings import CUT_OFF_ATTRIBUTE
from tuchanka.node.proxy.names import ProxyNames
from tuchanka.stacks.pacemaker.render import fencing
from tuchanka.stacks.pacemaker.render.helpers import fill_template, name_agent
from tuchanka.stacks.pacemaker.timing.derive import timing_of
from tuchanka.stacks.pacemaker.timing.timeouts import Timing
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_client_subnet, has_two_networks
from tuchanka.topology.types import Cluster, Topology

PREFERENCE = 500
"""More than the difference of the scores (1001 of a primary, 690 or more of a standby that streams) and the
stickiness of the primary and its VIP; so little that a score below 0 stays below 0."""
CUT_OFF_PENALTY = 600
"""More than the ``PREFERENCE`` and the stickiness, and less than the score of any standby that streams."""


def failback_lines(cluster: Cluster, instance: Instance, timing: Timing) -> str:
    """Return the pcs commands that move the primary back to its preferred node; empty if off, or with plain PAF."""
    if instance.failback != "automatic" or timing.helpers.stock:
        return ""
    return fill_template(
        "pcs_failback.sh.j2",
        instance=instance,
        others=[node.name for node in cluster.nodes if node.name != instance.home],
        sockets=PG_SOCKETS,
        score=PREFERENCE,
        timing=timing,
    )


def instance_scripts(topology: Topology, cluster: Cluster, timing: Timing) -> dict[str, str]:
    """Return instance → the script that makes its resources and constraints."""
    return {
        instance.name: fill_template(
            "pcs_instance.sh.j2",
            cluster=cluster,
            instance=instance,
            absent=[node.name for node in cluster.nodes if node.name not in instance.nodes],
            paths=instance.paths,
            sockets=PG_SOCKETS,
            prefix=find_client_subnet(topology, instance.home).prefixlen,
            cut_off=CUT_OFF_ATTRIBUTE if has_two_networks(cluster) else "",
            proxy_works=ProxyNames(instance.name).attribute,
            penalty=CUT_OFF_PENALTY,
            agent=name_agent(timing.helpers),
            timing=timing,
        )
        + failback_lines(cluster, instance, timing)
        for instance in cluster.instances
    }


def scripts(topology: Topology, cluster: Cluster) -> dict[str, str]:
    """Return script name → text of a cluster, in the order in which they are to be run."""
    timing = timing_of(topology, cluster)
    numbered = {"00-cluster.sh": fill_template("pcs_cluster.sh.j2", cluster=cluster, timing=timing)}
    if cluster.fencing.device or cluster.fencing.commit_fence:
        numbered["00-fencing.sh"] = fencing.script(cluster, timing)
    for number, (name, text) in enumerate(instance_scripts(topology, cluster, timing).items(), 1):
        numbered[f"{number:02d}-{name}.sh"] = text
    return numbered
