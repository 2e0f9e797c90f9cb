"""tuchanka's Python interface; docs/reference/api.md describes it.

Only the names in ``__all__`` are kept from release to release. The modules of this package are internal. A name is
imported at its first use, so that a command loads only what it needs.
"""

from tuchanka.base.errors import DeploymentBusy, InputError, NotConfirmed, TuchankaError
lazy from tuchanka.api.deployment import Deployment, open_deployment
lazy from tuchanka.api.events import Event
lazy from tuchanka.api.failovers import Outage
lazy from tuchanka.api.lab_instance import LabInstance, open_lab_instance
lazy from tuchanka.api.outages import measure_outages
lazy from tuchanka.api.pair import Pair, start_pair
lazy from tuchanka.api.results import (
    Applied,
    ClusterStatus,
    Difference,
    Downtime,
    InstanceStatus,
    Measurement,
    Plan,
    Restored,
    Status,
    Switchover,
)
lazy from tuchanka.api.workers import run_async

__all__ = [
    "Applied",
    "ClusterStatus",
    "Deployment",
    "DeploymentBusy",
    "Difference",
    "Downtime",
    "Event",
    "InputError",
    "InstanceStatus",
    "LabInstance",
    "Measurement",
    "NotConfirmed",
    "Outage",
    "Pair",
    "Plan",
    "Restored",
    "Status",
    "Switchover",
    "TuchankaError",
    "measure_outages",
    "open_deployment",
    "open_lab_instance",
    "run_async",
    "start_pair",
]
