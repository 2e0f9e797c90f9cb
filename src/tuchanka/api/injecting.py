"""Injects a fault into a lab, and heals faults."""

from tuchanka.api.call import Call
from tuchanka.api.opening import lock_lab
from tuchanka.api.running import run
from tuchanka.base.errors import HostError
from tuchanka.cluster.consent import ACCEPTED
from tuchanka.cluster.contract.stack import stack_of
from tuchanka.cluster.deployment.model import Lab
from tuchanka.machines.base import Missing
from tuchanka.machines.providers.machine import track_machines
from tuchanka.trials.campaign.loaded import remove_leftovers
from tuchanka.trials.faults.catalogue import CATALOGUE
from tuchanka.trials.faults.fault import Fault, find
from tuchanka.trials.faults.injection import forget_injected, heal, heal_all, inject
from tuchanka.trials.faults.targets import check_target, make_target


def explain_unavailable(fault: Fault, lacking: Missing) -> str:
    """Return why a host that lacks these capabilities can't inject the fault; empty if it can."""
    return next((lacking[need] for need in fault.needs if need in lacking), "")


def require_available(fault: Fault, lacking: Missing) -> None:
    """Raise ``HostError`` if a host that lacks these capabilities can't inject the fault."""
    if reason := explain_unavailable(fault, lacking):
        what = f"this host does not support the fault: {reason}"
        raise HostError(what, where=fault.name, hint="see 'tuchanka fault list'", code="fault-unavailable")


def inject_fault(call: Call, name: str, target: str) -> None:
    """Inject a fault into a node, a site, a cluster or the witness of a lab; return when it has taken effect."""
    fault = find(CATALOGUE, name)
    # Hide the machines from the final flush, which would wait for a broken machine. A fault flushes its own changes.
    with lock_lab(call) as lab, track_machines(), ACCEPTED.set(None):
        check_target(fault, lab.topology, target)
        require_available(fault, lab.provider.missing())
        with call.frontend.show_progress() as progress, progress.step(name, target):
            run(_inject(lab, fault, target))


async def _inject(lab: Lab, fault: Fault, target: str) -> None:
    """Inject the fault into ``target``; a fault of a whole cluster is given its first instance's primary."""
    primary = None
    if fault.scope == "cluster":
        cluster = lab.topology.cluster(target)
        state = await stack_of(cluster).observe(lab, cluster)
        primary = next((instance.primary for instance in state.instances), None)
    await inject(fault, make_target(lab, None, None, fault, target, primary))


def heal_faults(call: Call, target: str | None) -> None:
    """Undo all faults on a target, or in the whole lab."""
    with lock_lab(call) as lab, ACCEPTED.set(None):
        healed = make_target(lab, None, None, None, target, None) if target else None
        with call.frontend.show_progress() as progress, progress.step("heal", target or "everything"):
            run(heal(healed) if healed else _heal_everything(lab))


async def _heal_everything(lab: Lab) -> None:
    """Undo all faults in the lab, clear their record, and remove the test loads that failed tests have left."""
    await heal_all(lab)
    await forget_injected(lab)
    for cluster in lab.topology.clusters:
        await remove_leftovers(lab, cluster)
