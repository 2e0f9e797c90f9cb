"""What only a Patroni cluster has in its observed state, and the findings that follow from that. Pure."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import ClassVar

from tuchanka.base.advice import advise
from tuchanka.base.findings import Finding
from tuchanka.cluster.state import ClusterState, Copy
from tuchanka.stacks.patroni.api import CHECK_DCS


@dataclass(frozen=True, slots=True)
class PatroniCopy(Copy):
    """A copy with the state that Patroni reports for it (``doing``), such as ``streaming`` or ``creating replica``.

    ``outranked`` is why Patroni would promote another standby.
    """

    COPYING: ClassVar[str] = "creating replica"

    doing: str = ""
    outranked: Finding | None = None

    @property
    def passed_over(self) -> Finding | None:
        """Why Patroni would promote another standby instead of this one; ``None`` if there is no such reason."""
        return self.outranked

    @property
    def stopped(self) -> str:
        """Words that describe a stopped copy by its state in Patroni, such as "has crashed"."""
        return {
            self.COPYING: "is being copied from the primary",
            "start failed": "doesn't start",
            "crashed": "has crashed",
            "starting": "is starting",
        }.get(self.doing, "is stopped")


@dataclass(frozen=True, slots=True)
class PatroniState(ClusterState):
    """The state of a cluster under Patroni.

    ``absent`` are the machines whose etcd doesn't answer although others do. ``full`` says why etcd takes no writes,
    or soon won't. ``leaderless``: a member of etcd reports that it has no leader.

    ``unsynchronised`` are the synchronous instances for which Patroni has named no synchronous standby; it does so
    some seconds after their start. If all instances are ``paused``, the cluster is in maintenance. ``unaware`` are
    the nodes whose Patroni has not yet noticed the begin or the end of a pause.

    ``disagreement`` says how the nodes' views contradict each other; the state is then not ``known``.
    """

    SOFTWARE: ClassVar[str] = "etcd"

    absent: tuple[str, ...] = ()
    unsynchronised: tuple[str, ...] = ()
    paused: tuple[str, ...] = ()
    unaware: tuple[str, ...] = ()
    full: str = ""
    leaderless: bool = False
    disagreement: str = ""

    @property
    def is_undetermined(self) -> bool:
        """Whether the quorum is unknown. An etcd without quorum answers no read either, but reports "no leader"."""
        return bool(self.disagreement) or (super(PatroniState, self).is_undetermined and not self.leaderless)

    @property
    def stack_metrics(self) -> Mapping[str, int]:
        """The number of etcd members that don't answer, and whether etcd is at or near its quota."""
        return {"tuchanka_cluster_etcd_silent": len(self.absent), "tuchanka_cluster_etcd_full": int(bool(self.full))}

    @property
    def copying(self) -> frozenset[tuple[str, str]]:
        """The instance and the node of each copy for which Patroni is taking a base backup."""
        return frozenset(
            (instance.name, copy.node)
            for instance in self.instances
            for copy in instance.copies
            if isinstance(copy, PatroniCopy) and copy.doing == copy.COPYING
        )

    @property
    def late(self) -> bool:
        """Whether a running machine, server or etcd gave no answer in time."""
        return super(PatroniState, self).late or (self.running and (not self.known or self.coordinator is None))

    def complaints(self) -> Iterator[Finding]:
        """Yield what is wrong with etcd, the instances that Patroni would not fail over, and second primaries."""
        for machine in self.absent:
            advice = advise("if it has stopped, run {}", "tuchanka", "restore", self.name)
            says, alarms = f"etcd on {machine} does not answer", ("EtcdSilent", "NoQuorum")
            yield Finding("etcd-silent", says, *advice, subject=machine, alarms=alarms, is_general=True)
        if self.full:
            advice = advise("run {} to free space", "tuchanka", "restore", self.name)
            yield Finding("etcd-full", self.full, *advice, subject=self.name, alarms=("EtcdFull",))
        for instance in self.paused if not self.maintenance else ():
            advice = advise("run {}", "tuchanka", "maintenance", "off", self.name)
            says = f"{instance} is paused, so Patroni does not fail over"
            yield Finding("maintenance", says, *advice, subject=instance, alarms=("NoPrimary",))
        for instance in self.unsynchronised:
            says = f"{instance} has no synchronous standby: Patroni would not fail over"
            yield Finding("no-synchronous-standby", says, subject=instance)
        yield from self._find_second_primaries()

    def explain_unknown(self) -> Iterator[str]:
        """Yield why the state is not ``known``; if the nodes disagree, also the instances with two primaries."""
        if self.disagreement:
            yield f"{self.disagreement}: {CHECK_DCS}"
            yield from (finding.text for finding in self._find_second_primaries())
        else:
            yield from super(PatroniState, self).explain_unknown()

    def _find_second_primaries(self) -> Iterator[Finding]:
        """Yield the instances that accept writes on several nodes, whatever etcd says about their leaders."""
        for instance in self.instances:
            writable = [copy.node for copy in instance.copies if copy.in_recovery is False]
            if len(writable) > 1:
                says = f"{instance.name} accepts writes on {' and '.join(writable)}: two primaries"
                yield Finding("two-primaries", says, subject=instance.name, alarms=("NoPrimary",))
