"""What Patroni has against promoting a standby, by what it keeps in etcd and what that standby has received. Pure.

Sources: Patroni 4.0, ``Ha.is_healthiest_node``, ``Tags.nofailover`` and ``SlotsHandler``; etcd, "Maintenance".
"""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from tuchanka.base.advice import advise
from tuchanka.base.findings import Finding
from tuchanka.base.sizes import size
from tuchanka.cluster.state import PairState
from tuchanka.node.guard.values import barring, is_on, is_synchronous, read_most_lag
from tuchanka.node.postgres.controldata import lsn
from tuchanka.stacks.patroni.names import NAMESPACE, InstanceNames

Value = Mapping[str, Any]


def value(keys: Mapping[str, str], names: InstanceNames, key: str) -> dict[str, Any]:
    """Return the JSON object of an instance's ``key`` among etcd's ``keys``; empty if it is missing or expired."""
    parsed = json.loads(keys.get(f"{NAMESPACE}{names.scope}/{key}", "{}"))
    return parsed if isinstance(parsed, dict) else {}


@dataclass(frozen=True, slots=True)
class Race:
    """What the next race for an instance's lease goes by, as etcd has it.

    ``members`` is what each node says of itself.
    """

    names: InstanceNames
    config: Value = field(default_factory=dict)
    sync: Value = field(default_factory=dict)
    status: Value = field(default_factory=dict)
    members: Mapping[str, Value] = field(default_factory=dict)

    @property
    def paused(self) -> bool:
        """Whether Patroni is paused (maintenance mode), and so does not fail over."""
        return is_on(self.config.get("pause"))

    @property
    def awaits(self) -> tuple[str, ...]:
        """The synchronous standbys, which alone may be promoted; empty if Patroni has named none."""
        if not is_synchronous(self.config) or not self.sync.get("leader"):
            return ()
        return tuple(filter(None, str(self.sync.get("sync_standby") or "").split(",")))

    def judge_pair(self, leader: str | None) -> PairState | None:
        """Return whether a two-node synchronous instance is in sync, commits alone, or waits for its last primary.

        ``leader`` holds the leader lock. The result is ``None`` for other instances, or if the state is unknown.
        Patroni does not record which node once ran alone, so either may have commits that the other lacks (``sole``).
        """
        instance, last = self.names.instance, str(self.sync.get("leader") or "")
        if not instance.is_pair or not last:
            return None
        if leader and self.awaits:
            says = f"is synchronous: commits wait for {self.awaits[0]}"
            return PairState("synchronous", self.awaits[0], says, sole=instance.nodes)
        if leader:
            return PairState("alone", leader, f"is running alone on {leader}", sole=instance.nodes)
        if self.awaits:
            return None  # a failover is under way
        advice = advise("{} brings that node back", "tuchanka", "restore", "CLUSTER")
        return PairState("waiting", last, f"is waiting for {last}, which ran alone", *advice, sole=instance.nodes)

    def against(self, node: str, received: str | None) -> Iterator[Finding]:
        """Yield what bars the standby on ``node`` from promotion: a tag, or the lag of its ``received`` LSN."""
        if (tag := self._barring(node)) and not self._is_meant(node):
            advice = advise(
                f"remove the tag from {self.names.config}, then run {{}}", "systemctl", "reload", self.names.patroni
            )
            yield Finding("score", f"is never promoted: its Patroni has the tag {tag}", *advice)
        most = read_most_lag(self.config)
        lacks = int(self.status.get("optime") or 0) - lsn(received) if received else 0
        if isinstance(reported_lag := self.members.get(node, {}).get("lag"), int):  # by the REST API
            lacks = reported_lag
        if lacks > most:
            yield Finding(
                "behind",
                f"lacks {size(lacks)} of WAL, more than Patroni's maximum_lag_on_failover of {size(most)}",
                (
                    "wait for the standby; if the primary is lost, "
                    "run 'patronictl failover' to accept the loss of that WAL"
                ),
            )

    def _barring(self, node: str) -> str:
        return barring(self.members.get(node, {}).get("tags", {}))

    def _is_meant(self, node: str) -> bool:
        """Say whether the topology of an adopted cluster lists the node as intentionally never promoted."""
        discovered = self.names.instance.found
        return discovered is not None and node in discovered.never_promoted

    def passes_over(self, node: str) -> Finding | None:
        """Return why Patroni would, by design, promote another standby than ``node``; else ``None``."""
        if (tag := self._barring(node)) and self._is_meant(node):
            return Finding(
                "score", f"is never promoted: its Patroni has the tag {tag}", "switch over to another node"
            )
        # In quorum mode, a standby outside the quorum may be promoted, too.
        if not is_on(self.config.get("synchronous_mode")) or not self.awaits or node in self.awaits:
            return None
        others = " or ".join(self.awaits)
        return Finding("score", f"isn't synchronous: Patroni promotes {others}", f"switch over to {others}")

    def dropped(self, slots: Iterable[Mapping[str, Any]]) -> Iterator[Finding]:
        """Yield a finding for each of the primary's ``slots`` that Patroni would drop at a restart or role change."""
        if not self.config.get("postgresql", {}).get("use_slots", True):
            return
        members = (self.members.get(node, {}).get("name", node) for node in self.names.instance.nodes)
        managed = {re.sub(r"[^a-z0-9_]", "_", name.lower()) for name in members}
        for slot in slots:
            name, kind = str(slot["name"]), str(slot["type"])
            if name not in managed and name not in self.config.get("slots", {}) and not self._ignores(name, kind):
                keep = f"slots.{name}.type=physical" if kind == "physical" else "ignore_slots=[{type: logical}]"
                yield Finding(
                    "slot",
                    f"has the slot {name}, which Patroni drops at the next restart: its client would lose WAL",
                    f"to keep the slot, run 'patronictl -c {self.names.config} edit-config --force -s \"{keep}\"'",
                )

    def _ignores(self, name: str, kind: str) -> bool:
        rules: Iterable[Value] = self.config.get("ignore_slots") or ()
        return any(rule.get("name", name) == name and rule.get("type", kind) == kind for rule in rules)


def read_race(keys: Mapping[str, str], names: InstanceNames) -> Race:
    """Return the instance's keys in etcd that decide the next leader race: config, sync, status and members."""
    return Race(
        names,
        config=value(keys, names, "config"),
        sync=value(keys, names, "sync"),
        status=value(keys, names, "status"),
        members={node: value(keys, names, f"members/{node}") for node in names.instance.nodes},
    )
