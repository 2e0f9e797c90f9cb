"""tuchanka's Python interface; docs/reference/api.md describes it.

Only the names in ``__all__`` are kept from release to release. The modules of this package are internal. A name is
imported at its first use, so that a command loads only what it needs.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from tuchanka.base.errors import DeploymentBusy, InputError, NotConfirmed, TuchankaError

if TYPE_CHECKING:
    from tuchanka.api.deployment import Deployment, open_deployment
    from tuchanka.api.events import Event
    from tuchanka.api.failovers import Outage
    from tuchanka.api.lab_instance import LabInstance, open_lab_instance
    from tuchanka.api.outages import measure_outages
    from tuchanka.api.pair import Pair, start_pair
    from tuchanka.api.results import (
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
    from tuchanka.api.workers import run_async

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

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        quickest_first = (
            "results",
            "failovers",
            "pair",
            "events",
            "workers",
            "deployment",
            "outages",
            "lab_instance",
        )
        modules = (import_module(f"{__name__}.{module}") for module in quickest_first)
        return next(getattr(module, name) for module in modules if hasattr(module, name))

    def __dir__() -> list[str]:
        return __all__
