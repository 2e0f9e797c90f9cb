"""Finds the connected clients that a plan's rules would refuse.

A reload ends no session, so such a client would fail only at its next login, long after ``apply`` has succeeded.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from ipaddress import ip_address
from itertools import product

from tuchanka.base.errors import CommandFailed, DeadlineExceeded, MachineError, Problem
from tuchanka.cluster.contract.blueprint import with_topology
from tuchanka.cluster.contract.stack import machine_files
from tuchanka.cluster.deployment.model import Deployment, Lab
from tuchanka.cluster.deployment.servers import Servers
from tuchanka.manage.apply.planning.membership import map_instances
from tuchanka.manage.apply.planning.model import Plan, Unseen, is_taken
from tuchanka.node.postgres.psql import psql
from tuchanka.node.proxy.names import ProxyNames
from tuchanka.node.session import CONSOLE
from tuchanka.postgres.logins import SESSIONS, Login, is_refused, parse_pooler_clients, parse_sessions
from tuchanka.postgres.privileged_logins import list_cluster_logins
from tuchanka.postgres.proxy_access import find_proxy_rules
from tuchanka.postgres.single_server import read_rules
from tuchanka.topology.endpoint import list_proxy_ports
from tuchanka.topology.instance import Instance
from tuchanka.topology.links import find_client_address, list_addresses
from tuchanka.topology.types import Topology

HINT = (
    "change that client first, or admit it with ssl, client_networks, privileged_clients or hba; "
    "to lock it out, pass --prune"
)
NO_CONNECTION = 2
"""The exit status of psql if no server answers."""
# Arguments: the directory of PgBouncer's socket, its port, and the login.
SHOW_CLIENTS = '[ ! -S "$0/.s.PGSQL.$1" ] || exec psql -Xw --csv -h "$0" -p "$1" -c "SHOW CLIENTS" "$2"'


async def add_lockouts(deployment: Lab | Servers, topology: Topology, plan: Plan, *, take_over: bool) -> Plan:
    """Return the plan for ``topology`` with the clients that it would lock out, each of which is a warning, too."""
    search = _ClientSearch(deployment.topology, with_topology(deployment, topology))
    applied = map_instances(deployment.topology)
    taken = (difference for difference in plan.differences if is_taken(difference, take_over=take_over))
    changed = {(difference.where, difference.subject) for difference in taken}
    lockouts, unseen = list[Problem](), [*plan.unseen]
    for name, instance in map_instances(topology).items():
        cluster = topology.cluster_with_instance(name)
        servers = [node for node in instance.nodes if (node, _locate_rules(instance)) in changed]
        servers += (takeover.node for takeover in plan.takeovers if takeover.instance == name)
        replicas = (replica.name for replica in cluster.replicas if deployment.topology.is_replica(replica.name))
        servers += filter(plan.replicas.get, replicas)
        try:
            for server in servers:
                lockouts += _report(server, await search.find_at_server(instance, server))
            for proxy in _list_staying_proxies(applied.get(name), instance):
                files = [path for machine, path in changed if machine == proxy]
                lockouts += _report(proxy, await search.find_at_proxy(instance, proxy, files))
        except (MachineError, DeadlineExceeded) as error:
            unseen.append(Unseen(cluster.name, f"the clients of {name}: {error}"))
    return replace(plan, lockouts=tuple(lockouts), warnings=(*plan.warnings, *lockouts), unseen=tuple(unseen))


def _locate_rules(instance: Instance) -> str:
    return f"{instance.paths.config}/pg_hba.conf"


def _list_staying_proxies(applied: Instance | None, desired: Instance) -> list[str]:
    """Return the machines that run a proxy of the instance before and after the change."""
    if not (applied and applied.proxy and desired.proxy):
        return []
    return [name for name in desired.proxy.machines if name in applied.proxy.machines]


def _report(machine: str, clients: Iterable[str]) -> list[Problem]:
    what = "the new rules would refuse a client that is connected now: "
    return [Problem(machine, what + client, HINT, "warning") for client in sorted({*clients})]


@dataclass(frozen=True, slots=True)
class _ClientSearch:
    """Asks the machines of the ``applied`` topology for the clients that the ``desired`` deployment would refuse."""

    applied: Topology
    desired: Deployment

    async def find_at_server(self, instance: Instance, server: str) -> list[str]:
        """Describe the clients of the instance's server on a machine that its desired pg_hba.conf refuses."""
        done = await psql(self.desired.machine(server), instance.port, SESSIONS, check=False)
        if done.status not in {0, NO_CONNECTION}:  # the plan reports a server that does not answer
            raise CommandFailed(server, "psql", done.status, done.stderr)
        rules = machine_files(self.desired.topology, server)[_locate_rules(instance)].content
        return self._describe_refused(instance, parse_sessions(done.stdout), rules)

    async def find_at_proxy(self, instance: Instance, proxy: str, changed: Collection[str]) -> list[str]:
        """Describe the clients of the instance's proxy on a machine that its ``changed`` files refuse."""
        topology, machine, names = self.desired.topology, self.desired.machine(proxy), ProxyNames(instance.name)
        running, files = map_instances(self.applied)[instance.name], machine_files(topology, proxy)
        (port, unpooled_port), clients = list_proxy_ports(self.applied, running), []
        if (path := names.find_config("pgbouncer_hba.conf")) in changed and path in files:
            done = await machine.run(["sh", "-c", SHOW_CLIENTS, names.console, str(port), CONSOLE], user="postgres")
            clients += self._describe_refused(instance, parse_pooler_clients(done.stdout), files[path].content)
        if names.find_config("haproxy.cfg") in changed:
            address = find_client_address(self.applied.machine(proxy))
            admitted = find_proxy_rules(topology, instance).passing
            ports = {unpooled_port} if running.proxy and running.proxy.is_pooled else {port, unpooled_port}
            if running.proxy and running.proxy.read_port:
                ports.add(running.proxy.read_port)
            for bound, listening in product(filter(None, (address, running.proxy and running.proxy.vip)), ports):
                done = await machine.run(["ss", "-Htn", "state", "established", "src", f"{bound}:{listening}"])
                peers = {ip_address(line.split()[-1].rpartition(":")[0]) for line in done.stdout.splitlines()}
                refused = (peer for peer in peers - {address} if not any(peer in network for network in admitted))
                clients += (f"{peer} on port {listening}" for peer in refused)
        return clients

    def _describe_refused(self, instance: Instance, logins: Iterable[Login], rules: str) -> list[str]:
        """Describe the logins that the text ``rules`` refuses, except the cluster's, which change with the rules."""
        hosts = (*self.applied.machines, *self.desired.topology.machines, *instance.vips)
        addresses = {address for host in hosts for address in list_addresses(host)}
        own_roles, lines = list_cluster_logins(instance), read_rules(rules)
        of_clients = (login for login in logins if not (login.role in own_roles and login.address in addresses))
        return [login.describe() for login in of_clients if is_refused(login, lines)]
