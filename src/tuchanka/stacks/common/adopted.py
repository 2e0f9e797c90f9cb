"""What the state of an adopted cluster has in addition, with either stack."""

import shlex
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import TypeVar

from tuchanka.base.advice import advise
from tuchanka.base.findings import Finding
from tuchanka.base.sections import limited, read_sections, side_by_side
from tuchanka.base.waiting import apart
from tuchanka.cluster.contract.audit import FinishAudit, Unsettled
from tuchanka.cluster.deployment.asking import ask
from tuchanka.cluster.deployment.model import Deployment
from tuchanka.cluster.state import ClusterState, Copy, InstanceState
from tuchanka.measure.events.kinds import Event
from tuchanka.topology.found import FoundCluster, FoundInstance
from tuchanka.topology.types import Cluster

State = TypeVar("State", bound=ClusterState)
BOOT_UNITS = Path(__file__).with_name("boot_units.sh").read_text(encoding="utf-8")
ASK_S = 8.0


def _doubts(cluster: Cluster, instance: InstanceState) -> Iterator[Finding]:
    """Yield the reasons, recorded at the adoption, why the instance would not or may not fail over."""
    found = cluster.found or FoundCluster()
    if why := found.no_failover.get(instance.primary or ""):
        hint = "correct that, then run 'tuchanka adopt HOST' again"
        yield Finding("cluster", f"would not fail over from {instance.primary}: {why}", hint)
    for entry in found.unknown:
        yield Finding("unknown", f"may not fail over: {entry}", "see found.unknown in the topology")


def _applies(reason: Finding, found: FoundInstance) -> bool:
    """Say whether a finding that assumes tuchanka's own layout holds for an adopted instance."""
    is_exempt = {"address": found.routed_vips, "memory": found.user != "postgres"}
    return not is_exempt.get(reason.code)


async def complete_state(deployment: Deployment, cluster: Cluster, state: State) -> State:
    """Return an adopted cluster's state with the doubts from its adoption, and units that start a copy at boot."""

    async def find_units(node: str) -> dict[tuple[str, str], str]:
        sections = {
            instance.name: limited(5, shlex.join(["sh", "-c", BOOT_UNITS, "units", instance.paths.data]))
            for instance in cluster.instances
        }
        done = await ask(deployment.machine(node), side_by_side(sections), timeout=ASK_S)
        return {(name, node): text for name, text in read_sections(done.stdout).items()}

    # A node that stops answering now is reported by the next look.
    answers, _ = await apart(*(find_units(node.name) for node in state.nodes if not node.silent))
    units = {place: text.split() for answer in answers for place, text in answer.items()}

    def completed(name: str, copy: Copy) -> Copy:
        found = cluster.instance(name).found or FoundInstance()
        reasons = [reason for reason in copy.found if _applies(reason, found)]
        for unit in dict.fromkeys(units.get((name, copy.node), ())):
            why = f"is started by {unit} at boot, when the cluster may already run another primary"
            reasons.append(Finding("boot", why, *advise("run {} on that node", "systemctl", "disable", unit)))
        return replace(copy, found=tuple(reasons))

    instances = tuple(
        replace(
            observed,
            copies=tuple(completed(observed.name, copy) for copy in observed.copies),
            doubts=(*observed.doubts, *_doubts(cluster, observed)),
        )
        for observed in state.instances
    )
    return replace(state, instances=instances)


async def begin_empty_audit(deployment: Deployment, cluster: Cluster) -> FinishAudit:
    """Return a no-op for the check of the nodes after a fault test; it yields no events.

    An adopted cluster has no configuration of tuchanka's to compare with.
    """

    async def finish(trial: int, unsettled: Unsettled) -> tuple[Event, ...]:
        return ()

    return finish
