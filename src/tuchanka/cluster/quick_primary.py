"""Finds the primary for a command that only connects to it, without a look at the whole cluster where possible."""

import shlex

from tuchanka.base.sections import limited
from tuchanka.base.waiting import apart
from tuchanka.cluster.contract.stack import find_primary_node
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.machines.servers import Server
from tuchanka.topology.instance import Instance
from tuchanka.topology.types import Cluster

# Arguments: the data directory and the port.
SHOW_ROLE = """\
cd "$0" && pid=$(head -n 1 postmaster.pid) && [ "$(sed -n 4p postmaster.pid)" = "$1" ] || exit 0
if [ -e standby.signal ]; then
    ! pgrep -P "$pid" -f 'walreceiver +streaming' > /dev/null || echo standby
else
    ! pgrep -P "$pid" -f 'walsender .* streaming' > /dev/null || echo primary
fi
"""
ANSWER_S = 3


async def locate_primary(deployment: Deployment, cluster: Cluster, instance: Instance) -> str:
    """Return the node from which all other copies stream; in any other state, the answer of ``find_primary_node``.

    The first way is only for servers that have all accepted a login, so that a lost server is not awaited twice.
    """
    script = limited(ANSWER_S, shlex.join(["sh", "-c", SHOW_ROLE, instance.paths.data, str(instance.port)]))
    machines = [deployment.machine(name) for name in instance.nodes]
    if all(isinstance(machine, Server) and machine.login for machine in machines):
        answers, _ = await apart(*(ask(machine, script, timeout=ANSWER_S) for machine in machines))
        roles = [answer.stdout.strip() for answer in answers]
        if roles.count("primary") == 1 and roles.count("standby") == len(machines) - 1:
            return instance.nodes[roles.index("primary")]
    return await find_primary_node(deployment, cluster, instance)
