"""Faults of a proxy. Clients list the proxies of all sites, and go on through another proxy."""

from dataclasses import replace

from tuchanka.topology.network import PROXY
from tuchanka.trials.faults.services.servers import FREEZE, WAKE, Failure, failures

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

FAULTS = tuple(
    replace(fault, predicts=None, exempt=("unhindered",))
    for fault in failures(PROXY, WAKE.format(UNITS), EXPECT, KILLED, HUNG)
    if fault.scope == "service"
)
