"""The stack before it runs: see ``contract.blueprint``."""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, replace

from tuchanka.cluster.contract.blueprint import Blueprint
from tuchanka.node.pair.lease import derive_lease_ms
from tuchanka.stacks.pacemaker import lint
from tuchanka.stacks.pacemaker.render.fencing import password_files
from tuchanka.stacks.pacemaker.timing import qdevice
from tuchanka.stacks.pacemaker.timing.derive import KEYS, derive, timing_of, without_failover
from tuchanka.stacks.pacemaker.timing.one_way import compute_membership_skew_ms
from tuchanka.stacks.pacemaker.timing.predict import (
    SLACK_S,
    fenced_when_paused_s,
    predict_all,
    predict_lost_standby_s,
    predict_power_off,
    safety_margin_s,
)
from tuchanka.stacks.pacemaker.timing.rules import frozen_lives_ms, rules
from tuchanka.stacks.pacemaker.timing.timeouts import Timing
from tuchanka.topology.failover import STOCK
from tuchanka.topology.prediction import ClientTimeout, Reaction, TimingSheet
from tuchanka.topology.types import Cluster, Topology


class PacemakerBlueprint:
    """Pacemaker, Corosync, sbd and PAF, by the topology's profile."""

    lint_votes = staticmethod(lint.lint_votes)
    lint_instances = staticmethod(lint.lint_instances)
    lint_timeouts = staticmethod(lint.lint_timeouts)
    fencing_files = staticmethod(password_files)

    def make_timing_sheets(
        self, topology: Topology, clusters: Sequence[Cluster], faults: Mapping[str, Reaction]
    ) -> Iterator[TimingSheet]:
        """Yield timeouts, rules and predicted outages (also for stock PAF) per group of equally timed clusters."""
        alike: dict[Timing, list[Cluster]] = {}
        for cluster in clusters:
            alike.setdefault(timing_of(topology, cluster), []).append(cluster)
        for timing, group in alike.items():
            yield TimingSheet(
                clusters=tuple(cluster.name for cluster in group),
                title="as found" if topology.adopted else f"profile {timing.profile}",
                word="timeout",
                shown={
                    key: str(getattr(timing, key))
                    for key in KEYS
                    if key in topology.overrides or not topology.adopted
                },
                values=asdict(timing),
                rules=rules(timing),
                predicted=predict_all(timing, faults),
                stock=predict_all(timing_of(replace(topology, helpers=STOCK), group[0]), faults),
                no_failover={node: why for cluster in group for node, why in without_failover(cluster).items()}
                if topology.environment.has_hardware
                else {},
                margins=(*_margins(timing), *(_uncertainties(timing) if topology.environment.has_hardware else ())),
                figures={
                    "safety_margin_s": safety_margin_s(timing),
                    "fenced_when_paused_s": fenced_when_paused_s(timing),
                    **({"lost_standby_blocks_s": predict_lost_standby_s(timing)} if timing.has_pairs else {}),
                },
            )

    def derive_client_timeout(self, topology: Topology, cluster: Cluster) -> ClientTimeout:
        """Return the longest time from a fault to the reset of a primary that is being replaced.

        A client must wait that long for a commit before it cancels. Neither the commit fence nor a fencing device
        shortens that time: the first leaves the old primary running, and the second may not answer.
        """
        timing = timing_of(topology, cluster)
        are_held = {instance.is_pair for instance in cluster.instances if instance.synchronous} == {True}
        if not timing.fencing.watchdog:
            reason = "without a watchdog, a cut-off primary may run until a fencing device answers"
            return ClientTimeout(None, reason, are_held)
        # After a cut in one direction, the primary's node may form its membership later than its peer.
        membership_ms = timing.token_ms + timing.consensus_ms + compute_membership_skew_ms(timing)
        reset_ms = max(membership_ms + timing.decision_ms + timing.reset_ms, frozen_lives_ms(timing))
        seconds = math.ceil(reset_ms / 1000 + SLACK_S)
        return ClientTimeout(seconds, "by then, the watchdog has reset a cut-off primary", are_held)

    def timeouts(self, topology: Topology) -> Mapping[str, int]:
        """Return each key of ``[timing]`` with its effective value for a cluster with a quorum device."""
        timing = derive(topology)
        return {key: getattr(timing, key) for key in KEYS}

    def units_on_boot(self, cluster: Cluster) -> Sequence[str]:
        """Return the units to enable at installation: sbd if watchdogs fence. It starts only with Corosync."""
        return ["sbd"] if cluster.fencing.watchdog else []


def _uncertainties(timing: Timing) -> Iterator[str]:
    """Yield what can make a failover on servers longer than its prediction."""
    yield "the prediction ignores busy nodes, the agents of other resources, and a slow BMC"
    if timing.synchronous:
        most = (timing.wal_receiver_timeout_ms + timing.wal_retrieve_retry_interval_ms) / 1000
        yield (
            "the prediction uses an average for the time until a standby reconnects; "
            f"commits can wait until {most:g} s after the fault"
        )


def _margins(timing: Timing) -> tuple[str, ...]:
    lines = []
    if timing.fencing.device:
        promoted = next(phase for phase in predict_power_off(timing).phases if phase.name == "promoted")
        lines.append(
            f"safety margin if a fencing device powers the primary off: {promoted.seconds:.1f} s (the promotion, "
            "which begins when the device reports the node as off)"
        )
    if timing.fencing.commit_fence:
        lease_s = derive_lease_ms(timing.token_ms + timing.consensus_ms) / 1000
        lines.append(f"commit fence: a cut-off primary acknowledges no commit, and its lease ends in {lease_s:.1f} s")
    elif timing.fencing.watchdog:
        margin = safety_margin_s(timing)
        lines.append(f"safety margin of a cut-off primary: {margin:.1f} s (at least {SLACK_S:g} s)")
    if timing.reset_factor != 1:
        lines.append(f"the watchdogs are assumed to reset after {timing.reset_factor:g} x their timeout")
    lines.append(f"a node that is paused is fenced after about {fenced_when_paused_s(timing):.1f} s")
    if timing.has_pairs:
        lines.append(
            f"a synchronous pair's commits wait for {predict_lost_standby_s(timing):.1f} s after the loss of the "
            f"standby's node, and for {timing.standby_patience_s:.1f} s after the standby stops confirming them"
        )
    if timing.only_pairs:
        lines.append("a primary that is running alone does not need the witness")
    elif timing.quorum_device:
        pause_s = min(qdevice.tolerated_pause_ms(timing) / 1000, fenced_when_paused_s(timing))
        lines.append(
            f"with half of the nodes away, the others survive a pause of {pause_s:.1f} s (theirs or the witness's) "
            f"and {qdevice.tolerated_cut_ms(timing) / 1000:.1f} s of lost packets to the witness; "
            "a pause in which packets are lost has both limits"
        )
    return tuple(lines)


BLUEPRINT: Blueprint = PacemakerBlueprint()
