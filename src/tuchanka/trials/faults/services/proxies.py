"""Faults of a proxy. Clients go on through another proxy, which they list or which gets the proxies' VIP."""

from dataclasses import replace

from tuchanka.topology.endpoint import list_proxy_hosts
from tuchanka.topology.network import PROXY
from tuchanka.trials.faults.fault import Target
from tuchanka.trials.faults.services.servers import FREEZE, WAKE, Failure, failures, machines_on, run_on_all

UNITS = "'proxy-haproxy@*' 'proxy-pgbouncer@*'"
KILLED = Failure(
    "proxy-killed",
    "kills HAProxy and PgBouncer",
    f"systemctl kill --signal=KILL {UNITS}\n",
    "systemd restarts a proxy, and the cluster is not affected.",
)
HUNG = Failure(
    "proxy-hung",
    "freezes HAProxy and PgBouncer on one machine, so that connections are accepted but never answered",
    FREEZE.format(UNITS),
    "A proxy is no single point of failure.",
)
EXPECT = "the proxy's sessions end or hang, and clients reconnect; the cluster is not affected"


async def wake_proxies(target: Target) -> None:
    """Let frozen proxies continue on the target's machines, which may be nodes."""
    hosts = {host.name for host in list_proxy_hosts(target.deployment.topology)}
    machines = await machines_on(machine for machine in target.machines if machine.name in hosts)
    await run_on_all(machines, WAKE.format(UNITS))


FAULTS = tuple(
    replace(fault, heal=wake_proxies, predicts=None, exempt=("unhindered",))
    for fault in failures(PROXY, WAKE.format(UNITS), EXPECT, KILLED, HUNG)
    if fault.scope == "service"
)
